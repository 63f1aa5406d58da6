//! Access to the host. The simulation replaces the clock, the randomness and the sockets.
//!
//! - `clock`: monotonic and wall-clock time.
//! - `rng`: seedable randomness.
//! - `net`: TCP and UDP sockets.
//! - `tasks`: named tasks, task groups and runtime threads.

pub mod clock;
pub mod net;
pub mod rng;
pub mod tasks;
