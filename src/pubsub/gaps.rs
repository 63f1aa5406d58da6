//! Disconnects the subscribers that may have missed a message.
//!
//! Redis delivers every message to a connected subscriber, so a client with a local cache takes
//! only a disconnection as the sign of a gap. `cluster` decides when there may be one.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};

use chickadee_base::types::channel::ChannelKind;
use chickadee_system::runtime::tasks::lock;

use crate::summary::literal_prefix;
use crate::{Channels, INVALIDATE, Mailbox};

const KINDS: [ChannelKind; 3] = [ChannelKind::Plain, ChannelKind::Pattern, ChannelKind::Shard];

/// The events to which Sentinel clients subscribe, without their sign.
const SENTINEL_EVENTS: [&[u8]; 8] = [
    b"switch-master",
    b"sdown",
    b"odown",
    b"slave",
    b"sentinel",
    b"reboot",
    b"slave-reconf-done",
    b"replica-reconf-done",
];

/// The clients that receive the invalidations of a tracking client at another node, by id.
#[derive(Debug, Default)]
pub(super) struct RedirectTargets(Mutex<BTreeMap<u64, Weak<Mailbox>>>);

impl RedirectTargets {
    /// Returns the connected targets, and forgets the others.
    fn connected(&self) -> Vec<Arc<Mailbox>> {
        let mut targets = lock(&self.0);
        targets.retain(|_, target| target.upgrade().is_some_and(|it| !it.is_closed()));
        targets.values().filter_map(Weak::upgrade).collect()
    }
}

/// Returns whether this node itself produces the messages of a subscription.
fn is_local(kind: ChannelKind, name: &[u8]) -> bool {
    let signs: &[&[u8]] = match kind {
        ChannelKind::Plain if name == INVALIDATE => return true,
        ChannelKind::Plain => &[b"+", b"-"],
        // node-redis subscribes with patterns, one of them without a sign.
        ChannelKind::Pattern => &[b"+", b"[-+]", b""],
        ChannelKind::Shard => &[],
    };
    signs.iter().filter_map(|sign| name.strip_prefix(*sign)).any(|it| SENTINEL_EVENTS.contains(&it))
}

/// Returns whether a subscription may receive keyspace notifications.
fn gets_notifications(kind: ChannelKind, name: &[u8]) -> bool {
    !is_local(kind, name)
        && [&b"__keyspace@"[..], b"__keyevent@"].iter().any(|start| match kind {
            ChannelKind::Plain => name.starts_with(start),
            ChannelKind::Pattern => {
                let prefix = literal_prefix(name);
                prefix.starts_with(start) || prefix.len() < name.len() && start.starts_with(prefix)
            }
            ChannelKind::Shard => false,
        })
}

impl Channels {
    /// Records that a tracking client at another node redirects its invalidations to `mailbox`.
    pub fn add_redirect_target(&self, mailbox: &Arc<Mailbox>) {
        lock(&self.redirect_targets.0).insert(mailbox.client(), Arc::downgrade(mailbox));
    }

    /// Returns whether any client depends on messages from other nodes.
    pub fn expects_messages(&self) -> bool {
        let names = lock(&self.names);
        let is_expected = |kind| names.of(kind).keys().any(|name| !is_local(kind, name));
        KINDS.into_iter().any(is_expected) || !self.redirect_targets.connected().is_empty()
    }

    /// Disconnects the clients that depend on messages from other nodes. Returns their number.
    pub fn miss_messages(&self) -> usize {
        let targets = self.redirect_targets.connected();
        let targets = targets.iter().filter(|it| it.disconnect()).count();
        targets + self.disconnect_subscribers(|kind, name| !is_local(kind, name))
    }

    /// Disconnects the subscribers to keyspace notifications. Returns their number.
    pub fn miss_notifications(&self) -> usize {
        // Until the reading has begun, no client was told that it gets notifications.
        let are_promised = self.notices().are_on() && *self.is_reading.borrow();
        if are_promised { self.disconnect_subscribers(gets_notifications) } else { 0 }
    }

    fn disconnect_subscribers(&self, is_affected: impl Fn(ChannelKind, &[u8]) -> bool) -> usize {
        let names = lock(&self.names);
        let mut count = 0;
        for kind in KINDS {
            let affected = names.of(kind).iter().filter(|(name, _)| is_affected(kind, name));
            count += affected.flat_map(|(_, to)| to.values()).filter(|it| it.disconnect()).count();
        }
        count
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use chickadee_base::types::Notices;

    use super::*;

    #[test]
    fn a_gap_disconnects_the_subscribers_that_it_concerns() {
        use ChannelKind::{Pattern, Plain, Shard};
        for (kind, name, by_notification, by_message) in [
            (Plain, "news", false, true),
            (Plain, "sentinel", false, true),
            (Plain, "+4912345", false, true),
            (Shard, "__keyevent@0__:set", false, true),
            (Pattern, "news.*", false, true),
            (Pattern, "*", true, true),
            (Pattern, "__key*__:*", true, true),
            (Pattern, "__keyspace@0__:user:*", true, true),
            (Plain, "__keyevent@0__:expired", true, true),
            (Plain, "__redis__:invalidate", false, false),
            (Plain, "+switch-master", false, false),
            (Pattern, "[-+]sdown", false, false),
        ] {
            let channels = Channels::default();
            channels.set_notices(Notices::parse("KEA").unwrap());
            let mailbox = Arc::new(Mailbox::new(1, usize::MAX));
            channels.listen(kind, &Bytes::from(name), &mailbox);
            assert_eq!(channels.miss_notifications(), 0, "the reading has not begun");
            channels.confirm_reading();
            assert_eq!(channels.miss_notifications(), usize::from(by_notification), "{name}");
            channels.miss_messages();
            assert_eq!(mailbox.must_disconnect(), by_message, "{name}");
            assert_eq!(channels.expects_messages(), by_message, "{name}");
        }
    }
}
