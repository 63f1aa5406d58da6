//! A cache of the encoded replies to `CLUSTER` commands.

use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use chickadee_base::resp::Proto;
use chickadee_base::types::HostNameTable;
use chickadee_command::Id;

use crate::backend::Topology;

/// The encoded replies for the current topology (the members and their slots). They are large, and
/// every client requests them.
#[derive(Debug, Default)]
pub(super) struct ReplyCache(Mutex<Option<CachedReplies>>);

/// The command, the protocol, and whether the client uses TLS.
type CacheKey = (Id, Proto, bool);

#[derive(Debug)]
struct CachedReplies {
    topology: Arc<Topology>,
    names: Arc<HostNameTable>,
    replies: Vec<(CacheKey, Bytes)>,
}

impl ReplyCache {
    /// Returns the cached reply for `key`, and builds it with `encode` if there is none. A new
    /// topology or table of names empties the cache.
    pub(super) fn reply(
        &self,
        topology: &Arc<Topology>,
        names: &Arc<HostNameTable>,
        key: CacheKey,
        encode: impl FnOnce(&mut Vec<u8>),
    ) -> Bytes {
        let mut cached = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let fresh = || CachedReplies {
            topology: Arc::clone(topology),
            names: Arc::clone(names),
            replies: Vec::new(),
        };
        let cached = cached.get_or_insert_with(fresh);
        if !Arc::ptr_eq(&cached.topology, topology) || !Arc::ptr_eq(&cached.names, names) {
            *cached = fresh();
        }
        if let Some((_, reply)) = cached.replies.iter().find(|(known, _)| *known == key) {
            return reply.clone();
        }
        let mut out = Vec::new();
        encode(&mut out);
        let reply = Bytes::from(out);
        cached.replies.push((key, reply.clone()));
        reply
    }
}
