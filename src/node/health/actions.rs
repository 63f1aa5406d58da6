//! The node's implementation of the admin actions.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chickadee_base::types::{ClusterId, MemberState, NodeId};
use chickadee_cluster::limits::JOIN_DELAY;
use chickadee_cluster::{FormRefusal, Tally};
use chickadee_overview::Quorum;
use chickadee_peer::membership::service::{
    FactsChange, FormError, KeyChange, KeysError, MemberInfo,
};
use chickadee_peer::membership::swim::GossipKey;
use chickadee_peer::wire::roster::is_quorum_without;
use chickadee_system::tls::Secret;
use tokio::sync::oneshot;

use super::admin_source::{NodeSource, count, shown_facts};
use crate::admin::status::{
    ClusterLevel, Facts, FormReport, KeyChanged, KeyRow, LargestValue, LeaveForecast, Left,
    ReloadReport,
};
use crate::admin::{ActionFuture, Actions};

/// The most bytes that are shown of the key of the largest value.
const KEY_SHOWN: usize = 100;

impl Actions for NodeSource {
    fn leave(&self, timeout: Option<Duration>, force: bool) -> ActionFuture<'_, Left> {
        Box::pin(async move {
            let node = Arc::clone(&self.0);
            let (answer, answered) = oneshot::channel();
            // A separate task, because the leave must finish even if the caller disconnects.
            self.0.control_thread.spawn("leave", async move {
                let withdrawn = if force && !node.shutdown.has_begun() {
                    Ok(node.withdraw(timeout).await)
                } else {
                    node.withdraw_or_stay(timeout).await
                };
                let has_withdrawn = withdrawn.is_ok();
                let _caller_may_be_gone = answer.send(withdrawn);
                if has_withdrawn {
                    node.end().await;
                }
            });
            let remaining = answered.await.map_err(|_| "the node is stopping")??;
            Ok(Left { slots_remaining: count(remaining) })
        })
    }

    fn forecast_leave(&self) -> ActionFuture<'_, LeaveForecast> {
        Box::pin(async move {
            let node = Arc::clone(&self.0);
            let forecast = async move { node.forecast_leave().await };
            let forecast = self.0.control_thread.run("leave forecast", forecast).await;
            let forecast = forecast.ok_or("the node is stopping")?;
            let mut short_nodes: Vec<_> = forecast.short.iter().map(|it| self.name(*it)).collect();
            short_nodes.sort_unstable();
            let evicts = self.0.cluster_state.store().evicts();
            Ok(LeaveForecast {
                short_nodes,
                missing_bytes: forecast.missing_bytes,
                evicted_keys: if evicts { forecast.evicted_keys } else { 0 },
                quorum: Quorum::after_leave(&self.0.health_input()),
            })
        })
    }

    fn cancel_leave(&self) -> ActionFuture<'_, ()> {
        Box::pin(self.0.cancel_leave())
    }

    fn form(&self) -> ActionFuture<'_, FormReport> {
        Box::pin(async move {
            let has_formed = match self.0.members.form().await {
                Ok(()) => true,
                Err(FormError::Formed) => false,
                Err(error) => return Err(error.to_string()),
            };
            if has_formed {
                // The nodes that were looking for the cluster too must not be given up.
                tokio::time::sleep(JOIN_DELAY).await;
            }
            match self.0.cluster_state.form().await {
                Ok(formed) => {
                    let mut given_up = formed.given_up;
                    given_up.sort_unstable();
                    let may_split = formed.is_new_history && !given_up.is_empty();
                    Ok(FormReport { given_up, may_split, still_absent: Vec::new() })
                }
                Err(FormRefusal::NothingAwaited) if has_formed => Ok(FormReport::default()),
                Err(refusal) => Err(refusal.to_string()),
            }
        })
    }

    fn forget(&self, member: String) -> ActionFuture<'_, FormReport> {
        Box::pin(async move {
            let table = self.0.members.table();
            if !table.formed {
                return Err("this node is in no cluster yet: `chickadee form` continues without \
                            the absent members"
                    .to_owned());
            }
            // A member shares its name with those that it has replaced.
            let called = table.members.iter().filter(|known| is_called(known, &member));
            let found = called.min_by_key(|known| match known.state {
                MemberState::Dead => 0,
                MemberState::Alive | MemberState::Suspect => 1,
                MemberState::Left => 2,
            });
            let (tally, _) = self.0.cluster_state.tally();
            let Some(found) = found else {
                let is_voter = tally.voters.iter().any(|node| self.name(*node) == member);
                return Err(if is_voter {
                    format!(
                        "{member} is a voter, but no longer a member: a new node takes its vote, \
                         and `chickadee form` ends a wait for it"
                    )
                } else {
                    format!("no member is called {member:?}")
                });
            };
            let node = found.identity.node;
            match found.state {
                MemberState::Alive | MemberState::Suspect => Err(format!(
                    "{member} is {}: only a dead member can be forgotten; run `chickadee leave` \
                     on that node to remove it gracefully",
                    found.state
                )),
                MemberState::Dead if self.0.members.forget(node).await => {
                    self.0.cluster_state.note_forgotten();
                    Ok(self.describe_forget(node, &tally))
                }
                // The member came back in the meantime.
                MemberState::Dead => Err(format!("{member} is not dead any more")),
                MemberState::Left => Err(format!("{member} has left already")),
            }
        })
    }

    fn set_fact(&self, name: String, value: String) -> ActionFuture<'_, Facts> {
        Box::pin(async move {
            let node = &self.0;
            let table = node.members.table();
            let facts = &table.facts;
            let level = table.level.current;
            let wished = node.config.with_fact(facts, &name, &value)?;
            let change = FactsChange {
                replicas: changed(facts.replicas, wished.replicas),
                virtual_nodes: changed(facts.virtual_nodes, wished.virtual_nodes),
                ring_grace: changed(facts.ring_grace, wished.ring_grace),
                tombstone_grace: changed(facts.tombstone_grace, wished.tombstone_grace),
            };
            if change == FactsChange::default() {
                return Ok(shown_facts(facts, level));
            }
            let set = node.members.set_facts(change).await.map_err(|error| error.to_string())?;
            Ok(shown_facts(&set, level))
        })
    }

    fn upgrade(&self) -> ActionFuture<'_, ClusterLevel> {
        Box::pin(async move {
            let node = &self.0;
            node.members.upgrade().await.map_err(|error| error.to_string())?;
            node.update_node_file().await;
            Ok(ClusterLevel::of(&node.members.table().level))
        })
    }

    fn merge(&self, id: ClusterId) -> ActionFuture<'_, ()> {
        Box::pin(async move { self.0.members.merge(id).await.map_err(|error| error.to_string()) })
    }

    fn reload(&self) -> ActionFuture<'_, ReloadReport> {
        Box::pin(self.0.reloader.request())
    }

    fn keys(&self) -> ActionFuture<'_, Vec<KeyRow>> {
        Box::pin(async move {
            let keys = self.0.members.keys().await.ok_or("the node is stopping")?;
            let rows = keys.ring.keys().map(|(id, key)| KeyRow {
                id,
                primary: id == keys.ring.primary(),
                fingerprint: key.fingerprint(),
            });
            Ok(rows.collect())
        })
    }

    fn largest(&self) -> ActionFuture<'_, Option<LargestValue>> {
        let largest = self.0.cluster_state.store().largest().and_then(|(stored, bytes)| {
            let (db, key) = stored.split_first()?;
            let key = key.get(..KEY_SHOWN).unwrap_or(key);
            Some(LargestValue { db: *db, key: key.escape_ascii().to_string(), bytes })
        });
        Box::pin(std::future::ready(Ok(largest)))
    }

    fn add_key(&self, contents: Bytes) -> ActionFuture<'_, KeyChanged> {
        Box::pin(async move {
            let secret = Secret::parse(&contents).map_err(|error| error.to_string())?;
            let key = GossipKey::new(*secret.gossip_key(&self.0.config.cluster.name));
            self.change_keys(KeyChange::Add(key)).await
        })
    }

    fn use_key(&self, id: u8) -> ActionFuture<'_, KeyChanged> {
        Box::pin(self.change_keys(KeyChange::Use(id)))
    }

    fn remove_key(&self, id: u8) -> ActionFuture<'_, KeyChanged> {
        Box::pin(self.change_keys(KeyChange::Remove(id)))
    }
}

impl NodeSource {
    /// Describes the effect of forgetting a node, given the count of the voters before that.
    fn describe_forget(&self, forgotten: NodeId, tally: &Tally) -> FormReport {
        let table = self.0.members.table();
        let remains = |node: &NodeId| {
            *node != forgotten && table.get(*node).is_none_or(|it| it.state != MemberState::Left)
        };
        let remaining = || tally.voters.iter().copied().filter(remains);
        let is_present = |node| !tally.silent.contains(&node);
        let suffices =
            is_quorum_without(tally.voters.iter().copied(), |it| !remains(&it), is_present);
        let absent = remaining().filter(|node| tally.is_lost && tally.silent.contains(node));
        let mut still_absent: Vec<_> = absent.map(|node| self.name(node)).collect();
        still_absent.sort_unstable();
        let mut given_up = vec![self.name(forgotten)];
        if suffices {
            given_up.append(&mut still_absent);
        }
        FormReport { given_up, may_split: tally.is_lost && suffices, still_absent }
    }

    async fn change_keys(&self, change: KeyChange) -> Result<KeyChanged, String> {
        let named = |nodes: Vec<NodeId>| -> Vec<String> {
            nodes.into_iter().map(|node| self.name(node)).collect()
        };
        match self.0.members.change_keys(change).await {
            Ok(changed) => Ok(KeyChanged { id: changed.id, late: named(changed.late) }),
            Err(KeysError::Unconfirmed(nodes)) => Err(format!(
                "these members do not have this node's key ring yet, try again: {}",
                named(nodes).join(", ")
            )),
            Err(error) => Err(error.to_string()),
        }
    }
}

/// Returns whether `word` is the member's name or id.
fn is_called(member: &MemberInfo, word: &str) -> bool {
    member.name() == word || member.identity.node.to_string() == word
}

fn changed<T: Copy + PartialEq>(before: T, after: T) -> Option<T> {
    (before != after).then_some(after)
}
