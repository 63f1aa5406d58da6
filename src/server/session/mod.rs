//! The state that a connection sets with its own commands.
//!
//! `queue` holds the commands of an open transaction, and `tracking` the options of client-side
//! caching.

pub(super) mod queue;
pub(super) mod tracking;

use std::sync::Arc;

use tokio::sync::oneshot;

use crate::command::{Id, Row};
use crate::pubsub::Mailbox;
use crate::resp::Proto;
use crate::server::Live;
use crate::server::auth::acl::User;
use crate::server::monitor::LooksOn;
use crate::server::session::queue::{Queue, Watches};
use crate::server::session::tracking::Tracking;
use crate::types::Db;

/// The state of a connection, as its own commands change it.
#[derive(Debug)]
pub(super) struct Session {
    /// The protocol of replies.
    pub(super) proto: Proto,
    /// The database of commands on keys.
    pub(super) db: Db,
    /// The connection's user; `default` before a login.
    pub(super) user: Arc<User>,
    /// The version of the node's users from which `user` was taken.
    // RENAME users users_version
    users: u64,
    /// Whether it has logged in, or did not need to.
    pub(super) authenticated: bool,
    /// Whether the user has all rights, so that permission checks can be skipped.
    // RENAME is_free is_unrestricted
    pub(super) is_free: bool,
    /// `READONLY`: a cluster client reads from replicas too. Reads are served either way.
    pub(super) reads_replicas: bool,
    /// The mode set by `CLIENT REPLY`.
    // RENAME answers reply_mode
    pub(super) answers: Answers,
    /// The commands of the transaction that `MULTI` began.
    pub(super) queue: Option<Queue>,
    /// The keys recorded by `WATCH`.
    pub(super) watches: Watches,
    /// The memory used by the watched keys, in bytes.
    pub(super) watched_bytes: usize,
    /// Receives the previous database if a transaction that contains `SELECT` does not run.
    pub(super) former_db: Option<oneshot::Receiver<Db>>,
    /// The queue of its push messages, once it can receive any.
    pub(super) mailbox: Option<Arc<Mailbox>>,
    /// Whether it has any subscription.
    // RENAME is_listening is_subscribed
    pub(super) is_listening: bool,
    /// Its client-side caching state, if `CLIENT TRACKING` is on.
    pub(super) tracking: Option<Tracking>,
    /// Its registration as a monitor, after `MONITOR`.
    // RENAME looks_on monitor
    pub(super) looks_on: Option<LooksOn>,
}

/// The mode set by `CLIENT REPLY`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
// RENAME Answers ReplyMode
pub(super) enum Answers {
    /// All replies are sent.
    #[default]
    On,
    /// No replies are sent.
    Off,
    /// All replies but the next one are sent.
    SkipNext,
}

impl Session {
    /// Creates the state of a new connection.
    pub(super) fn new(live: &Live) -> Self {
        let user = Arc::clone(live.users.default_user());
        let mut session = Self {
            proto: Proto::default(),
            db: Db::default(),
            authenticated: user.is_open(),
            user,
            users: live.users_number,
            is_free: false,
            reads_replicas: false,
            answers: Answers::default(),
            queue: None,
            watched_bytes: 0,
            former_db: None,
            watches: Watches::default(),
            mailbox: None,
            is_listening: false,
            tracking: None,
            looks_on: None,
        };
        session.weigh();
        session
    }

    /// Returns whether only pub/sub commands are allowed. In RESP2, a subscribed client cannot
    /// distinguish replies from messages.
    // RENAME only_listens is_pubsub_only
    pub(super) fn only_listens(&self) -> bool {
        self.is_listening && self.proto == Proto::Resp2
    }

    /// Switches to `user`, who has been authenticated.
    pub(super) fn become_user(&mut self, user: &Arc<User>, live: &Live) {
        self.user = Arc::clone(user);
        self.users = live.users_number;
        self.authenticated = true;
        self.weigh();
    }

    /// Returns whether the users have been reloaded since this session's user was looked up.
    pub(super) fn is_outdated(&self, live: &Live) -> bool {
        self.users != live.users_number
    }

    /// Looks up the user again to get its current rights. Returns `false`, and logs the session
    /// out, if it was logged in as a user that is now removed or disabled.
    // RENAME renew refresh_user
    pub(super) fn renew(&mut self, live: &Live) -> bool {
        self.users = live.users_number;
        let found = live.users.get(self.user.name());
        if let Some(user) = found {
            self.user = Arc::clone(user);
            let is_default = Arc::ptr_eq(user, live.users.default_user());
            self.authenticated |= is_default && user.is_open();
        }
        let stays = !self.authenticated || found.is_some_and(|user| user.is_on());
        self.authenticated &= stays;
        self.weigh();
        stays
    }

    // RENAME weigh update_unrestricted
    fn weigh(&mut self) {
        self.is_free = self.authenticated && self.user.is_free();
    }

    /// Returns whether the request that just ran turned replies back on, given the mode `before`
    /// it. Such a request gets a reply itself.
    // RENAME resumes_answers resumes_replies
    pub(super) fn resumes_answers(&self, before: Answers, row: &Row, args: &[&[u8]]) -> bool {
        match (before, args) {
            (Answers::Off, _) => self.answers == Answers::On,
            (Answers::SkipNext, [_, _, mode]) => {
                row.id == Id::ClientReply && mode.eq_ignore_ascii_case(b"on")
            }
            _ => false,
        }
    }

    /// Returns whether the reply to the next request is sent, and consumes a pending `SKIP`.
    // RENAME answers_next sends_next_reply
    pub(super) fn answers_next(&mut self) -> bool {
        match self.answers {
            Answers::On => true,
            Answers::Off => false,
            Answers::SkipNext => {
                self.answers = Answers::On;
                false
            }
        }
    }
}
