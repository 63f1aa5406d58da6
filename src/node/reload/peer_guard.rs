//! Keeps a node with the built-in secret alone for as long as it restricts its clients. Anybody on
//! its host could otherwise join it, and read its keys without a login.
//!
//! # Decision: a cluster without a secret refuses a new restriction
//!
//! The price: the operator must stop the other nodes, or give all of them a secret.
//!
//! *Rejected:* cutting off the members, which loses their keys in a reload.

use std::sync::Arc;

use chickadee_peer::membership::service::Members;
use chickadee_peer::quic::Transport;
use chickadee_peer::wire::hello::HelloRefusal;

use chickadee_server::RestrictionGuard;

/// Returns the guard of a node that has the built-in secret.
pub(crate) fn peer_guard(transport: &Arc<Transport>, members: Members) -> RestrictionGuard {
    let transport = Arc::downgrade(transport);
    Box::new(move |restricts| {
        let table = members.table();
        let mut others = table.members.iter().filter(|it| it.identity.node != table.me);
        if restricts && let Some(member) = others.find(|it| !it.is_gone()) {
            return Err(format!(
                "{} is a member, and {}",
                member.name(),
                HelloRefusal::BuiltInSecret
            ));
        }
        if let Some(transport) = transport.upgrade() {
            transport.refuse_peers(restricts);
        }
        Ok(())
    })
}
