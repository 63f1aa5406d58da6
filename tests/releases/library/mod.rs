//! A program that uses the whole documented API of the previous release still compiles and runs.
//!
//! Adapt it only by an upgrade step of the changelog: the programs that embed the library need the
//! same change.

mod events;
mod names;
mod node;
mod typed_cache;
