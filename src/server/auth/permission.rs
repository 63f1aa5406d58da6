//! Decides whether a connection may run a request. Almost nothing is allowed before a login;
//! afterwards the user's rights apply.

use std::sync::Arc;

use chickadee_base::resp::{Encoder, errors};
use chickadee_base::types::Db;
use chickadee_command::rights::AclDenial;
use chickadee_command::table::parse;
use chickadee_command::{CommandError, CommandSpec, Flags, Id, Runs};

use crate::Server;
use crate::auth::acl::User;
use crate::auth::denial_log::{Denial, DenialReason, kept_part};
use crate::clients::{Client, Subscriptions};
use crate::sentinel::is_sentinel_port_command;
use crate::session::Session;
use crate::session::queue::TransactionQueue;

/// The text that a log shows in place of a name that its reader may not learn.
pub(crate) const HIDDEN: &str = "(redacted)";

/// The reason why a request was not started.
pub(crate) enum Rejection {
    /// The command is unknown, or has the wrong number of arguments.
    Command(CommandError),
    /// A login is needed first.
    Unauthenticated,
    /// The client is subscribed and uses RESP2, which allows only pub/sub commands.
    PubSubOnly(&'static CommandSpec),
    /// The sentinel port does not serve the command.
    SentinelPort(&'static CommandSpec),
    /// The user lacks the required right.
    Denied(&'static CommandSpec, AclDenial),
    /// The cluster level is too low for the command. The text is the error reply.
    Level(String),
    /// The node sees no majority of its cluster.
    Minority(&'static CommandSpec),
    /// The node has not joined a cluster yet.
    Loading { closes: bool },
    /// The client's slot map is outdated. The text is the error reply.
    Moved(String),
}

impl Rejection {
    pub(crate) fn encode(&self, reply: &mut Encoder<'_>) {
        match self {
            Self::Command(error) => error.encode(reply),
            Self::Unauthenticated => reply.error(errors::NOAUTH),
            Self::Denied(spec, AclDenial::Command) => reply.error(errors::no_permission(spec.name)),
            Self::Denied(_, AclDenial::Key) => reply.error(errors::NOPERM_KEY),
            Self::Denied(_, AclDenial::Channel) => reply.error(errors::NOPERM_CHANNEL),
            Self::Denied(_, AclDenial::Database) => reply.error(errors::NOPERM_DATABASE),
            Self::SentinelPort(spec) => reply.error(format!(
                "ERR unknown command '{}': this is the sentinel port, connect to the master \
                 that it names",
                spec.name
            )),
            Self::Level(error) | Self::Moved(error) => reply.error(error),
            Self::Minority(_) => reply.error(errors::MINORITY),
            Self::Loading { .. } => reply.error(errors::LOADING),
            Self::PubSubOnly(spec) => reply.error(errors::not_allowed_while_subscribed(spec.name)),
        }
    }
}

/// Updates the session to its user's current rights. Closes the connection if the user is removed
/// or disabled, or may no longer receive its messages.
pub(crate) fn refresh_rights(session: &mut Session, server: &Server, client: &Client) {
    let live = server.live();
    if !session.is_outdated(&live) {
        return;
    }
    let before = Arc::clone(&session.user);
    if session.refresh_user(&live) {
        review_deliveries(session, &before, client);
    } else {
        end_deliveries(session, client);
    }
}

/// Closes a connection whose user, unlike the one `before`, may not have its subscriptions, its
/// monitor or its tracking. A tracking client that loses the right to any key is closed too,
/// because it would keep that key in its cache without hearing of changes.
pub(crate) fn review_deliveries(session: &mut Session, before: &User, client: &Client) {
    let user = &*session.user;
    let may_run = |id: Id| user.check(id.spec(), &[], session.db).is_ok();
    let may_track =
        || may_run(Id::ClientTracking) && user.visibility().includes(before.visibility());
    let is_allowed = std::ptr::eq(user, before)
        || client.subscriptions().is_allowed(user)
            && (session.monitor.is_none() || may_run(Id::Monitor))
            && (session.tracking.is_none() || may_track());
    if !is_allowed {
        end_deliveries(session, client);
    }
}

/// Closes a connection, and discards the messages that it has not sent.
fn end_deliveries(session: &mut Session, client: &Client) {
    *client.subscriptions() = Subscriptions::default();
    session.monitor = None;
    if let Some(tracking) = session.tracking.take() {
        tracking.disconnect();
    }
    if let Some(mailbox) = session.mailbox.take() {
        mailbox.reset();
    }
    client.close();
}

/// Returns the request's spec if this connection may run the request. For an unrestricted user, the
/// permission check only reads one flag.
#[inline(always)]
#[expect(clippy::inline_always, reason = "the usual case is shorter than a call")]
pub(crate) fn admit(
    spec: Option<&'static CommandSpec>,
    args: &[&[u8]],
    session: &Session,
    cluster_level: impl FnOnce() -> u16,
) -> Result<&'static CommandSpec, Rejection> {
    let spec = match spec {
        Some(spec) => spec,
        // As in Redis, a key without a value is queued, and fails only its own command.
        None if session.queue.is_some()
            && let Ok(spec) = parse::find(args)
            && spec.accepts(args.len()) =>
        {
            spec
        }
        None => parse::resolve(args).map_err(Rejection::Command)?,
    };
    if session.is_sentinel && !is_sentinel_port_command(spec) {
        return Err(Rejection::SentinelPort(spec));
    }
    if session.is_pubsub_only() && !spec.flags.has(Flags::WHILE_LISTENING) {
        return Err(Rejection::PubSubOnly(spec));
    }
    spec.check_level(cluster_level).map_err(Rejection::Level)?;
    if session.is_unrestricted || spec.flags.has(Flags::NO_AUTH) {
        return Ok(spec);
    }
    if !session.authenticated {
        return Err(Rejection::Unauthenticated);
    }
    session.check_rights(spec, args).map(|()| spec)
}

/// Checks a request to a node that has not joined a cluster yet. A client may set up its
/// connection, and repeat `PING` until that succeeds: Redisson never reconnects if the connection
/// closes meanwhile. Any other request closes it, so that the client tries another node.
#[cold]
pub(crate) fn admit_before_join(spec: Option<&CommandSpec>) -> Result<(), Rejection> {
    match spec.map(|spec| spec.id) {
        Some(
            Id::Auth
            | Id::Hello
            | Id::Select
            | Id::ReadOnly
            | Id::ClientSetName
            | Id::ClientSetInfo,
        ) => Ok(()),
        command => Err(Rejection::Loading { closes: command != Some(Id::Ping) }),
    }
}

/// Returns the command if it is allowed while the node refuses service because it is in a minority.
/// Logins and diagnostics are allowed. Commands on data are refused, and so are `PING` and `ECHO`,
/// so that health checks fail.
#[cold]
pub(crate) fn admit_in_minority(
    spec: &'static CommandSpec,
) -> Result<&'static CommandSpec, Rejection> {
    let is_refused = match spec.runs {
        Runs::Slot | Runs::FanOut(_) | Runs::Keyspace | Runs::Nodes | Runs::Script => true,
        Runs::Transaction => matches!(spec.id, Id::Watch | Id::Exec),
        Runs::Connection | Runs::Node => matches!(spec.id, Id::Ping | Id::Echo),
    };
    if is_refused { Err(Rejection::Minority(spec)) } else { Ok(spec) }
}

impl Session {
    /// Checks a request against the rights of the user.
    pub(crate) fn check_rights(
        &self,
        spec: &'static CommandSpec,
        args: &[&[u8]],
    ) -> Result<(), Rejection> {
        if self.is_unrestricted {
            return Ok(());
        }
        let checked = self.user.check(spec, args, self.request_db());
        checked.map_err(|it| Rejection::Denied(spec, it.reason))
    }

    /// Returns the database in which the next request would run, taking into account a `SELECT`
    /// that is queued in a `MULTI`. `EXEC` checks the rights for each queued command again, against
    /// the database in which that command actually runs.
    fn request_db(&self) -> Db {
        self.queue.as_ref().and_then(TransactionQueue::selected_db).unwrap_or(self.db)
    }

    /// Returns the entry of `ACL LOG` for a refused request; `None` unless the user lacks a right.
    #[cold]
    pub(crate) fn denial(&self, refused: &Rejection, args: &[&[u8]]) -> Option<Denial> {
        let Rejection::Denied(spec, _) = refused else { return None };
        let violation = self.user.check(spec, args, self.request_db()).err()?;
        Some(Denial {
            reason: DenialReason::Rights(violation.reason),
            is_in_transaction: self.queue.is_some(),
            object: kept_part(violation.object),
            user: self.user.name().to_owned(),
        })
    }

    /// Returns the encoded rights for a script or a listing, or `None` if the user is unrestricted.
    pub(crate) fn script_rights(&self) -> Option<Vec<u8>> {
        (!self.is_unrestricted).then(|| self.user.encoded_rights(self.db))
    }
}
