//! Tests without node processes: the sources, the manual, and nodes inside this program.

mod commands_page;
mod docker;
mod embedded;
mod library;
mod links;
mod manual;
#[path = "../support/memory_backend.rs"]
mod memory_backend;
mod resp;
#[path = "../support/skip.rs"]
mod skip;
mod skips;
mod tidy;
mod upgrade;
