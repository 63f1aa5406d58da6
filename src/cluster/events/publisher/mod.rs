//! Pub/sub between nodes: `commands` sends messages and queries, and `summaries` tells which nodes
//! have subscribers. For scripts and transactions, `outbox` keeps messages in the order of their
//! commits, and `audience` counts subscribers in advance. `local` delivers a message at this node,
//! `sender` carries it to one peer, and `spool` keeps it while that peer is stalled.
//! `wait_budget` bounds the delay that slow subscribers cause. `losses` records the messages that
//! a peer has missed, and that peer's `watch` then disconnects its subscribers.

pub(crate) mod audience;
pub(crate) mod commands;
mod local;
pub(crate) mod losses;
pub(crate) mod outbox;
pub(crate) mod sender;
mod spool;
pub(crate) mod summaries;
pub(crate) mod wait_budget;
pub(crate) mod watch;

use std::sync::{Arc, Mutex};

use losses::Losses;
use outbox::MessageOutbox;
use sender::{AnswerTimes, Destinations};
use summaries::Summaries;
use wait_budget::WaitBudget;
use watch::Watch;

use crate::context::NodeContext;
use crate::events::observers::Observers;
use crate::failover::roles::Roles;
use crate::peers::links::Links;
use crate::peers::peer_calls::PeerCalls;

/// Carries messages and subscriptions between this node and the others.
pub(crate) struct Publisher {
    pub(crate) context: Arc<NodeContext>,
    pub(crate) links: Arc<Links>,
    pub(crate) observers: Arc<Observers>,
    pub(crate) roles: Arc<Roles>,
    pub(crate) calls: Arc<PeerCalls>,
    pub(crate) summaries: Arc<Summaries>,
    pub(crate) outbox: Arc<MessageOutbox>,
    pub(crate) destinations: Arc<Destinations>,
    pub(crate) losses: Arc<Losses>,
    pub(crate) watch: Arc<Watch>,
    pub(crate) wait_budget: Arc<Mutex<WaitBudget>>,
    pub(crate) answer_times: AnswerTimes,
}
