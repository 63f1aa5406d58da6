//! Compatibility tests: the previous release's interfaces still work, and all stored data opens.
//!
//! Most tests read the fixtures that `tests/releases/record` made with the program of each release.
//! The ignored ones run an earlier release beside this one: `tests/releases/run` builds it and
//! runs them.
//!
//! `fixtures` has a folder for each release:
//!
//! | fixture | contents |
//! |---|---|
//! | `surface.txt` | settings, verbs, flags, routes, JSON fields and metrics; only of the previous release |
//! | `data`, `secret`, `contents.json` | a data folder, its test secret, and its expected contents |
//! | `users` | a data folder with stored users and a high database, from level 6 |
//! | `answers.json` | admin HTTP responses, for the command line; only of the previous release |

#![expect(clippy::unwrap_used, reason = "a test that cannot read its fixtures has failed")]

#[path = "../support/mod.rs"]
mod support;

mod command_line;
mod dump;
mod intent_table;
mod library;
mod older;
mod probe;
mod record;
mod release;
mod replay;
mod sessions;
mod stopped;
mod stored;
mod surface;
mod upgrade;
mod users;
mod watermark;
mod workload;
