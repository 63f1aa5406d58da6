//! Access to the host: clock, randomness, sockets and tasks. The simulation replaces each of them.

pub mod clock;
pub mod net;
pub mod rng;
pub mod tasks;
