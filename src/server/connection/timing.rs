//! Measures a connection's commands for the slow log, accurate to a few milliseconds.
//!
//! | command | duration |
//! |---|---|
//! | answered at once | the time for which it occupied the thread |
//! | sent in a bundle | the same at its primary, which reports it with the replies |
//! | any other | the time until its reply, from the end of its wait for data or for its turn |
//!
//! The commands of a `MULTI`, and the programs of a group commit, are measured together.
//!
//! # Decision: the slow log takes run times from the primary
//!
//! A primary returns the run times of a bundle's commands with their replies, so the log names the
//! slow command and not those that waited behind it. A script or a transaction can run at several
//! nodes, and more than once, so its connection times it. The price: that time includes the network
//! and the waits.
//!
//! *Rejected:* timing every command at its connection, which fills the log with each `GET` to a
//! distant node.

use std::sync::Arc;
use std::time::Duration;

use chickadee_command::{Flags, Id};

use crate::clients::Client;
use crate::limits::{SLOW_QUEUED_MAX, SLOW_QUEUED_PER_NAME_MAX};
use crate::slow_log::ShownArgs;
use crate::{Bundles, ConnectionState, Queued, Server};

/// The commands that the slow log shows for a request.
pub(super) enum ShownRequest {
    Command(ShownArgs),
    /// Some of the `total` commands of a `MULTI`.
    Transaction {
        suspects: Vec<(Id, ShownArgs)>,
        total: usize,
    },
}

impl ShownRequest {
    /// Selects the commands of a `MULTI` that can be slow. If none can, the first represents it.
    pub(super) fn of_transaction(queued: &[Queued]) -> Self {
        let mut commands = queued.iter().filter_map(|command| match command {
            Queued::Command { spec, args, .. } => Some((*spec, args)),
            Queued::Done(_) => None,
        });
        let mut suspects: Vec<(Id, ShownArgs)> = Vec::new();
        for (spec, args) in commands.clone().filter(|(spec, _)| !spec.flags.has(Flags::FAST)) {
            let namesakes = suspects.iter().filter(|(id, _)| *id == spec.id).count();
            if suspects.len() < SLOW_QUEUED_MAX && namesakes < SLOW_QUEUED_PER_NAME_MAX {
                suspects.push((spec.id, ShownArgs::of(args)));
            }
        }
        if suspects.is_empty() {
            let Some((spec, args)) = commands.next() else {
                return Self::Command(ShownArgs::of(&["EXEC"]));
            };
            suspects.push((spec.id, ShownArgs::of(args)));
        }
        Self::Transaction { suspects, total: queued.len() }
    }
}

/// The measurement of a request in flight. Its times count from the origin of the clock. Its end is
/// a reading of `Clock::roughly`, which may lag behind a precise start.
pub(super) struct Stopwatch {
    request: ShownRequest,
    began: Duration,
    resumed: Option<Duration>,
}

impl Stopwatch {
    pub(super) const fn new(request: ShownRequest, began: Duration) -> Self {
        Self { request, began, resumed: None }
    }

    /// Logs the request if it was slow. `resumed` applies unless it has recorded its own turn.
    pub(super) fn stop(self, resumed: Option<Duration>, server: &Server, client: &Client) {
        let began = self.resumed.or(resumed).unwrap_or_default().max(self.began);
        let took = server.clock.roughly().saturating_sub(began);
        if !server.slow.is_slow(took) {
            return;
        }
        match self.request {
            ShownRequest::Command(args) => server.log_slow(&args, took, client),
            ShownRequest::Transaction { suspects, total } => {
                let remark = format!("(in a MULTI of {total})");
                for (_, args) in suspects {
                    server.log_slow(&args.with_remark(&remark), took, client);
                }
            }
        }
    }
}

/// The observer of a connection's replies in flight, during one wait for them.
#[derive(Default)]
pub(super) struct ReplyTimer {
    /// The start of the latest turn. Only the first program of a group commit gets a turn.
    last_turn: Option<Duration>,
}

impl ReplyTimer {
    /// Updates the stopwatch of the reply that was polled last.
    pub(super) fn note_poll(
        &mut self,
        stopwatch: &mut Option<Stopwatch>,
        is_ready: bool,
        shared: &ConnectionState,
        server: &Server,
        client: &Client,
    ) {
        if let Some((stopwatch, resumed)) = stopwatch.as_mut().zip(shared.take_resumed()) {
            stopwatch.resumed = Some(resumed);
            self.last_turn = Some(resumed);
        }
        if let Some(finished) = stopwatch.take_if(|_| is_ready) {
            finished.stop(self.last_turn, server, client);
        }
    }
}

impl Server {
    /// Creates the bundles of a connection, which log its slow commands.
    pub(super) fn timed_bundles(&self, client: &Arc<Client>) -> Bundles {
        let slow = Arc::clone(&self.slow);
        let clock = Arc::clone(&self.clock);
        let client = Arc::clone(client);
        Bundles::with_slow_log(move |args, took| {
            if slow.is_slow(took) {
                slow.add(clock.wall(), took, &ShownArgs::of(args), Some(&client));
            }
        })
    }

    /// Adds a command that this node has executed for another node to the slow log, if it was slow.
    pub fn log_proxied(&self, args: &[&[u8]], took: Duration) {
        if self.slow.is_slow(took) {
            self.slow.add(self.clock.wall(), took, &ShownArgs::of(args), None);
        }
    }

    /// Adds a command of `client` to the slow log.
    pub(super) fn log_slow(&self, args: &ShownArgs, took: Duration, client: &Client) {
        self.slow.add(self.clock.wall(), took, args, Some(client));
    }

    /// Adds a connection's commands that waited long for a key lock to the slow log.
    pub(super) fn log_lock_waits(&self, shared: &ConnectionState, client: &Client) {
        for wait in shared.take_lock_waits().iter().filter(|wait| self.slow.is_slow(wait.waited)) {
            let args = ShownArgs::of(&wait.args).with_remark("(waited for a lock)");
            self.log_slow(&args, wait.waited, client);
        }
    }
}
