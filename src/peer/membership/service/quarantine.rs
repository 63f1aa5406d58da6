//! Sends and receives the notices of [`crate::quarantine`].

use chickadee_base::log;

use super::task::MembershipTask;
use crate::membership::swim::quarantine::QuarantineNotice;
use crate::quarantine::UnsentNotices;

/// How often a notice is sent to each member. A node that crashes cannot wait for answers.
const COPIES: usize = 3;

impl MembershipTask {
    pub(super) fn send_quarantine(&mut self, notices: &UnsentNotices) {
        let node = self.own.node;
        let others = self.core.members().filter(|it| it.identity.node != node && !it.is_gone());
        let addresses: Vec<_> = others.map(|member| member.identity.gossip).collect();
        for to in addresses.repeat(COPIES) {
            for (&fingerprint, &is_lifted) in &notices.is_lifted {
                self.core.send_quarantine(to, QuarantineNotice { node, fingerprint, is_lifted });
            }
        }
    }

    /// Handles the last packet, if it was a member's notice.
    pub(super) fn handle_quarantine(&mut self) {
        let notice = self.core.poll_quarantine().filter(|it| self.core.member(it.node).is_some());
        let Some(QuarantineNotice { node, fingerprint, is_lifted }) = notice else { return };
        let quarantine = &self.parts.vitals.quarantine;
        if is_lifted {
            quarantine.lift(fingerprint, node);
        } else if quarantine.impose(fingerprint, node, self.now()) {
            let node = self.name(node);
            log::warn!(%node, "command quarantined: it has crashed or hung a member");
        }
    }
}
