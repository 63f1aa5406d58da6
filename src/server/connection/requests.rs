//! The read-ahead of a connection: parses up to `READ_AHEAD_MAX` requests at a time, so that their
//! store entries can be prefetched into the CPU cache together.

use std::ops::Range;

use chickadee_base::limits;
use chickadee_base::resp::{ParseOutcome, ProtocolError, Request, RequestLimits, RequestParser};
use chickadee_base::types::Db;
use chickadee_command::table::parse;
use chickadee_command::{CommandSpec, Runs};

use crate::backend::{Access, KeyPlace};
use crate::session::Session;
use crate::{Backend, Server};

/// A request that is parsed but has not run.
#[derive(Debug, Default)]
pub(super) struct ParsedRequest {
    request: Request,
    /// Its range in the input buffer.
    pub(super) range: Range<usize>,
    /// Its command, if the command table has one that matches.
    pub(super) spec: Option<&'static CommandSpec>,
}

/// The reason why a read-ahead ends.
#[derive(Clone, Copy, Debug)]
pub(super) enum ReadAheadEnd {
    /// The read-ahead has reached its size limit.
    Full,
    /// The next request is incomplete until the input has this many bytes.
    Incomplete(usize),
    /// The remaining input is not valid RESP.
    Broken(ProtocolError),
}

/// The request parser of a connection, and the current read-ahead.
pub(super) struct Requests {
    parser: RequestParser,
    /// The requests that have not run.
    pub(super) read_ahead: Vec<ParsedRequest>,
    /// The location in the store of each request's first key, if it is known.
    key_positions: Vec<Option<KeyPlace>>,
}

impl ParsedRequest {
    #[inline]
    pub(super) fn args<'a>(&'a self, input: &'a [u8]) -> impl Iterator<Item = &'a [u8]> {
        self.request.each_arg(input.get(self.range.clone()).unwrap_or_default())
    }

    /// Returns the number of its arguments, the name included.
    #[inline]
    pub(super) fn arg_count(&self) -> usize {
        self.request.len()
    }

    /// Returns the first key of a command on keys.
    fn first_key<'a>(&'a self, input: &'a [u8]) -> Option<&'a [u8]> {
        let spec = self.spec.filter(|spec| matches!(spec.runs, Runs::Slot | Runs::FanOut(_)))?;
        self.request.arg(input.get(self.range.clone())?, usize::from(spec.keys.first))
    }
}

impl Requests {
    pub(super) fn new(limits: RequestLimits) -> Self {
        Self {
            parser: RequestParser::new(limits),
            read_ahead: Vec::new(),
            key_positions: Vec::new(),
        }
    }

    /// Frees the lists that a pipeline has used.
    pub(super) fn shrink(&mut self) {
        if self.key_positions.capacity() > 0 {
            self.read_ahead = Vec::new();
            self.key_positions = Vec::new();
        }
    }

    /// Sets the size limits of the following requests.
    pub(super) const fn set_limits(&mut self, limits: RequestLimits) {
        self.parser.set_limits(limits);
    }

    /// Discards the state of a partly parsed request, for when parsing is to resume at an earlier
    /// request.
    pub(super) fn start_over(&mut self) {
        self.parser.reset();
    }

    /// Returns the location in the store of the first key of the request at index `at`, if it is
    /// known.
    pub(super) fn key_position(&self, at: usize) -> Option<&KeyPlace> {
        self.key_positions.get(at)?.as_ref()
    }

    /// Parses the next requests from offset `at`, and prefetches their entries. Returns the offset
    /// after the read-ahead, and the reason why it ends.
    pub(super) fn read(
        &mut self,
        mut at: usize,
        all: &[u8],
        db: Db,
        backend: &impl Backend,
    ) -> (usize, ReadAheadEnd) {
        self.read_ahead.clear();
        self.key_positions.clear();
        let stop = loop {
            if at == all.len() {
                break ReadAheadEnd::Incomplete(1);
            }
            if self.read_ahead.len() >= limits::READ_AHEAD_MAX {
                break ReadAheadEnd::Full;
            }
            let input = all.get(at..).unwrap_or_default();
            let parsed = self.read_ahead.push_mut(ParsedRequest::default());
            if self.parser.parse_fast(input, &mut parsed.request).is_none() {
                match self.parser.next(input) {
                    Ok(ParseOutcome::Request(request)) => parsed.request = request,
                    Ok(ParseOutcome::Skip(length)) => {
                        self.read_ahead.pop();
                        at += length;
                        continue;
                    }
                    Ok(ParseOutcome::Incomplete(needed)) => break ReadAheadEnd::Incomplete(needed),
                    Err(error) => break ReadAheadEnd::Broken(error),
                }
            }
            let mut args = parsed.request.each_arg(input);
            let name = args.next().unwrap_or_default();
            let second = args.next();
            drop(args);
            parsed.spec = parse::look_up(name, second, parsed.request.len());
            parsed.range = at..at + parsed.request.consumed();
            at = parsed.range.end;
        };
        // Remove the placeholder of an incomplete request.
        self.read_ahead.pop_if(|one| one.range.is_empty());
        // A single key has no others whose memory could be fetched at the same time.
        if self.read_ahead.len() < 2 {
            return (at, stop);
        }
        let mut keys = [None; limits::READ_AHEAD_MAX];
        let mut writes = false;
        for (key, one) in keys.iter_mut().zip(&self.read_ahead) {
            *key = one.first_key(all);
            writes |= one.spec.is_some_and(CommandSpec::is_write);
        }
        let keys = &keys[..self.read_ahead.len()];
        if keys.iter().any(Option::is_some) {
            backend.prefetch(db, Access::of(writes), keys, &mut self.key_positions);
        }
        (at, stop)
    }
}

/// Returns the current size limits for the requests of a connection.
pub(super) fn request_limits(server: &Server, session: &Session) -> RequestLimits {
    if session.authenticated {
        let max = usize::try_from(server.live().config.max_value_size.0).unwrap_or(usize::MAX);
        RequestLimits::trusted(max)
    } else {
        RequestLimits::before_auth()
    }
}

/// Returns whether the request is the start of an HTTP request. A web page can make a browser send
/// a POST to a local port, so the connection is closed at once, as in Redis.
pub(super) fn is_http(args: &[&[u8]]) -> bool {
    args.first().is_some_and(|name| {
        name.eq_ignore_ascii_case(b"POST") || name.eq_ignore_ascii_case(b"Host:")
    })
}
