//! Loopback ports for tests, unique among all test programs that run on this machine.
//!
//! A program reserves a block of ports by listening on the block's first port until it exits.

use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::ops::Range;
use std::sync::{Mutex, PoisonError};

/// The ports of all blocks. Linux takes ephemeral ports from 32,768 upward.
const PORTS: Range<u16> = 20_000..32_000;
/// The number of ports in a block.
const BLOCK: u16 = 100;

/// The blocks of this program.
struct Reservation {
    /// The listeners that keep other programs out of the blocks.
    guards: Vec<TcpListener>,
    /// The ports of the newest block that have not been handed out.
    unused: Range<u16>,
}

static RESERVATION: Mutex<Reservation> =
    Mutex::new(Reservation { guards: Vec::new(), unused: 0..0 });

impl Reservation {
    fn add_block(&mut self) {
        let (first, guard) = PORTS
            .step_by(BLOCK.into())
            .find_map(|first| Some((first, TcpListener::bind((Ipv4Addr::LOCALHOST, first)).ok()?)))
            .expect("a block of ports is free");
        self.guards.push(guard);
        self.unused = first + 1..first + BLOCK;
    }
}

/// Returns the next reserved port that no other process has bound.
pub(super) fn next() -> u16 {
    let is_free = |port: &u16| {
        let address = (Ipv4Addr::LOCALHOST, *port);
        TcpListener::bind(address).is_ok() && UdpSocket::bind(address).is_ok()
    };
    let mut reservation = RESERVATION.lock().unwrap_or_else(PoisonError::into_inner);
    loop {
        if let Some(port) = reservation.unused.find(is_free) {
            return port;
        }
        reservation.add_block();
    }
}
