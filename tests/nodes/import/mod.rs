#![allow(dead_code)]
pub(crate) mod contents;
pub(crate) mod real_server;
pub(crate) mod workload;
