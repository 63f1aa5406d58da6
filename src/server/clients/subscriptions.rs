//! The pub/sub subscriptions of one client.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use chickadee_base::types::Db;
use chickadee_base::types::channel::{ByKind, ChannelKind};
use chickadee_command::Id;
use chickadee_command::limits::{COSTLY_PATTERNS_MAX, PATTERNS_MAX};
use chickadee_pubsub::{Channels, Mailbox, is_costly_pattern};

use crate::auth::acl::User;

/// The memory overhead of a subscription beyond its name, here and in [`Channels`], in bytes.
const SUBSCRIPTION_OVERHEAD: usize = 256;

/// The subscriptions of one client. They end when this is dropped.
#[derive(Debug, Default)]
pub(crate) struct Subscriptions {
    /// The node's table of subscribers, which delivers the client's messages, and the mailbox that
    /// receives them; `None` until the first subscription.
    pub(crate) delivery: Option<(Arc<Channels>, Arc<Mailbox>)>,
    pub(crate) names: ByKind<BTreeSet<Bytes>>,
    /// The memory used by the subscriptions, in bytes.
    bytes: usize,
    pattern_bytes: usize,
    costly_pattern_bytes: usize,
}

fn costly_bytes(pattern: &[u8]) -> usize {
    if is_costly_pattern(pattern) { pattern.len() } else { 0 }
}

impl Subscriptions {
    /// Returns whether these patterns can be added within the limits on their bytes.
    pub(crate) fn has_capacity_for(&self, patterns: &[&[u8]]) -> bool {
        let known = self.names.of(ChannelKind::Pattern);
        let added = patterns.iter().copied().filter(|pattern| !known.contains(*pattern));
        self.pattern_bytes + added.clone().map(<[u8]>::len).sum::<usize>() <= PATTERNS_MAX
            && self.costly_pattern_bytes + added.map(costly_bytes).sum::<usize>()
                <= COSTLY_PATTERNS_MAX
    }

    /// Returns the numbers of channels, patterns and shard channels.
    pub(crate) fn counts(&self) -> [usize; 3] {
        [ChannelKind::Plain, ChannelKind::Pattern, ChannelKind::Shard]
            .map(|kind| self.names.of(kind).len())
    }

    /// Returns the memory in use, in bytes.
    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns whether `user` could make each of these subscriptions now.
    pub(crate) fn is_allowed(&self, user: &User) -> bool {
        let commands = [
            (ChannelKind::Plain, Id::Subscribe.spec()),
            (ChannelKind::Pattern, Id::PSubscribe.spec()),
            (ChannelKind::Shard, Id::SSubscribe.spec()),
        ];
        commands.into_iter().all(|(kind, spec)| {
            let may_subscribe = |name: &Bytes| {
                user.check(spec, &[spec.name.as_bytes(), &name[..]], Db::default()).is_ok()
            };
            self.names.of(kind).iter().all(may_subscribe)
        })
    }

    /// Returns the subscription count for the reply to a subscribe or unsubscribe command of this
    /// kind.
    pub(crate) fn reported_count(&self, kind: ChannelKind) -> usize {
        let [plain, patterns, shard] = self.counts();
        if kind == ChannelKind::Shard { shard } else { plain + patterns }
    }

    pub(crate) fn add(&mut self, kind: ChannelKind, name: &[u8]) {
        let name = Bytes::copy_from_slice(name);
        if let Some((channels, mailbox)) = &self.delivery
            && self.names.of_mut(kind).insert(name.clone())
        {
            self.bytes += name.len() + SUBSCRIPTION_OVERHEAD;
            if kind == ChannelKind::Pattern {
                self.pattern_bytes += name.len();
                self.costly_pattern_bytes += costly_bytes(&name);
            }
            channels.listen(kind, &name, mailbox);
        }
    }

    pub(crate) fn remove(&mut self, kind: ChannelKind, name: &[u8]) {
        if let Some((channels, mailbox)) = &self.delivery
            && self.names.of_mut(kind).remove(name)
        {
            self.bytes -= name.len() + SUBSCRIPTION_OVERHEAD;
            if kind == ChannelKind::Pattern {
                self.pattern_bytes -= name.len();
                self.costly_pattern_bytes -= costly_bytes(name);
            }
            channels.leave(kind, name, mailbox);
        }
    }
}

impl Drop for Subscriptions {
    fn drop(&mut self) {
        let Some((channels, mailbox)) = &self.delivery else { return };
        for kind in [ChannelKind::Plain, ChannelKind::Pattern, ChannelKind::Shard] {
            for name in self.names.of(kind) {
                channels.leave(kind, name, mailbox);
            }
        }
    }
}
