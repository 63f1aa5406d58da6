//! The requests of a connection that were read and have not run: one group of them, so that the
//! memory which they will need is fetched together.

use std::ops::Range;

use crate::command::table::parse;
use crate::command::{Row, Runs};
use crate::limits;
use crate::resp::{Parsed, ProtocolError, Request, RequestLimits, RequestParser};
use crate::server::backend::{Access, KeyPlace};
use crate::server::session::Session;
use crate::server::{Backend, Server};
use crate::types::Db;

/// A request that was read ahead.
#[derive(Debug, Default)]
pub(in crate::server) struct Ahead {
    request: Request,
    /// Where it lies in the input.
    pub(in crate::server) range: Range<usize>,
    /// What it asks for, if that is a command.
    pub(in crate::server) row: Option<&'static Row>,
}

/// Why a group of requests ends.
#[derive(Clone, Copy, Debug)]
pub(in crate::server) enum Stop {
    /// It has as many as a group may have.
    Full,
    /// The next one is not whole before the input has this many bytes.
    Incomplete(usize),
    /// What follows is no request.
    Broken(ProtocolError),
}

/// Reads requests ahead.
pub(in crate::server) struct Requests {
    parser: RequestParser,
    /// Those that have not run.
    pub(in crate::server) ahead: Vec<Ahead>,
    /// Where the first key of each has its entry, as far as that is known.
    places: Vec<Option<KeyPlace>>,
}

impl Ahead {
    #[inline]
    pub(in crate::server) fn args<'a>(&'a self, input: &'a [u8]) -> impl Iterator<Item = &'a [u8]> {
        self.request.each_arg(input.get(self.range.clone()).unwrap_or_default())
    }

    /// The first key, if it is a command on keys.
    fn first_key<'a>(&'a self, input: &'a [u8]) -> Option<&'a [u8]> {
        let row = self.row.filter(|row| matches!(row.runs, Runs::Slot | Runs::FanOut(_)))?;
        self.request.arg(input.get(self.range.clone())?, usize::from(row.keys.first))
    }
}

impl Requests {
    pub(in crate::server) fn new(limits: RequestLimits) -> Self {
        Self { parser: RequestParser::new(limits), ahead: Vec::new(), places: Vec::new() }
    }

    /// What the requests that follow may have.
    pub(in crate::server) const fn set_limits(&mut self, limits: RequestLimits) {
        self.parser.set_limits(limits);
    }

    /// The input begins with another request than the one that was read in part.
    pub(in crate::server) fn start_over(&mut self) {
        self.parser.start_over();
    }

    /// Where the first key of the request at this place of the group has its entry, if that is
    /// known.
    pub(in crate::server) fn place(&self, at: usize) -> Option<&KeyPlace> {
        self.places.get(at)?.as_ref()
    }

    /// Reads the requests at `at`, one group at most, and prepares for them. Returns the place
    /// behind them, and why there are no more in the group.
    pub(in crate::server) fn read(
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
            let (name, second) = (args.next().unwrap_or_default(), args.next());
            drop(args);
            one.row = parse::look_up(name, second, one.request.len());
            one.range = at..at + one.request.consumed();
            at = one.range.end;
        };
        // The place of a request that was not whole.
        self.ahead.pop_if(|one| one.range.is_empty());
        let (mut keys, mut writes) = ([None; limits::READ_AHEAD_MAX], false);
        for (key, one) in keys.iter_mut().zip(&self.ahead) {
            *key = one.first_key(all);
            writes |= one.row.is_some_and(Row::is_write);
        }
        let keys = &keys[..self.ahead.len()];
        if keys.iter().any(Option::is_some) {
            backend.warm((db, Access::of(writes)), keys, &mut self.places);
        }
        (at, stop)
    }
}

/// What the requests of a connection may be now.
pub(in crate::server) fn request_limits(server: &Server, session: &Session) -> RequestLimits {
    if session.authenticated {
        let max = usize::try_from(server.live().config.max_value_size.0).unwrap_or(usize::MAX);
        RequestLimits::trusted(max)
    } else {
        RequestLimits::before_auth()
    }
}

/// A web page may make a browser send a POST to a port of this host; Redis closes at once too.
pub(in crate::server) fn is_attack(args: &[&[u8]]) -> bool {
    args.first().is_some_and(|name| {
        name.eq_ignore_ascii_case(b"POST") || name.eq_ignore_ascii_case(b"Host:")
    })
}
