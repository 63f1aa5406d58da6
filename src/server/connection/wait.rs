//! Chooses what a pipelined request waits for before it runs, and performs the waits of the
//! connection itself. [`Wait`] lists the mechanisms.

use std::sync::Arc;

use chickadee_base::resp::Args;
use chickadee_cluster::fits_batch;
use chickadee_command::{CommandSpec, Flags, Id, Runs};
use chickadee_system::runtime::tasks::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite};

use super::Connection;
use super::close_reason::CloseReason;
use super::context::Readings;
use super::replies::OutputLimitExceeded;
use super::requests::ParsedRequest;
use crate::backend::RequestClass;
use crate::commands::node as node_commands;
use crate::commands::tracking::find_target;
use crate::session::Session;
use crate::{Backend, Port};

/// What a request waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Wait {
    /// At most the earlier commands on keys, whose order the cluster layer keeps.
    Slot,
    /// A program or a message, behind which the cluster layer queues it.
    Backlog,

    /// All replies in flight, after its pause or its prerequisite.
    Replies,
    /// The write of all earlier replies to the client.
    Output,
}

impl<B: Backend, S: AsyncRead + AsyncWrite + Unpin> Connection<'_, B, S> {
    /// Chooses the wait after which a request can neither observe, nor reveal to other clients,
    /// that an earlier request has not finished.
    ///
    /// `is_delayed` says that the request is paused or has a prerequisite.
    #[inline]
    pub(super) fn choose_wait(
        &self,
        request: &ParsedRequest,
        class: RequestClass,
        is_delayed: bool,
    ) -> Wait {
        let Self { barrier, replies, .. } = self;
        let awaits_replies = !replies.are_all_immediate();
        let is_first = || !awaits_replies && replies.ready.is_empty();
        match (request.spec, class) {
            // Earlier requests may hold the memory that this one needs. And their replies must not
            // be delayed for as long as this one blocks.
            _ if (is_delayed || self.may_block(request)) && !is_first() => Wait::Output,

            _ if is_delayed => Wait::Replies,
            (None, _) | (_, RequestClass::Immediate | RequestClass::Subscription) => Wait::Slot,
            (Some(spec), _) if barrier.conflicts_with(spec, class, awaits_replies) => Wait::Replies,
            _ if awaits_replies
                && (class != RequestClass::Command || !barrier.has_only_commands()) =>
            {
                let fits = barrier.admits_to_backlog(class) && self.shared.has_backlog();
                if fits && suits_backlog(&self.session) { Wait::Backlog } else { Wait::Replies }
            }
            _ => Wait::Slot,
        }
    }

    /// Classifies a request. One that is unknown, or only queued, is answered at once.
    #[inline]
    pub(super) fn class_of(&self, request: &ParsedRequest) -> RequestClass {
        let classify = |spec| RequestClass::of(spec, self.port, || request.args(&self.io.input));
        let spec = request.spec.filter(|spec| !self.session.is_queueing(spec));
        match spec.map_or(RequestClass::Immediate, classify) {
            RequestClass::Command
                if !fits_batch(request.arg_count(), request.range.len())
                    && self.port == Port::Client =>
            {
                RequestClass::Global
            }
            class => class,
        }
    }

    /// Waits for the end of a pause, for a request's prerequisite, and for all earlier replies.
    pub(super) async fn wait_to_start(
        &mut self,
        request: &ParsedRequest,
        is_paused: bool,
        prerequisite: Option<BoxFuture<'static, ()>>,
    ) -> Result<(), CloseReason> {
        // Another pause may have begun while the batch did not count as running.
        while is_paused && self.is_paused(request) {
            self.wait_while_paused(request).await?;
        }
        if let Some(prerequisite) = prerequisite {
            prerequisite.await;
        }
        if !self.try_settle() {
            self.await_replies().await.map_err(|OutputLimitExceeded| CloseReason::Output)?;
        }
        self.readings = Readings::of(self.server, self.server.clock.now());
        self.follow_reloads();
        Ok(())
    }

    /// Returns a future to await first if the request needs more transient memory than is
    /// available, needs a file, or names other nodes or their clients, which must be checked.
    pub(super) fn prerequisite(&self, request: &ParsedRequest) -> Option<BoxFuture<'static, ()>> {
        if request.spec?.id == Id::ClientTracking && self.port == Port::Client {
            let args: Args<'_> = request.args(&self.io.input).collect();
            self.admit(request, &args).ok()?;
            return find_target(&args, self.server, self.backend, &self.client);
        }
        if let Some(spec) = request.spec
            && spec.runs == Runs::Node
            && self.session.authenticated
        {
            if spec.id == Id::AclLoad {
                self.admit(request, &request.args(&self.io.input).collect::<Args<'_>>()).ok()?;
                let config = self.server.live().config.clone();
                config.acl_file.as_ref()?;
                return Some(Box::pin(Arc::clone(&self.server.user_files).read_again(config)));
            }
            return node_commands::preparation(spec, &self.client, self.backend);
        }
        request.spec.filter(|spec| self.backend.is_busy() && !self.session.is_queueing(spec))?;
        self.backend.wait_for_memory(&request.args(&self.io.input).collect::<Args<'_>>())
    }

    /// Returns whether the request is a blocking command that runs now, rather than being queued.
    fn may_block(&self, request: &ParsedRequest) -> bool {
        let waits = |spec: &&CommandSpec| spec.flags.has(Flags::BLOCKING);
        request.spec.filter(waits).is_some_and(|spec| !self.session.is_queueing(spec))
    }

    /// Returns whether `CLIENT PAUSE` applies to the request.
    pub(super) fn is_paused(&self, request: &ParsedRequest) -> bool {
        let queue = self.session.queue.as_ref();
        let clock = &*self.server.clock;
        let held = |spec: &&CommandSpec| self.server.pause.applies_to(spec, queue, clock);
        request.spec.filter(held).is_some_and(|spec| !self.session.is_queueing(spec))
    }

    /// Waits until `CLIENT PAUSE` lets the request run. Fails if the connection ends first: a
    /// client that has given up on its request may have sent it again on another connection.
    async fn wait_while_paused(&mut self, request: &ParsedRequest) -> Result<(), CloseReason> {
        let Some(spec) = request.spec else { return Ok(()) };
        let queue = self.session.queue.as_ref();
        self.client.set_paused(true);
        self.client.set_batch(None);
        let waited = tokio::select! {
            biased;
            () = self.client.closed() => Err(CloseReason::ByNode),
            ended = self.io.wait_for_disconnect() => Err(ended),
            () = self.server.pause.wait(spec, queue, &*self.server.clock) => Ok(()),
        };
        self.client.set_batch(Some(self.batch));
        self.client.set_paused(false);
        waited
    }
}

/// Returns whether a connection's next request can wait in a backlog.
fn suits_backlog(session: &Session) -> bool {
    // These states of the connection depend on the replies in flight.
    let is_unsettled = session.former_db.is_some()
        || session.is_subscribed
        || session.tracking.as_ref().is_some_and(|it| it.options.has_noloop);
    // `EXEC` runs commands about the connection or the node at once.
    let mut queued = session.queue.iter().flat_map(|queue| &queue.commands);
    !is_unsettled && !queued.any(|(spec, _)| matches!(spec.runs, Runs::Connection | Runs::Node))
}
