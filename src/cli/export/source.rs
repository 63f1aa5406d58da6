//! Reads from the cluster through one node, and retries while a failover is in progress.

use std::str::FromStr;
use std::time::Duration;

use chickadee_base::resp::Reply;
use chickadee_base::resp::errors::REPLY_TOO_LONG;
use chickadee_base::types::Instant;
use chickadee_system::runtime::clock::{Clock, SystemClock};

use crate::cli::connection::put_command;
use crate::cli::failure::Failure;
use crate::cli::output::printable;
use crate::cli::resp_client::{RespClient, refusal};

/// The pause before a command is sent again.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The name and the arguments of a command.
pub(super) type Command<'a> = &'a [&'a [u8]];

/// The reason why a read has no result. The connection stays usable, except after `Failed`.
#[derive(Debug)]
pub(super) enum ReadError {
    /// The reply exceeds the node's limit: ask for less.
    TooLong,
    /// The value was removed or replaced between two reads: read it from the start.
    Changed,
    /// No node serves the key at the moment: try again.
    Unavailable(String),
    /// The export cannot continue.
    Failed(Failure),
}

/// A connection to a node.
pub(super) struct Source {
    client: RespClient,
    clock: SystemClock,
    /// How long a command is retried.
    timeout: Duration,
}

impl From<Failure> for ReadError {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure)
    }
}

impl From<ReadError> for Failure {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::TooLong => Self::Failed(
                "a single item exceeds the node's limit for a reply: raise \
                 `client.output_buffer_limit` and `client.max_value_size`"
                    .to_owned(),
            ),
            ReadError::Changed => Self::Failed(
                "the value exceeds one reply, and changes too fast to be read in pieces".to_owned(),
            ),
            ReadError::Unavailable(text) => {
                Self::TimedOut(format!("some keys were not served in time: {text}"))
            }
            ReadError::Failed(failure) => failure,
        }
    }
}

impl Source {
    pub(super) fn new(client: RespClient, timeout: Duration) -> Self {
        Self { client, clock: SystemClock::new(), timeout }
    }

    /// Returns the connection, so that the caller can send a pipeline of commands itself.
    pub(super) const fn client(&mut self) -> &mut RespClient {
        &mut self.client
    }

    /// Runs a command. While no node serves it, retries until the timeout.
    pub(super) async fn call(&mut self, command: Command<'_>) -> Result<Reply, ReadError> {
        let deadline = self.clock.now() + self.timeout;
        let mut request = Vec::new();
        put_command(&mut request, command);
        loop {
            self.client.send(&request).await?;
            let reply = checked(self.client.receive().await?);
            if !self.may_retry(reply.as_ref().err(), deadline).await {
                return reply;
            }
        }
    }

    /// Runs commands in one transaction, and retries it like [`Self::call`].
    pub(super) async fn atomically<const N: usize>(
        &mut self,
        commands: [Command<'_>; N],
    ) -> Result<[Reply; N], ReadError> {
        let deadline = self.clock.now() + self.timeout;
        loop {
            let replies = self.try_atomically(commands).await;
            if !self.may_retry(replies.as_ref().err(), deadline).await {
                return replies;
            }
        }
    }

    /// Runs commands in one transaction. Fails with `Changed` if a watched key has changed.
    pub(super) async fn try_atomically<const N: usize>(
        &mut self,
        commands: [Command<'_>; N],
    ) -> Result<[Reply; N], ReadError> {
        let mut request = Vec::new();
        put_command(&mut request, &[b"MULTI"]);
        for command in commands {
            put_command(&mut request, command);
        }
        put_command(&mut request, &[b"EXEC"]);
        self.client.send(&request).await?;
        let mut queued = Ok(());
        for _ in 0..=N {
            queued = queued.and(checked(self.client.receive().await?).map(drop));
        }
        let executed = self.client.receive().await?;
        queued?;
        let replies = array(checked(executed)?)?.into_iter().map(checked);
        replies.collect::<Result<Vec<_>, _>>()?.try_into().map_err(|_| ReadError::Changed)
    }

    /// Returns whether a command is to be sent again. If so, it pauses before it returns.
    async fn may_retry(&self, error: Option<&ReadError>, deadline: Instant) -> bool {
        let retries =
            matches!(error, Some(ReadError::Unavailable(_))) && self.clock.now() < deadline;
        if retries {
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        retries
    }
}

/// Turns an error reply into the error that it stands for.
pub(super) fn checked(reply: Reply) -> Result<Reply, ReadError> {
    let Reply::Error(text) = reply else { return Ok(reply) };
    let text = printable(&text);
    let is_any = |starts: &[&str]| starts.iter().any(|start| text.starts_with(start));
    Err(if is_any(&["TRYAGAIN", "CLUSTERDOWN", "LOADING", "ERR outcome unknown"]) {
        ReadError::Unavailable(text)
    } else if is_any(&["WRONGTYPE", "NOGROUP", "ERR no such key"]) {
        ReadError::Changed
    } else if text == REPLY_TOO_LONG {
        ReadError::TooLong
    } else {
        ReadError::Failed(refusal(text))
    })
}

/// Returns the error for a reply of the wrong shape. It does not quote the reply, which may contain
/// user data.
pub(super) fn unexpected() -> ReadError {
    ReadError::Failed(Failure::Failed("unexpected reply from the node".to_owned()))
}

pub(super) fn array(reply: Reply) -> Result<Vec<Reply>, ReadError> {
    match reply {
        Reply::Array(elements) => Ok(elements),
        Reply::NullArray => Ok(Vec::new()),
        _ => Err(unexpected()),
    }
}

/// Returns the elements of an array that has exactly `N` elements.
pub(super) fn tuple<const N: usize>(reply: Reply) -> Result<[Reply; N], ReadError> {
    array(reply)?.try_into().map_err(|_| unexpected())
}

pub(super) fn bulk(reply: Reply) -> Result<Vec<u8>, ReadError> {
    let Reply::Bulk(bytes) = reply else { return Err(unexpected()) };
    Ok(bytes)
}

pub(super) fn bulks(reply: Reply) -> Result<Vec<Vec<u8>>, ReadError> {
    array(reply)?.into_iter().map(bulk).collect()
}

/// Returns an integer that cannot be negative.
pub(super) fn count(reply: &Reply) -> Result<u64, ReadError> {
    let Reply::Integer(number) = reply else { return Err(unexpected()) };
    u64::try_from(*number).map_err(|_| unexpected())
}

/// Returns the expiry in a reply to `PEXPIRETIME`, if there is one.
pub(super) fn expiry(reply: &Reply) -> Result<Option<u64>, ReadError> {
    let Reply::Integer(at) = reply else { return Err(unexpected()) };
    Ok(u64::try_from(*at).ok())
}

/// Parses the text of a number.
pub(super) fn parsed<T: FromStr>(text: &[u8]) -> Result<T, ReadError> {
    str::from_utf8(text).ok().and_then(|text| text.parse().ok()).ok_or_else(unexpected)
}

/// Returns the value of `name` in a map, given as alternating names and values.
pub(super) fn field(map: &[Reply], name: &str) -> Result<Reply, ReadError> {
    let is_named = |reply: &Reply| matches!(reply, Reply::Bulk(it) if it == name.as_bytes());
    let pair = map.as_chunks::<2>().0.iter().find(|[name, _]| is_named(name));
    pair.map(|[_, value]| value.clone()).ok_or_else(unexpected)
}
