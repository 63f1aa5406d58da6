//! What one connection has chosen for itself.

use std::sync::Arc;

use tokio::sync::oneshot;

use crate::command::{Id, Row};
use crate::pubsub::Mailbox;
use crate::resp::Proto;
use crate::server::Live;
use crate::server::auth::acl::User;
use crate::server::commands::tracking::Tracking;
use crate::server::commands::transaction::{Queue, Watches};
use crate::server::monitor::LooksOn;
use crate::types::Db;

/// The state of a connection, as its own commands change it.
#[derive(Debug)]
pub(super) struct Session {
    /// The protocol of replies.
    pub(super) proto: Proto,
    /// The database of commands on keys.
    pub(super) db: Db,
    /// Whose it is; `default` before a login.
    pub(super) user: Arc<User>,
    /// Which of the node's sets of users that one was taken from.
    users: u64,
    /// Whether it has logged in, or did not need to.
    pub(super) authenticated: bool,
    /// Whether it may do everything, so that nothing has to be checked.
    pub(super) is_free: bool,
    /// `READONLY`: a cluster client reads from replicas too. Reads are served either way.
    pub(super) reads_replicas: bool,
    /// Which replies are sent.
    pub(super) answers: Answers,
    /// The commands of the transaction that `MULTI` began.
    pub(super) queue: Option<Queue>,
    /// What `WATCH` noted.
    pub(super) watches: Watches,
    /// Bytes that the watched keys take.
    pub(super) watched_bytes: usize,
    /// Gets the database of before, if a transaction with a `SELECT` does not run.
    pub(super) former_db: Option<oneshot::Receiver<Db>>,
    /// Where its messages wait, once it may get any.
    pub(super) mailbox: Option<Arc<Mailbox>>,
    /// Whether it listens to any channel.
    pub(super) is_listening: bool,
    /// How it keeps values itself, if it does.
    pub(super) tracking: Option<Tracking>,
    /// While it is shown the commands of others.
    pub(super) looks_on: Option<LooksOn>,
}

/// Which replies are sent: `CLIENT REPLY`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Answers {
    /// All.
    #[default]
    On,
    /// None.
    Off,
    /// All but the next one.
    SkipNext,
}

impl Session {
    /// A new connection's state.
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

    /// Whether it may only do what is about channels: in RESP2 a client cannot tell replies from
    /// messages.
    pub(super) fn only_listens(&self) -> bool {
        self.is_listening && self.proto == Proto::Resp2
    }

    /// Makes it a connection of `user`, who has proved that.
    pub(super) fn become_user(&mut self, user: &Arc<User>, live: &Live) {
        self.user = Arc::clone(user);
        self.users = live.users_number;
        self.authenticated = true;
        self.weigh();
    }

    /// Whether other users have been read since its own was looked up.
    pub(super) fn is_outdated(&self, live: &Live) -> bool {
        self.users != live.users_number
    }

    /// Takes the present rights of its user; `false` if there is none any more who could log in,
    /// and then it may do nothing.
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

    fn weigh(&mut self) {
        self.is_free = self.authenticated && self.user.is_free();
    }

    /// Returns whether the request that just ran turned replies on, which were as `before`. Then it
    /// is answered itself.
    pub(super) fn resumes_answers(&self, before: Answers, row: &Row, args: &[&[u8]]) -> bool {
        match (before, args) {
            (Answers::Off, _) => self.answers == Answers::On,
            (Answers::SkipNext, [_, _, mode]) => {
                row.id == Id::ClientReply && mode.eq_ignore_ascii_case(b"on")
            }
            _ => false,
        }
    }

    /// Whether the reply of the next request is sent.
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
