//! Tests of real processes on loopback, and the comparison with Redis.

mod administration;
mod applications;
mod busy;
mod changes;
mod channels;
mod cli;
mod client_tls;
mod clients;
mod cluster;
mod cluster_clients;
mod collections;
mod compression;
mod delete_pattern;
mod disk;
mod doctor;
mod events;
mod eviction;
mod example;
mod export;
mod failover;
mod files;
mod functions;
mod hosts;
mod import;
mod journal;
mod locks;
mod minority;
mod oracle;
mod parameters;
mod peer_certificates;
mod queues;
mod reads;
mod saved_users;
mod scripts;
mod sentinel;
mod service;
mod stops;
mod strangers;
#[path = "../support/mod.rs"]
mod support;
#[path = "../support/tls.rs"]
mod tls;
mod transactions;
mod usage;
mod users;
mod workers;
