//! Real servers, their workloads, and the comparison of their contents.

#![expect(dead_code, reason = "some parts serve only the tests of `import`")]
#![expect(clippy::unwrap_used, clippy::panic, reason = "a test ends where something is amiss")]

pub(crate) mod contents;
pub(crate) mod real_server;
pub(crate) mod workload;
