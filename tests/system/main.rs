//! Tests of a cluster in its environment: Prometheus, a browser, and faults under load.
//!
//! Those that take minutes or need root are ignored by default; `.ci/release` runs them.

mod faults;
mod prometheus;
mod seen;
#[path = "../support/mod.rs"]
mod support;
