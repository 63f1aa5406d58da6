//! The state that a connection sets with its own commands.
//!
//! `queue` holds the commands of an open transaction, and `tracking` the options of client-side
//! caching.

pub(super) mod queue;
pub(super) mod tracking;

use std::sync::Arc;

use chickadee_base::resp::Proto;
use chickadee_base::types::Db;
use chickadee_command::{CommandSpec, Id};
use chickadee_pubsub::Mailbox;
use chickadee_system::runtime::tasks::lock;
use tokio::sync::oneshot;

use crate::LiveSettings;
use crate::auth::acl::User;
use crate::clients::Client;
use crate::clients::line::SessionSummary;
use crate::monitor::MonitorGuard;
use crate::session::queue::{TransactionQueue, Watches};
use crate::session::tracking::{Redirect, Tracking, TrackingMode};

/// The state of a connection, as its own commands change it.
#[derive(Debug)]
pub(super) struct Session {
    /// The protocol of replies.
    pub(super) proto: Proto,
    /// The database of commands on keys.
    pub(super) db: Db,
    /// The connection's user; `default` before a login.
    pub(super) user: Arc<User>,
    /// The version of the node's user list from which `user` was taken. A reload changes the
    /// version.
    users_version: u64,
    /// Whether the client has logged in, or did not need to.
    pub(super) authenticated: bool,
    /// Whether the user has all rights, so that permission checks can be skipped.
    pub(super) is_unrestricted: bool,
    /// Whether the connection is on a sentinel port, which serves no keys.
    pub(super) is_sentinel: bool,
    /// Whether the client has sent `READONLY`, which lets replicas answer on the cluster port.
    pub(super) reads_replicas: bool,
    /// The mode set by `CLIENT REPLY`.
    pub(super) reply_mode: ReplyMode,
    /// The commands of the transaction that `MULTI` began.
    pub(super) queue: Option<TransactionQueue>,
    /// The keys recorded by `WATCH`.
    pub(super) watches: Watches,
    /// The memory used by the watched keys, in bytes.
    pub(super) watched_bytes: usize,
    /// A `SELECT` in a transaction changes `db` before the transaction's outcome is known. If the
    /// transaction then does not run, this channel delivers the database to restore.
    pub(super) former_db: Option<oneshot::Receiver<Db>>,
    /// The queue of the client's push messages, once the client can receive any.
    pub(super) mailbox: Option<Arc<Mailbox>>,
    /// Whether it has any subscription.
    pub(super) is_subscribed: bool,
    /// Its client-side caching state, if `CLIENT TRACKING` is on.
    pub(super) tracking: Option<Tracking>,
    /// Its registration as a monitor, after `MONITOR`.
    pub(super) monitor: Option<MonitorGuard>,
    /// The state that other connections see; `None` until it is first published.
    published: Option<SessionSummary>,
    /// Whether `published` is the default state, which most connections never leave.
    was_plain: bool,
}

/// The mode set by `CLIENT REPLY`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum ReplyMode {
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
    pub(super) fn new(live: &LiveSettings) -> Self {
        let user = Arc::clone(live.users.default_user());
        let mut session = Self {
            proto: Proto::default(),
            db: Db::default(),
            authenticated: user.is_open(),
            user,
            users_version: live.users_version,
            is_unrestricted: false,
            is_sentinel: false,
            reads_replicas: false,
            reply_mode: ReplyMode::default(),
            queue: None,
            watched_bytes: 0,
            former_db: None,
            watches: Watches::default(),
            mailbox: None,
            is_subscribed: false,
            tracking: None,
            monitor: None,
            published: None,
            was_plain: false,
        };
        session.update_unrestricted();
        session
    }

    /// Updates the state that `CLIENT LIST` shows for this connection.
    #[inline]
    pub(super) fn publish(&mut self, client: &Client) {
        let is_plain = self.tracking.is_none()
            && self.queue.is_none()
            && self.monitor.is_none()
            && self.watched_bytes == 0
            && !self.reads_replicas;
        if !std::mem::replace(&mut self.was_plain, is_plain) || !is_plain {
            self.publish_summary(client);
        }
    }

    #[inline(never)]
    fn publish_summary(&mut self, client: &Client) {
        let options = self.tracking.as_ref().map(|tracking| &tracking.options);
        let redirect = options.and_then(|options| options.redirect.as_ref());
        let summary = SessionSummary {
            queued: self.queue.as_ref().map(|queue| queue.commands.len()),
            queued_bytes: self.queue.as_ref().map_or(0, |queue| queue.bytes),
            watched: if self.watched_bytes == 0 { 0 } else { lock(&self.watches).len() },
            redirect: options.map(|_| redirect.map_or(0, |to| to.client)),
            flags: [
                self.monitor.as_ref().map(|_| 'O'),
                self.queue.as_ref().map(|_| 'x'),
                options.map(|_| 't'),
                redirect.is_some_and(Redirect::is_broken).then_some('R'),
                options.is_some_and(|it| it.mode == TrackingMode::Broadcast).then_some('B'),
                self.reads_replicas.then_some('r'),
            ],
        };
        if self.published.replace(summary) != Some(summary) {
            client.update_info(|shown| shown.session = summary);
        }
    }

    /// Ends the effect of `CLIENT CACHING` after a request, unless a `MULTI` is open.
    #[inline]
    pub(super) fn end_request(&mut self, spec: Option<&'static CommandSpec>) {
        if let (Some(tracking), None) = (&mut self.tracking, &self.queue) {
            tracking.end_exception(spec);
        }
    }

    /// Returns whether only pub/sub commands are allowed. In RESP2, a subscribed client cannot
    /// distinguish replies from messages.
    pub(super) fn is_pubsub_only(&self) -> bool {
        self.is_subscribed && self.proto == Proto::Resp2
    }

    /// Switches to `user`, who has been authenticated.
    pub(super) fn become_user(&mut self, user: &Arc<User>, live: &LiveSettings) {
        self.user = Arc::clone(user);
        self.users_version = live.users_version;
        self.authenticated = true;
        self.update_unrestricted();
    }

    /// Returns whether the users have been reloaded since this session's user was looked up.
    pub(super) fn is_outdated(&self, live: &LiveSettings) -> bool {
        self.users_version != live.users_version
    }

    /// Looks up the user again to get its current rights. Returns `false`, and logs the session
    /// out, if it was logged in as a user that is now removed or disabled.
    pub(super) fn refresh_user(&mut self, live: &LiveSettings) -> bool {
        self.users_version = live.users_version;
        let found = live.users.successor_of(&self.user);
        if let Some(user) = found {
            self.user = Arc::clone(user);
            let is_default = Arc::ptr_eq(user, live.users.default_user());
            self.authenticated |= is_default && user.is_open();
        }
        let stays = !self.authenticated || found.is_some_and(|user| user.is_on());
        self.authenticated &= stays;
        self.update_unrestricted();
        stays
    }

    fn update_unrestricted(&mut self) {
        self.is_unrestricted = self.authenticated && self.user.is_unrestricted();
    }

    /// Returns whether the request that just ran turned replies back on, given the mode `before`
    /// it. Such a request gets a reply itself.
    pub(super) fn resumes_replies(
        &self,
        before: ReplyMode,
        spec: &CommandSpec,
        args: &[&[u8]],
    ) -> bool {
        match (before, args) {
            (ReplyMode::Off, _) => self.reply_mode == ReplyMode::On,
            (ReplyMode::SkipNext, [_, _, mode]) => {
                spec.id == Id::ClientReply && mode.eq_ignore_ascii_case(b"on")
            }
            _ => false,
        }
    }

    /// Returns whether the reply to the next request is sent, and consumes a pending `SKIP`.
    pub(super) fn sends_next_reply(&mut self) -> bool {
        match self.reply_mode {
            ReplyMode::On => true,
            ReplyMode::Off => false,
            ReplyMode::SkipNext => {
                self.reply_mode = ReplyMode::On;
                false
            }
        }
    }
}
