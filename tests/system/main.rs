//! Tests of a cluster in its environment: Prometheus, a browser, client libraries, and faults.
//!
//! Those that take minutes or need root are ignored by default; `.ci/release` runs them.

mod faults;
mod libraries;
mod mtu;
mod prometheus;
mod seen;
#[path = "../support/mod.rs"]
mod support;
