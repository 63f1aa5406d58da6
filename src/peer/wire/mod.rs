//! The formats of all messages between nodes over QUIC.
//!
//! - `hello`, `frame`: the transport's handshake, and the framing of opaque payloads.
//! - `message`: the requests and responses in those payloads. `raw` has their byte string types.
//! - `encoding`: the integers and byte strings of which messages consist.
//! - `operation`: the context of an operation, and the details of its reply.
//! - `envelope`: an operation with its context, as a request or as a part of a bundle.
//! - `bundle`: several operations in one request. `key_list`: a bundle of one command's keys.
//! - `snapshot`: the encoding of one record (not of a snapshot file), for replication, sync and
//!   repair.
//! - `replication`: the items of a replication queue and of a sync.
//! - `abridged`: such items without the values that their receiver has.
//! - `comparison`: the search for the entries in which two copies differ.
//! - `transaction`: the messages and the intent table of transactions over several slots.
//! - `forwarding`: transactions that run in another node's group commit.
//! - `member`, `keys`: the membership messages, and the gossip key ring.
//! - `registry`: the entries of the state that all nodes share.
//! - `users`: the users of `ACL SETUSER`.
//! - `summary`: the summary of a node's subscriptions. `losses`: its undelivered messages.
//! - `clients`: requests about another node's clients.
//! - `compressed`: compressed payloads.
//! - `usage`: usage by prefix, and hot keys.
//! - `sizes`: the memory that a node's copies take.
//! - `golden`: tests that the encodings of earlier releases do not change.

#![warn(clippy::indexing_slicing, clippy::arithmetic_side_effects)]

pub mod abridged;
pub mod bundle;
pub mod clients;
pub mod comparison;
pub mod compressed;
mod encoding;
pub mod envelope;
pub mod forwarding;
pub mod frame;
#[cfg(test)]
mod golden;
pub mod hello;
pub mod key_list;
pub mod keys;
pub mod leg;
pub mod losses;
pub mod member;
pub mod message;
pub mod operation;
pub mod raw;
pub mod reads;
pub mod registry;
pub mod replication;
pub mod roster;
pub mod sizes;
pub mod snapshot;

pub mod summary;
pub mod transaction;
pub mod usage;
pub mod users;
