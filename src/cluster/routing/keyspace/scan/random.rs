//! `RANDOMKEY`: each node offers a random key of its primary slots, and the coordinator chooses
//! among the offers by the nodes' numbers of keys.
//!
//! If none is offered, a scan from a random slot finds one; that favours the keys of small slots.

use bytes::Bytes;
use chickadee_base::types::{Db, SlotSet};
use chickadee_peer::wire::message::{KeysPage, Request, Response};
use chickadee_peer::wire::raw::Args;

use crate::context::NodeContext;
use crate::events::observers::field_expiry::is_visible;
use crate::limits::RANDOM_KEY_ATTEMPTS;
use crate::routing::call::plan::Port;
use crate::routing::keyspace::KeyspaceCommands;

impl KeyspaceCommands {
    /// Returns the encoded answer to a peer's `RandomKey`.
    pub(crate) fn answer_random_key(&self, db: Db) -> Bytes {
        let count = self.own_count(db).keys;
        let name = self.offer(db, count);
        let names = Args::Own(name.as_deref().into_iter().collect());
        Response::Keys(KeysPage { names, count, next: None, refused: SlotSet::new() }).encode()
    }

    /// Returns a random one of this node's `count` keys.
    fn offer(&self, db: Db, count: u64) -> Option<Vec<u8>> {
        let NodeContext { store, clock, rng, .. } = &*self.context;
        let now = clock.wall();
        (0..RANDOM_KEY_ATTEMPTS).take_while(|_| count > 0).find_map(|_| {
            let slot = store.slot_of_rank(db, rng.below(count))?;
            let shard = store.lock(slot);
            let entry = shard
                .random_entry(slot, db, &|bound| rng.below(bound), &|it| is_visible(it, now))?;
            shard.header(slot).copy.is_primary().then(|| entry.key()[1..].to_vec())
        })
    }

    /// Returns one of the offered keys. On the cluster port, only this node offers one.
    pub(super) async fn draw_key(&self, db: Db, port: Port) -> Option<Vec<u8>> {
        let own = self.own_count(db);
        if port == Port::Cluster || own.total().is_some() {
            return self.offer(db, own.keys);
        }
        let mut chosen = self.offer(db, own.keys);
        let mut total = if chosen.is_some() { own.keys } else { 0 };
        for answer in self.ask_ring(&Request::RandomKey(db)).await {
            if let Ok(Some(Response::Keys(page))) = answer.as_deref().map(Response::decode)
                && let Some(name) = page.names.first()
            {
                total = total.saturating_add(page.count);
                if self.context.rng.below(total.max(1)) < page.count {
                    chosen = Some(name.to_vec());
                }
            }
        }
        chosen
    }
}
