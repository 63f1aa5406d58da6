//! Tests of real processes on loopback, and the comparison with Redis.

mod admin_login;
mod administration;
mod backups;
mod built_in_secret;
mod channels;
mod cli;
mod client_tls;
mod clients;
mod cluster;
mod collections;
mod command_docs;
mod containers;
mod doctor;
mod events;
mod eviction;
mod failover;
mod files;
mod functions;
mod revocation;
mod scripts;
mod sentinel;
mod stored_users;
#[path = "../support/mod.rs"]
mod support;
#[path = "../support/tls.rs"]
mod tls;
mod transactions;
mod unix_socket;
mod users;

// The modules above cover the main features. These go into detail, apply load, or wait long.
#[cfg(feature = "slow-tests")]
mod applications;
#[cfg(feature = "slow-tests")]
mod bitmaps;
#[cfg(feature = "slow-tests")]
mod busy;
#[cfg(feature = "slow-tests")]
mod certificate_chains;
#[cfg(feature = "slow-tests")]
mod changes;
#[cfg(feature = "slow-tests")]
mod cluster_clients;
#[cfg(feature = "slow-tests")]
mod cluster_ids;
#[cfg(feature = "slow-tests")]
mod compression;
#[cfg(feature = "slow-tests")]
mod crossings;
#[cfg(feature = "slow-tests")]
mod databases;
#[cfg(feature = "slow-tests")]
mod delete_pattern;
#[cfg(feature = "slow-tests")]
mod disk;
#[cfg(feature = "slow-tests")]
mod example;
#[cfg(feature = "slow-tests")]
mod export;
#[cfg(feature = "slow-tests")]
mod first_steps;
#[cfg(feature = "slow-tests")]
mod foreign_nodes;
#[cfg(feature = "slow-tests")]
mod forwarding;
#[cfg(feature = "slow-tests")]
mod host_names;
#[cfg(feature = "slow-tests")]
mod hosts;
#[cfg(feature = "slow-tests")]
mod import;
#[cfg(feature = "slow-tests")]
mod journal;
#[cfg(feature = "slow-tests")]
mod key_tools;
#[cfg(feature = "slow-tests")]
mod loaders;
#[cfg(feature = "slow-tests")]
mod locks;
#[cfg(feature = "slow-tests")]
mod minority;
#[cfg(feature = "slow-tests")]
mod oracle;
#[cfg(feature = "slow-tests")]
mod order;
#[cfg(feature = "slow-tests")]
mod other_clients;
#[cfg(feature = "slow-tests")]
mod parameters;
#[cfg(feature = "slow-tests")]
mod peer_certificates;
#[cfg(feature = "slow-tests")]
mod piggybacks;
#[cfg(feature = "slow-tests")]
mod pipelines;
#[cfg(feature = "slow-tests")]
mod poison;
#[cfg(feature = "slow-tests")]
mod progress;
#[cfg(feature = "slow-tests")]
mod queues;
#[cfg(feature = "slow-tests")]
mod reads;
#[cfg(feature = "slow-tests")]
mod recovery;
#[cfg(feature = "slow-tests")]
mod saved_users;
#[cfg(feature = "slow-tests")]
mod script_errors;
#[cfg(feature = "slow-tests")]
mod secret_change;
#[cfg(feature = "slow-tests")]
mod service;
#[cfg(feature = "slow-tests")]
mod service_user;
#[cfg(feature = "slow-tests")]
mod settings;
#[cfg(feature = "slow-tests")]
mod slow_log;
#[cfg(feature = "slow-tests")]
mod stops;
#[cfg(feature = "slow-tests")]
mod typed_cache;
#[cfg(feature = "slow-tests")]
mod usage;
#[cfg(feature = "slow-tests")]
mod workers;
