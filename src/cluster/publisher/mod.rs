//! Pub/sub between nodes: `commands` sends messages and queries, and `summaries` tells which nodes
//! have subscribers. For scripts and transactions, `outbox` keeps messages in the order of their
//! commits, and `audience` counts subscribers in advance. `local` delivers a message at this node,
//! `sender` carries it to one peer, and `spool` keeps it while that peer is stalled.
//! `wait_budget` bounds the delay that slow subscribers cause. `losses` records the messages that
//! a peer has missed, and that peer's `watch` then disconnects its subscribers.

pub(super) mod audience;
pub(super) mod commands;
mod local;
pub(super) mod losses;
pub(super) mod outbox;
pub(super) mod sender;
mod spool;
pub(super) mod summaries;
pub(super) mod wait_budget;
pub(super) mod watch;

use std::sync::{Arc, Mutex};

use losses::Losses;
use outbox::MessageOutbox;
use sender::{AnswerTimes, Destinations};
use summaries::Summaries;
use wait_budget::WaitBudget;
use watch::Watch;

use crate::context::NodeContext;
use crate::links::Links;
use crate::observers::Observers;
use crate::peer_calls::PeerCalls;
use crate::roles::Roles;

/// Carries messages and subscriptions between this node and the others.
pub(super) struct Publisher {
    pub(super) context: Arc<NodeContext>,
    pub(super) links: Arc<Links>,
    pub(super) observers: Arc<Observers>,
    pub(super) roles: Arc<Roles>,
    pub(super) calls: Arc<PeerCalls>,
    pub(super) summaries: Arc<Summaries>,
    pub(super) outbox: Arc<MessageOutbox>,
    pub(super) destinations: Arc<Destinations>,
    pub(super) losses: Arc<Losses>,
    pub(super) watch: Arc<Watch>,
    pub(super) wait_budget: Arc<Mutex<WaitBudget>>,
    pub(super) answer_times: AnswerTimes,
}
