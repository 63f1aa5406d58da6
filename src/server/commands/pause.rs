//! `CLIENT PAUSE` and `CLIENT UNPAUSE`.
//!
//! On the client port, every node begins the pause, and confirms it once the commands that it has
//! already started are over. So no write takes effect after the `OK`.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chickadee_cluster::{ClientAnswer, ClientRequest, PauseSpans, RemoteClients};
use chickadee_command::number::parse_integer;
use chickadee_system::runtime::clock::within;
use chickadee_system::runtime::tasks::BoxFuture;
use futures_util::future::join;

use crate::Server;
use crate::commands::all_nodes::{describe, error_reply};
use crate::commands::context::{CommandContext, ErrorReply};

/// How long a node waits for its running commands. It must answer before a survey times out.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(1_500);
/// How often it checks them.
const DRAIN_CHECK_INTERVAL: Duration = Duration::from_millis(1);

const STILL_RUNNING: &str = "commands are still running";

/// Parses the arguments of `CLIENT PAUSE`.
pub(super) fn parse(span: &[u8], mode: Option<&&[u8]>) -> Result<PauseSpans, ErrorReply> {
    let is = |name: &str| mode.is_some_and(|mode| mode.eq_ignore_ascii_case(name.as_bytes()));
    let writes_only = is("WRITE");
    if mode.is_some() && !writes_only && !is("ALL") {
        return Err(ErrorReply::Fixed("ERR CLIENT PAUSE mode must be WRITE or ALL"));
    }
    let span = parse_integer(span)
        .map_err(|_| ErrorReply::Fixed("ERR timeout is not an integer or out of range"))?;
    let span = u64::try_from(span).map_err(|_| ErrorReply::Fixed("ERR timeout is negative"))?;
    let writes = Duration::from_millis(span);
    Ok(PauseSpans { writes, all: if writes_only { Duration::ZERO } else { writes } })
}

/// Begins a pause at all nodes, and returns the future of the reply.
pub(super) fn begin_everywhere(
    spans: PauseSpans,
    remote: RemoteClients,
    context: &CommandContext<'_>,
) -> BoxFuture<'static, Bytes> {
    // Two clients that pause at the same time must not wait for each other.
    context.client.set_batch(None);
    let own = context.server.begin_shared_pause(spans);
    Box::pin(async move {
        let request = ClientRequest::Pause(spans);
        let (own, mut answers) = join(own, remote.survey(&request)).await;
        answers.push(("this node".to_owned(), Ok(own)));
        let fault = |(node, answer): (String, Result<ClientAnswer, &str>)| match answer {
            // A node that is still starting has no clients, and is told when it has joined.
            Ok(answer) => (!answer.lines.is_empty()).then_some((node, answer.lines)),
            Err(why) => Some((node, why.to_owned())),
        };
        ok_unless("the clients are paused", answers.into_iter().filter_map(fault).collect())
    })
}

/// Ends the pause of the other nodes, and returns the reply.
pub(super) async fn end_at_others(remote: RemoteClients) -> Bytes {
    let answers = remote.survey(&ClientRequest::Unpause).await.into_iter();
    let faults = answers.filter_map(|(node, answer)| Some((node, answer.err()?.to_owned())));
    ok_unless("the pause has ended", faults.collect())
}

fn ok_unless(outcome: &str, faults: Vec<(String, String)>) -> Bytes {
    if faults.is_empty() {
        return Bytes::from_static(b"+OK\r\n");
    }
    error_reply(format!("ERR {outcome}, except on {}", describe(faults)))
}

impl Server {
    /// Begins this node's part of a pause. The future waits for the commands that are running.
    pub(super) fn begin_shared_pause(&self, spans: PauseSpans) -> BoxFuture<'static, ClientAnswer> {
        self.pause.begin(spans, self.clock.now(), true);
        let clients = self.clients.all().into_iter();
        let mut running: Vec<_> =
            clients.filter_map(|it| Some((it.batch()?, Arc::downgrade(&it)))).collect();
        let drained = async move {
            loop {
                running
                    .retain(|(batch, it)| it.upgrade().and_then(|it| it.batch()) == Some(*batch));
                if running.is_empty() {
                    return;
                }
                tokio::time::sleep(DRAIN_CHECK_INTERVAL).await;
            }
        };
        Box::pin(async move {
            match within(DRAIN_TIMEOUT, drained).await {
                Some(()) => ClientAnswer { count: 1, ..ClientAnswer::default() },
                None => ClientAnswer { lines: STILL_RUNNING.to_owned(), ..ClientAnswer::default() },
            }
        })
    }

    /// Returns the rest of a pause that covers all nodes.
    pub fn shared_pause(&self) -> Option<PauseSpans> {
        self.pause.shared_rest(self.clock.now())
    }
}
