//! `EXEC`: the commands that a client has queued since `MULTI`.
//!
//! The commands run as one *piece*, which is atomic. A piece within one slot is one operation at
//! that slot's primary, and any other is a transaction under key locks.
//!
//! Commands about scripts, functions and channels use no keys, and run before the piece. On the
//! cluster port, a command such as `DBSIZE` is about one node, which no lock covers. It ends the
//! current piece and runs alone.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use chickadee_base::limits::READ_AHEAD_MAX;
use chickadee_base::resp::{Encoder, Proto, elements, errors, is_null};
use chickadee_base::types::Db;
use chickadee_command::CommandSpec;
use chickadee_command::lookups::Lookups;
use chickadee_command::pubsub::is_message;
use chickadee_command::rights::Rights;
use chickadee_command::script_trace::ScriptTrace;
use chickadee_command::table::parse::{keys, reads_other_keys};
use chickadee_command::{Id, OwnedCommand, Runs, transaction};
use chickadee_peer::wire::operation::{OperationContext, OperationOutcome, OperationReply};
use chickadee_script::Sha;
use chickadee_system::runtime::tasks::BoxFuture;
use futures_util::future::join;

use super::Dispatcher;
use super::pipeline::BacklogGuard;
use crate::events::publisher::audience::ChannelQuery;
use crate::limits::{PUBLISHING_COMMANDS_MAX, SCRIPT_CHANGES_MAX};
use crate::routing::call::class::RequestClass;
use crate::routing::call::connection::ConnectionState;
use crate::routing::call::outcome::run_to_reply;
use crate::routing::call::plan::{KeySpan, Plan, Port, plan};
use crate::routing::call::program::Program;
use crate::routing::call::standalone::run_standalone;
use crate::routing::call::{CommandCall, ReplyOptions, args_len, error_reply};
use crate::routing::coordinator::multi::{Queued, Transaction};
use crate::routing::coordinator::watch::{WatchedKey, watches};
use crate::routing::transient_memory::MEMORY_BUSY;

/// The error for a `MULTI` whose watches would not hold until its last command on keys.
const UNWATCHABLE: &str = "ERR a command on the whole keyspace can precede commands on keys after \
                           WATCH only on the client port";
/// The size in bytes up to which a `MULTI` publishes its messages as part of its commit. It then
/// runs as a script does, and has to stay well within a script's limits.
const PUBLISHING_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The arguments of an `EXEC` operation.
#[derive(Default)]
struct ExecArgs {
    /// Its name, and the comparisons of watched keys.
    start: Vec<Bytes>,
    /// The header and the arguments of each command.
    commands: Vec<([u8; transaction::HEADER_LEN], Vec<Bytes>)>,
}

impl ExecArgs {
    fn count(&self) -> usize {
        self.commands.iter().fold(self.start.len(), |count, (_, args)| count + 1 + args.len())
    }

    fn borrowed(&self) -> Vec<&[u8]> {
        let mut all: Vec<&[u8]> = Vec::with_capacity(self.count());
        all.extend(self.start.iter().map(|arg| &**arg));
        for (header, args) in &self.commands {
            all.push(header);
            all.extend(args.iter().map(|arg| &**arg));
        }
        all
    }

    fn shared(&self) -> Vec<Bytes> {
        let mut all = Vec::with_capacity(self.count());
        all.extend_from_slice(&self.start);
        for (header, args) in &self.commands {
            all.push(Bytes::copy_from_slice(header));
            all.extend_from_slice(args);
        }
        all
    }
}

/// Commands that run as one.
struct Piece {
    args: ExecArgs,
    /// The positions of its commands in the transaction.
    positions: Vec<usize>,
    span: KeySpan,
    /// The contexts of its commands, combined.
    context: OperationContext,
    keys: usize,
    bytes: usize,
    /// The scripts whose full source is already among the arguments.
    spelled: BTreeSet<Sha>,
    /// The channels of the messages among its commands, with their positions.
    channels: Vec<(usize, ChannelQuery)>,
    /// The messages that are published after the piece instead, with their positions.
    messages: Vec<(usize, OwnedCommand)>,
    /// The commands that list keys for a user who may not see all, with the encoded rights.
    restricted: Vec<(usize, &'static CommandSpec, Bytes)>,
}

/// One `EXEC` in flight.
struct Execution {
    dispatcher: Arc<Dispatcher>,
    proto: Proto,
    port: Port,
    reply_limit: usize,
    connection: Arc<ConnectionState>,
    guard: BacklogGuard,
    /// Whether the earlier requests of the connection have ended.
    has_turn: bool,
    /// The contexts of the commands that have one, by position.
    contexts: BTreeMap<usize, OperationContext>,
    /// Whether each script runs alone, outside any piece.
    scripts_split: bool,
    replies: Vec<Bytes>,
    /// The reply of a piece that has all commands. It replaces `replies` and `lookups`.
    whole: Option<Bytes>,
    lookups: Lookups,
    /// The commands of the scripts in the pieces so far.
    trace: Option<Box<ScriptTrace>>,
    /// Whether an earlier piece has run. A failure then affects only the commands of its own piece.
    has_begun: bool,
}

impl Dispatcher {
    /// Runs a transaction, and returns the whole reply. `contexts` has those of its commands that
    /// have one, by position.
    pub(crate) fn transact(
        self: &Arc<Self>,
        transaction: Transaction,
        contexts: BTreeMap<usize, OperationContext>,
    ) -> BoxFuture<'static, OperationReply> {
        // The cluster port confines the whole transaction to one slot, not just each piece.
        let confined_span = (transaction.port == Port::Cluster).then(|| transaction.key_span());
        if confined_span == Some(KeySpan::ManySlots) {
            let error = error_reply(transaction.proto, errors::CROSSSLOT);
            return Box::pin(std::future::ready(error.into()));
        }
        // If nothing in the transaction names a key, a piece has no slot and runs under key locks,
        // which a script on the cluster port must not use. In that case each script runs alone,
        // outside any piece, and determines its slot when it runs.
        let scripts_split = confined_span == Some(KeySpan::Unbound);
        let Transaction { commands, watched, proto, port, reply_limit, connection } = transaction;
        let replies = commands.iter().map(|_| Bytes::new()).collect();
        let mut execution = Execution {
            dispatcher: Arc::clone(self),
            proto,
            port,
            reply_limit,
            guard: self.join_backlog(&connection, RequestClass::Program),
            has_turn: false,
            connection,
            contexts,
            scripts_split,
            replies,
            whole: None,
            lookups: Lookups::default(),
            trace: None,
            has_begun: false,
        };
        Box::pin(async move {
            match execution.run(commands, &watched).await {
                Ok(()) => execution.reply(),
                Err(whole) => whole.into(),
            }
        })
    }
}

impl Piece {
    fn new(watched: &[WatchedKey]) -> Self {
        Self {
            args: ExecArgs { start: watches(watched), commands: Vec::new() },
            positions: Vec::new(),
            span: KeySpan::Unbound.with_keys(watched.iter().map(|watched| &*watched.key)),
            context: OperationContext::default(),
            keys: watched.len(),
            bytes: 0,
            spelled: BTreeSet::new(),
            channels: Vec::new(),
            messages: Vec::new(),
            restricted: Vec::new(),
        }
    }

    fn push(&mut self, position: usize, command: OwnedCommand, context: Option<&OperationContext>) {
        let OwnedCommand { spec, db, args } = command;
        self.context.writer = self.context.writer.or_else(|| context?.writer);
        self.context.wants_lookup |= context.is_some_and(|context| context.wants_lookup);
        if spec.runs == Runs::Script {
            self.context.trace = self.context.trace.max(context.and_then(|context| context.trace));
            let rights = context.and_then(|context| context.rights_of(0));
            self.context.rights.push(rights.map(Bytes::copy_from_slice));
        }
        let borrowed: smallvec::SmallVec<[&[u8]; 8]> = args.iter().map(|arg| &**arg).collect();
        if is_message(spec) {
            self.channels.push((position, ChannelQuery::new(spec, &borrowed)));
        }
        for name in keys(spec, &borrowed).filter(|_| !is_message(spec)) {
            self.span = self.span.with_keys([name]);
            self.keys += 1;
        }
        if spec.runs == Runs::Keyspace {
            self.span = KeySpan::ManySlots;
            let rights = context.and_then(|context| context.rights_of(0));
            self.restricted.extend(rights.map(|it| (position, spec, Bytes::copy_from_slice(it))));
        }
        if reads_other_keys(spec, &borrowed) {
            self.span = self.span.with_patterns();
        }
        self.bytes += args_len(&borrowed);
        drop(borrowed);
        self.positions.push(position);
        self.args.commands.push((transaction::header(spec, db, args.len()), args));
    }
}

impl Execution {
    /// Runs all commands. An `Err` is the complete reply to `EXEC`, which replaces the array of
    /// replies. It is returned only if no earlier piece has run.
    async fn run(&mut self, commands: Vec<Queued>, watched: &[WatchedKey]) -> Result<(), Bytes> {
        self.check_watches(&commands, watched).await?;
        let defers_messages = Self::defers_messages(&commands);
        let mut piece = Piece::new(watched);
        piece.args.commands.reserve(commands.len());
        piece.positions.reserve(commands.len());
        for (position, command) in commands.into_iter().enumerate() {
            let context = self.contexts.get(&position);
            match command {
                Queued::Done(reply) => self.replies[position] = reply,
                Queued::Command { spec, db, args } if is_message(spec) && defers_messages => {
                    piece.messages.push((position, OwnedCommand { spec, db, args }));
                }
                Queued::Command { spec, db, mut args }
                    if spec.runs == Runs::Script && !self.scripts_split =>
                {
                    match self
                        .dispatcher
                        .catalog
                        .expand_script(spec, &mut args, &mut piece.spelled)
                        .await
                    {
                        Ok(spec) => piece.push(position, OwnedCommand { spec, db, args }, context),
                        Err(error) => self.replies[position] = error_reply(self.proto, error),
                    }
                }
                Queued::Command { spec, db, args }
                    if spec.runs == Runs::Nodes && !is_message(spec) =>
                {
                    self.await_turn().await?;
                    self.run_alone(position, OwnedCommand { spec, db, args }).await;
                }
                Queued::Command { spec, db, args } if self.splits(spec) => {
                    self.run_piece(std::mem::replace(&mut piece, Piece::new(&[]))).await?;
                    self.run_alone(position, OwnedCommand { spec, db, args }).await;
                    self.has_begun = true;
                }
                Queued::Command { spec, db, args } => {
                    piece.push(position, OwnedCommand { spec, db, args }, context);
                }
            }
            if (position + 1).is_multiple_of(READ_AHEAD_MAX * READ_AHEAD_MAX) {
                tokio::task::yield_now().await;
            }
        }
        if !self.has_turn && watched.is_empty() && piece.messages.is_empty() {
            self.dispatcher.offer(&self.guard, self.port, piece.span, || {
                self.dispatcher.uses_group_commit().then(|| self.program_of(&piece))
            });
        }
        self.run_piece(piece).await
    }

    /// Returns whether a command ends the current piece. A script that gets here has no slot.
    fn splits(&self, spec: &CommandSpec) -> bool {
        spec.runs == Runs::Script || spec.runs == Runs::Keyspace && self.port == Port::Cluster
    }

    /// Makes sure that no command takes effect if a watched key has changed.
    async fn check_watches(
        &mut self,
        commands: &[Queued],
        watched: &[WatchedKey],
    ) -> Result<(), Bytes> {
        if watched.is_empty() {
            return Ok(());
        }
        let specs = || commands.iter().filter_map(Queued::spec);
        let is_alone = |spec: &&CommandSpec| spec.runs == Runs::Keyspace && self.splits(spec);
        let uses_keys =
            |spec: &CommandSpec| matches!(spec.runs, Runs::Slot | Runs::FanOut(_) | Runs::Script);
        if specs().skip_while(|spec| !is_alone(spec)).any(uses_keys) {
            return Err(error_reply(self.proto, UNWATCHABLE));
        }
        if specs().any(|spec| spec.runs == Runs::Nodes && !is_message(spec)) {
            self.await_turn().await?;
            let reply = self.reply_of(&mut Piece::new(watched)).await;
            if !reply.bytes.starts_with(b"*0") {
                return Err(reply.bytes);
            }
        }
        Ok(())
    }

    /// Waits for the connection's earlier requests, for an `EXEC` that joins no group commit.
    async fn await_turn(&mut self) -> Result<(), Bytes> {
        if !std::mem::replace(&mut self.has_turn, true)
            && let Some(error) = self.dispatcher.await_turn(&self.guard, self.proto).await
        {
            return Err(error.bytes);
        }
        Ok(())
    }

    /// Returns whether messages are published after their piece, and not as part of its commit.
    fn defers_messages(commands: &[Queued]) -> bool {
        let size = |command: &Queued| match command {
            Queued::Command { args, .. } => args.iter().map(Bytes::len).sum(),
            Queued::Done(_) => 0_usize,
        };
        commands.len() > PUBLISHING_COMMANDS_MAX
            || commands.iter().map(size).sum::<usize>() > PUBLISHING_BYTES_MAX
    }

    fn program_of(&self, piece: &Piece) -> Program {
        let Self { proto, reply_limit, .. } = *self;
        let command =
            OwnedCommand { spec: Id::Exec.spec(), db: Db::default(), args: piece.args.shared() };
        Program { command, context: piece.context.clone(), proto, reply_limit }
    }

    /// Runs a piece after the connection's earlier requests. Returns `None` if it is empty.
    async fn reply_in_turn(&mut self, piece: &mut Piece) -> Option<OperationReply> {
        if !std::mem::replace(&mut self.has_turn, true)
            && let Some(reply) = self.dispatcher.await_turn(&self.guard, self.proto).await
        {
            return Some(reply);
        }
        if piece.keys == 0 && piece.positions.is_empty() {
            return None;
        }
        Some(self.reply_of(piece).await)
    }

    /// Returns whether a piece has keys, and they make it a transaction under key locks.
    fn is_spread(&self, piece: &Piece) -> bool {
        piece.keys > 0 && plan(piece.span, self.port) == Plan::Locked
    }

    async fn run_piece(&mut self, mut piece: Piece) -> Result<(), Bytes> {
        let (audience, reply) = if piece.channels.is_empty() {
            (None, self.reply_in_turn(&mut piece).await)
        } else {
            let publisher = Arc::clone(&self.dispatcher.publisher);
            let queries = piece.channels.iter().map(|(_, query)| query.clone()).collect();
            let both = join(publisher.audience(queries), self.reply_in_turn(&mut piece));
            let (audience, reply) = Box::pin(both).await;
            (Some(audience), reply)
        };
        if let Some(mut reply) = reply {
            match (&mut self.trace, reply.details.trace.take()) {
                (Some(trace), Some(next)) => trace.append(*next),
                (None, next) => self.trace = next,
                (Some(_), None) => {}
            }
            let is_array = matches!(*reply.bytes, [b'*', b'0'..=b'9', ..]);
            if is_array
                && audience.is_none()
                && piece.restricted.is_empty()
                && piece.positions.len() == self.replies.len()
            {
                self.whole = Some(reply.bytes);
                return Ok(());
            }
            reply.bytes.truncate(self.lookups.add_trailer(&reply.bytes));
            match elements(&reply.bytes).filter(|_| !is_null(&reply.bytes)) {
                Some(replies) => {
                    self.reply_limit = self.reply_limit.saturating_sub(reply.bytes.len());
                    for (position, reply) in piece.positions.iter().zip(replies) {
                        self.replies[*position] = reply;
                    }
                    for (position, spec, rights) in &piece.restricted {
                        self.hide_names(*position, spec, rights);
                    }
                    for (position, query) in &piece.channels {
                        if let Some(count) =
                            audience.as_ref().and_then(|it| it.get(query)?.counts.first())
                        {
                            self.replies[*position] = format!(":{count}\r\n").into();
                        }
                    }
                }
                None if !self.has_begun => return Err(reply.bytes),
                None => {
                    let error = self.error_of_part(reply);
                    let messages = piece.messages.iter().map(|(position, ..)| position);
                    for position in piece.positions.iter().chain(messages) {
                        self.replies[*position] = error.clone();
                    }
                    return Ok(());
                }
            }
            self.has_begun = true;
        }
        for (position, message) in piece.messages {
            self.run_alone(position, message).await;
        }
        Ok(())
    }

    /// Removes the names of the keys that the encoded `rights` hide from the reply at `position`.
    fn hide_names(&mut self, position: usize, spec: &CommandSpec, rights: &[u8]) {
        let reply = &mut self.replies[position];
        match Rights::decode(rights).map(|rights| rights.hide_names(spec, reply)) {
            Some(Some(shown)) => *reply = shown.into(),
            Some(None) => {}
            None => {
                *reply = error_reply(self.proto, "NOPERM the rights of the user could not be read");
            }
        }
    }

    /// Runs the commands of a piece, and returns their replies as an array.
    async fn reply_of(&self, piece: &mut Piece) -> OperationReply {
        let Self { dispatcher, proto, port, reply_limit, connection, .. } = self;
        let spec = Id::Exec.spec();
        let proto = *proto;
        let port = *port;
        let reply_limit = *reply_limit;
        // Each key also counts as a change.
        let is_too_large = piece.keys > SCRIPT_CHANGES_MAX / 2
            || piece.bytes > dispatcher.context.transient_memory.limit();
        if is_too_large && self.is_spread(piece) {
            return error_reply(proto, errors::TRANSACTION_NEEDS_MEMORY).into();
        }
        if !dispatcher.context.transient_memory.has_capacity(piece.bytes) {
            let error = error_reply(proto, &errors::try_again(MEMORY_BUSY));
            return OperationReply::new(OperationOutcome::NotExecuted, error);
        }
        let reply = run_to_reply(&dispatcher.context, proto, |out, details| {
            // A program that has to wait keeps a copy, so these arguments are freed at once.
            let args = std::mem::take(&mut piece.args);
            let args = args.borrowed();
            let alone = CommandCall::standalone(spec, &args, connection, dispatcher.context.wall());
            let call = CommandCall { proto, port, reply_limit, ..alone };
            dispatcher.start_planned(piece.span, &call, &piece.context, out, details)
        });
        reply.await
    }

    /// Runs a command that is part of no piece.
    async fn run_alone(&mut self, position: usize, OwnedCommand { spec, db, args }: OwnedCommand) {
        let context = self.contexts.remove(&position).unwrap_or_default();
        let context = OperationContext { trace: None, ..context };
        let start =
            |call: &CommandCall<'_>, out: &mut Vec<u8>| self.dispatcher.start(call, &context, out);
        let options =
            ReplyOptions { proto: self.proto, port: self.port, reply_limit: self.reply_limit };
        let mut reply =
            run_standalone(&self.dispatcher.context, spec, db, &args, options, start).await;
        reply.truncate(self.lookups.add_trailer(&reply));
        self.reply_limit = self.reply_limit.saturating_sub(reply.len());
        self.replies[position] = self.error_of_part(reply.into());
    }

    /// Replaces a `TRYAGAIN` with an error that clients do not retry. A client's retry of the whole
    /// transaction would repeat those of its commands that have already run.
    fn error_of_part(&self, reply: OperationReply) -> Bytes {
        if reply.details.outcome != OperationOutcome::NotExecuted {
            return reply.bytes;
        }
        let error = String::from_utf8_lossy(reply.bytes.get(1..).unwrap_or_default());
        error_reply(self.proto, &errors::after_writes(error.trim_end()))
    }

    fn joined_replies(&self) -> Bytes {
        let mut out = Vec::with_capacity(self.replies.iter().map(Bytes::len).sum::<usize>() + 32);
        Encoder::new(&mut out, self.proto).array(self.replies.len());
        self.replies.iter().for_each(|reply| out.extend_from_slice(reply));
        self.lookups.put_trailer(&mut out);
        out.into()
    }

    fn reply(&mut self) -> OperationReply {
        let bytes = self.whole.take().unwrap_or_else(|| self.joined_replies());
        let mut reply = OperationReply::new(OperationOutcome::Answered, bytes);
        reply.details.trace = self.trace.take();
        reply
    }
}
