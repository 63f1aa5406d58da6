//! Parses the requests of a connection one group at a time, so that the store entries of a group
//! can be prefetched together.

use std::ops::Range;

use crate::command::table::parse;
use crate::command::{Row, Runs};
use crate::limits;
use crate::resp::{Parsed, ProtocolError, Request, RequestLimits, RequestParser};
use crate::server::backend::{Access, KeyPlace};
use crate::server::session::Session;
use crate::server::{Backend, Server};
use crate::types::Db;

/// A request that is parsed but has not run.
#[derive(Debug, Default)]
// RENAME Ahead ParsedRequest
pub(super) struct Ahead {
    request: Request,
    /// Its range in the input buffer.
    pub(super) range: Range<usize>,
    /// Its command, if the command table has one that matches.
    pub(super) row: Option<&'static Row>,
}

/// The reason why a group of requests ends.
#[derive(Clone, Copy, Debug)]
// RENAME Stop GroupEnd
pub(super) enum Stop {
    /// The group has reached its size limit.
    Full,
    /// The next request is incomplete until the input has this many bytes.
    Incomplete(usize),
    /// The remaining input is not valid RESP.
    Broken(ProtocolError),
}

/// The request parser of a connection, and the current group of requests.
pub(super) struct Requests {
    parser: RequestParser,
    /// The requests that have not run.
    // RENAME ahead group
    pub(super) ahead: Vec<Ahead>,
    /// The store position of each request's first key, if it is known.
    // RENAME places key_positions
    places: Vec<Option<KeyPlace>>,
}

impl Ahead {
    #[inline]
    pub(super) fn args<'a>(&'a self, input: &'a [u8]) -> impl Iterator<Item = &'a [u8]> {
        self.request.each_arg(input.get(self.range.clone()).unwrap_or_default())
    }

    /// Returns the first key of a command on keys.
    fn first_key<'a>(&'a self, input: &'a [u8]) -> Option<&'a [u8]> {
        let row = self.row.filter(|row| matches!(row.runs, Runs::Slot | Runs::FanOut(_)))?;
        self.request.arg(input.get(self.range.clone())?, usize::from(row.keys.first))
    }
}

impl Requests {
    pub(super) fn new(limits: RequestLimits) -> Self {
        Self { parser: RequestParser::new(limits), ahead: Vec::new(), places: Vec::new() }
    }

    /// Sets the size limits of the following requests.
    pub(super) const fn set_limits(&mut self, limits: RequestLimits) {
        self.parser.set_limits(limits);
    }

    /// Discards the state of a partly parsed request, because parsing resumes at an earlier one.
    pub(super) fn start_over(&mut self) {
        self.parser.start_over();
    }

    /// Returns the store position of the first key of the request at index `at`, if it is known.
    // RENAME place key_position
    pub(super) fn place(&self, at: usize) -> Option<&KeyPlace> {
        self.places.get(at)?.as_ref()
    }

    /// Parses up to one group of requests from offset `at`, and prefetches their entries. Returns
    /// the offset after the group, and the reason why the group ends.
    pub(super) fn read(
        &mut self,
        mut at: usize,
        all: &[u8],
        db: Db,
        backend: &impl Backend,
    ) -> (usize, Stop) {
        self.ahead.clear();
        self.places.clear();
        let stop = loop {
            if at == all.len() {
                break Stop::Incomplete(1);
            }
            if self.ahead.len() >= limits::READ_AHEAD_MAX {
                break Stop::Full;
            }
            let input = all.get(at..).unwrap_or_default();
            // RENAME one parsed
            let one = self.ahead.push_mut(Ahead::default());
            if self.parser.usual(input, &mut one.request).is_none() {
                match self.parser.next(input) {
                    Ok(Parsed::Request(request)) => one.request = request,
                    Ok(Parsed::Skip(length)) => {
                        self.ahead.pop();
                        at += length;
                        continue;
                    }
                    Ok(Parsed::Incomplete(needed)) => break Stop::Incomplete(needed),
                    Err(error) => break Stop::Broken(error),
                }
            }
            let mut args = one.request.each_arg(input);
            let name = args.next().unwrap_or_default();
            let second = args.next();
            drop(args);
            one.row = parse::look_up(name, second, one.request.len());
            one.range = at..at + one.request.consumed();
            at = one.range.end;
        };
        // Remove the placeholder of an incomplete request.
        self.ahead.pop_if(|one| one.range.is_empty());
        let mut keys = [None; limits::READ_AHEAD_MAX];
        let mut writes = false;
        for (key, one) in keys.iter_mut().zip(&self.ahead) {
            *key = one.first_key(all);
            writes |= one.row.is_some_and(Row::is_write);
        }
        let keys = &keys[..self.ahead.len()];
        if keys.iter().any(Option::is_some) {
            backend.warm(db, Access::of(writes), keys, &mut self.places);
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
// RENAME is_attack is_http
pub(super) fn is_attack(args: &[&[u8]]) -> bool {
    args.first().is_some_and(|name| {
        name.eq_ignore_ascii_case(b"POST") || name.eq_ignore_ascii_case(b"Host:")
    })
}
