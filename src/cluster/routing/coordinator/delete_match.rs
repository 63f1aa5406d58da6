//! `DELMATCH`: deletes the keys that match a pattern, at their primaries.
//!
//! The coordinator walks the slots as for `SCAN`. Each primary builds a small *page*: the next key
//! names of its slots. It runs `UNLINK` on those that match, and returns only the number of deleted
//! keys and the position at which to resume. So locks, replication and key events work as for any
//! other deletion.
//!
//! The walk advances past a page only when the page's deletion is acknowledged. It never reads a
//! replica, which may lack the latest keys: a slot without a primary is retried until it has one.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chickadee_base::resp::{Encoder, Proto, Reply, errors};
use chickadee_base::types::{Db, Instant, SLOTS, Slot, SlotSet};
use chickadee_command::key::delete_match::{DeleteMatch, DeletionStep};
use chickadee_command::key::scan::Scan;
use chickadee_command::{Id, Merge};
use chickadee_peer::wire::message::{
    KeyNameFilter, KeysPage, KeysRequest, Listing, Request, Response,
};
use chickadee_peer::wire::operation::NO_CONTEXT;
use chickadee_peer::wire::raw::{Args, Raw};
use chickadee_peer::{Answer, ServerAnswer};
use chickadee_store::Cursor;
use chickadee_system::runtime::clock::within;

use super::Coordinator;
use crate::routing::call::plan::Port;
use crate::routing::call::standalone::run_standalone;
use crate::routing::call::{CommandCall, ReplyOptions, StartResult, error_reply};
use crate::routing::keyspace::scan::page::Page;
use crate::routing::keyspace::scan::{KeyScan, MATCH_STEP, PAUSE, matches};

/// The number of keys that a primary visits for one page. Other clients wait for at most that many
/// deletions.
const PAGE_KEYS: u32 = 256;
/// The time after which one `DELMATCH` command returns, provided that it has made progress.
const STEP_TIME: Duration = Duration::from_millis(100);
/// The number of keys that one `DELMATCH` command visits in a *dry run*, which counts the matching
/// keys without deleting them.
const DRY_RUN_KEYS: u64 = 16 * 1024;
/// The reason given for a page that was not deleted in time.
const TIMED_OUT: &str = "a primary did not delete its keys in time";

/// The reason that a page is not known to be deleted.
enum PageError {
    /// The primary did not execute the request.
    NotExecuted,
    /// Some keys may be deleted. The text is an error reply.
    Uncertain(String),
}

/// The state of one `DELMATCH` call that deletes.
struct Deletion<'a> {
    coordinator: &'a Arc<Coordinator>,
    walk: KeyScan<'a>,
    pattern: &'a [u8],
    /// The number of keys deleted so far.
    deleted: u64,
    /// The latest error with an uncertain outcome.
    error: Option<String>,
}

impl Coordinator {
    /// Starts `DELMATCH`. It covers the whole cluster, whether it arrived at the client port or at
    /// the cluster port.
    pub(crate) fn start_delete_match(
        self: &Arc<Self>,
        call: &CommandCall<'_>,
        out: &mut Vec<u8>,
    ) -> StartResult {
        let DeleteMatch { cursor, pattern, is_dry_run } = match DeleteMatch::parse(call.args) {
            Ok(command) => command,
            Err(error) => return call.refuse(&error.to_string(), out),
        };
        let Some(start) = Cursor::from_number(call.db, cursor) else {
            return call.refuse("ERR invalid cursor", out);
        };
        let CommandCall { db, proto, .. } = *call;
        let coordinator = Arc::clone(self);
        let pattern = pattern.to_vec();
        StartResult::Waiting(Box::pin(async move {
            let step = if is_dry_run {
                coordinator.count_matches(db, cursor, &pattern).await
            } else {
                let mut walk = KeyScan::new(
                    &coordinator.keyspace,
                    db,
                    Port::Client,
                    SlotSet::onward(start.slot),
                );
                walk.resume_at.insert(start.slot, start.hash);
                Deletion {
                    coordinator: &coordinator,
                    walk,
                    pattern: &pattern,
                    deleted: 0,
                    error: None,
                }
                .run()
                .await
            };
            match step {
                Ok(step) => {
                    let mut out = Vec::new();
                    step.encode(&mut Encoder::new(&mut out, proto));
                    out.into()
                }
                Err(text) => error_reply(proto, &text),
            }
        }))
    }

    /// Runs one `DELMATCH` command of a dry run.
    async fn count_matches(
        &self,
        db: Db,
        cursor: u64,
        pattern: &[u8],
    ) -> Result<DeletionStep, String> {
        let options = Scan { cursor, count: DRY_RUN_KEYS, pattern: Some(pattern), kind: None };
        let found = self.keyspace.scan(db, &options, Port::Client).await?;
        let next = Cursor::from_number(db, found.cursor).filter(|_| found.cursor != 0);
        Ok(DeletionStep { keys: found.names.len() as u64, ..step_before(next) })
    }

    /// Answers a peer's request to delete a page of keys, before the peer times out.
    pub(crate) fn serve_delete_keys(
        self: &Arc<Self>,
        request: &[u8],
        timeout: Duration,
    ) -> ServerAnswer {
        let coordinator = Arc::clone(self);
        let request = Bytes::copy_from_slice(request);
        let deadline = self.context.clock.now() + timeout / 4 * 3;
        ServerAnswer::Later(Box::pin(async move {
            let Some(Request::DeleteKeys(request)) = Request::decode(&request) else {
                return Response::Unsupported.encode();
            };
            match coordinator.delete_page(&request, deadline).await {
                Ok(Page { count, next, refused, .. }) => {
                    let names = Args::Borrowed(&[]);
                    Response::Keys(KeysPage { names, count, next, refused }).encode()
                }
                Err(text) => Response::Reply(Raw(&error_reply(Proto::Resp2, &text))).encode(),
            }
        }))
    }

    /// Deletes the matching keys of the next page. The count of the returned page is the number of
    /// deleted keys.
    async fn delete_page(
        self: &Arc<Self>,
        request: &KeysRequest<'_>,
        deadline: Instant,
    ) -> Result<Page, String> {
        let clock = &self.context.clock;
        let mut page = self.keyspace.keys_page(request, Listing::Names).await;
        page.count = 0;
        let Some(KeyNameFilter { pattern: Raw(pattern), .. }) = request.names else {
            return Ok(page);
        };
        let mut args = vec![Bytes::from_static(b"UNLINK")];
        let mut steps = MATCH_STEP;
        for name in std::mem::take(&mut page.names) {
            if matches(pattern, &name, &mut steps).await {
                args.push(name.into());
            }
        }
        if args.len() == 1 {
            return Ok(page);
        }
        let timeout = deadline.saturating_since(clock.now());
        // Do not delete after the deadline: if this node has stalled, the client's `DELMATCH` may
        // have returned, and the keys may have been written again.
        if timeout.is_zero() {
            return Err(errors::try_again(TIMED_OUT));
        }
        let options =
            ReplyOptions { proto: Proto::Resp2, port: Port::Client, reply_limit: usize::MAX };
        let start = |call: &CommandCall<'_>, out: &mut Vec<u8>| {
            self.start_fan_out(call, &NO_CONTEXT, Merge::Sum, out)
        };
        let unlink =
            run_standalone(&self.context, Id::Unlink.spec(), request.db, &args, options, start);
        let Some(reply) = within(timeout, unlink).await else {
            self.context.metrics.cluster.outcome_unknown.increment(1);
            return Err(errors::outcome_unknown(TIMED_OUT));
        };
        let Ok(Some((Reply::Integer(deleted), _))) = Reply::decode(&reply) else {
            return Err(error_text(&reply));
        };
        page.count = deleted.unsigned_abs();
        Ok(page)
    }
}

impl Deletion<'_> {
    /// Deletes pages for [`STEP_TIME`], or longer until there is progress. Fails if the position
    /// has not advanced and no key was deleted within the operation timeout.
    async fn run(mut self) -> Result<DeletionStep, String> {
        let coordinator = self.coordinator;
        let clock = &coordinator.context.clock;
        let start = self.walk.position();
        let end = self.walk.deadline.min(clock.now() + STEP_TIME);
        loop {
            let progressed = self.round().await;
            let position = self.walk.position();
            let has_result = position != start || self.deleted > 0;
            if position.is_none() || has_result && clock.now() >= end {
                let is_uncertain = self.error.is_some();
                return Ok(DeletionStep {
                    keys: self.deleted,
                    is_uncertain,
                    ..step_before(position)
                });
            }
            if clock.now() >= self.walk.deadline {
                let slot = self.walk.remaining.iter().next().map_or(0, Slot::get);
                let unserved = || errors::try_again(&format!("slot {slot} has no primary"));
                return Err(self.error.unwrap_or_else(unserved));
            }
            if progressed {
                tokio::task::yield_now().await;
            } else {
                tokio::time::sleep(PAUSE).await;
            }
        }
    }

    /// Has each node that serves remaining slots delete one page. Returns whether the walk made
    /// progress.
    async fn round(&mut self) -> bool {
        let coordinator = self.coordinator;
        let me = coordinator.context.options.me;
        // Allow more time than for a normal call to a peer, because the primary waits for locks and
        // for its replicas.
        let timeout = coordinator
            .context
            .options
            .call_timeout
            .max(coordinator.context.options.op_timeout / 2);
        let filter =
            KeyNameFilter { visit_limit: PAGE_KEYS, pattern: Raw(self.pattern), kind: None };
        let mut own = Vec::new();
        let mut calls = Vec::new();
        for ((node, _), slots) in self.walk.routes(&self.walk.remaining) {
            let request = self.walk.request(slots, Some(filter));
            if node == me {
                own.push(request);
            } else {
                let slots = request.slots.clone();
                let request = Request::DeleteKeys(request).encode();
                calls.push((node, slots, coordinator.calls.peers.call(node, request, timeout)));
            }
        }
        self.walk.refused = SlotSet::new();
        let mut progressed = false;
        for request in own {
            let result =
                coordinator.delete_page(&request, coordinator.context.clock.now() + timeout).await;
            let page = self.record(result.map_err(PageError::Uncertain));
            progressed |= self.walk.record_page(me, &request.slots, page.as_ref());
        }
        for (node, slots, call) in calls {
            let answer = call.await;
            coordinator.roles.note_answer(node, &answer);
            if answer.as_ref().is_err_and(|error| !error.is_not_executed()) {
                coordinator.context.metrics.cluster.outcome_unknown.increment(1);
            }
            let page = self.record(decode_answer(answer));
            progressed |= self.walk.record_page(node, &slots, page.as_ref());
        }
        self.walk.tries += usize::from(!self.walk.refused.is_empty());
        progressed
    }

    /// Records the count or the error of a page. Returns the page if the walk may advance past it.
    fn record(&mut self, result: Result<Page, PageError>) -> Option<Page> {
        match result {
            Ok(page) => {
                self.deleted += page.count;
                Some(page)
            }
            Err(PageError::NotExecuted) => None,
            Err(PageError::Uncertain(text)) => {
                self.error = Some(text);
                None
            }
        }
    }
}

/// Builds the result of a `DELMATCH` command that continues at `next`, where `None` means that the
/// walk is complete. The number of keys is left at 0 for the caller to set.
fn step_before(next: Option<Cursor>) -> DeletionStep {
    DeletionStep {
        cursor: next.map_or(0, Cursor::to_number),
        slots_done: next.map_or(SLOTS, |next| next.slot.get()),
        ..DeletionStep::default()
    }
}

fn decode_answer(answer: Answer) -> Result<Page, PageError> {
    let response = answer.map_err(|error| {
        if error.is_not_executed() {
            PageError::NotExecuted
        } else {
            PageError::Uncertain(errors::outcome_unknown("a primary did not answer"))
        }
    })?;
    match Response::decode(&response) {
        Some(Response::Keys(page)) => Ok(page.into()),
        Some(Response::Reply(Raw(reply))) => Err(PageError::Uncertain(error_text(reply))),
        _ => Err(PageError::NotExecuted),
    }
}

/// Returns the text of an encoded error reply.
fn error_text(reply: &[u8]) -> String {
    let reply = Reply::decode(reply).ok().flatten();
    let text = reply.and_then(|(reply, _)| Some(reply.as_error()?.into_owned()));
    text.unwrap_or_else(|| "ERR BUG: UNLINK replied with neither a number nor an error".to_owned())
}
