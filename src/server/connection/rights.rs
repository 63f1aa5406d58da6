//! Applies a change of rights to the requests that have been admitted, but still wait.

use std::mem;

use bytes::Bytes;
use chickadee_base::resp::{Encoder, is_null};
use chickadee_command::OwnedCommand;
use tokio::io::{AsyncRead, AsyncWrite};

use super::Connection;
use crate::Backend;

/// The state of the permission checks of a blocked command.
pub(super) struct BlockedRights {
    command: OwnedCommand,
    /// The number of reloads at the last check.
    reloads: u64,
    /// The error reply, once the user has lost the right.
    denial: Option<Bytes>,
}

impl BlockedRights {
    pub(super) const fn of(command: OwnedCommand) -> Self {
        Self { command, reloads: 0, denial: None }
    }
}

impl<B: Backend, S: AsyncRead + AsyncWrite + Unpin> Connection<'_, B, S> {
    /// Updates the connection's rights, if the settings or the users have been replaced.
    #[inline]
    pub(super) fn follow_reloads(&mut self) {
        if self.reloads != self.server.limits.reloads() {
            self.refresh_rights();
        }
    }

    /// Returns whether the user may have lost a right since the current batch was admitted.
    pub(super) fn has_lost_rights(&self) -> bool {
        let admitted = &self.session.user;
        let live = self.server.live();
        self.session.is_outdated(&live)
            && !live
                .users
                .successor_of(admitted)
                .is_some_and(|it| it.is_on() && it.has_rights_of(admitted))
    }

    /// Withdraws a blocked command if its user has lost the right to it, so that it takes nothing.
    pub(super) fn recheck_blocked(&mut self, rights: &mut BlockedRights) {
        self.follow_reloads();
        let is_checked = mem::replace(&mut rights.reloads, self.reloads) == self.reloads;
        if is_checked || self.session.is_unrestricted || rights.denial.is_some() {
            return;
        }
        let args = rights.command.borrowed_args();
        if let Err(refused) = self.session.check_rights(rights.command.spec, &args) {
            self.shared.withdraw();
            self.note_rejection(&refused, &args);
            let mut out = Vec::new();
            refused.encode(&mut Encoder::new(&mut out, self.session.proto));
            rights.denial = Some(out.into());
        }
    }

    /// Returns the reply of a blocked command, or its denial. An attempt that began with the right
    /// may have removed an item. That is delivered, because it would otherwise be lost.
    pub(super) fn permitted_reply(&mut self, mut rights: BlockedRights, reply: Bytes) -> Bytes {
        self.recheck_blocked(&mut rights);
        let Some(denial) = rights.denial else { return reply };
        self.shared.end_withdrawal();
        if rights.command.spec.is_write() && !is_null(&reply) { reply } else { denial }
    }
}
