//! The released modules that the documentation hides.

#![expect(missing_docs, reason = "the internal crates document these modules")]

pub mod clock {
    pub use chickadee_system::runtime::clock::{
        Clock, SharedClock, SimulatedClock, SteadyClock, SystemClock, sleep_until, within,
    };
}

pub mod cluster {
    #[expect(deprecated, reason = "released names stay")]
    pub use chickadee_cluster::SlotReport;
    pub use chickadee_cluster::{
        Agreement, BundlePosition, BundleReply, Bundles, ClusterHandle, ClusterOptions,
        ClusterParts, ClusterState, CommandCall, ConnectionState as CommandOrder, CopyFacts,
        FenceReason, GoneCounts, Liveness, Loaded, LocatedReplica, LockWait, MemberPort,
        MemberProblem, MoveCounts, OperationContext, OperationReply, OutdatedSnapshot, PeerService,
        PendingWrite, Placed, Port, Progress, Queued, RemoteClients, ReplyDetails, ReplySink,
        SaveMode, SentBundle, Shared, SlotCounts, SlotFacts, SnapshotFate, StalledIntent, Standing,
        StartResult, Transaction, View, WatchedKey,
    };
    pub mod fault_injection {
        pub use chickadee_cluster::fault_injection::Rule;
        #[cfg(feature = "simulation")]
        pub use chickadee_cluster::fault_injection::break_rule;
    }
}

pub mod command {
    pub use chickadee_command::{
        Call, ChannelCommand, CommandError, CommandSpec, EntryStats, EntryView, Flags, Kept,
        Keyspace, KeyspaceCommand, MemoryKeyspace, Merge, OwnedEntries, OwnedEntry, Row, Runs,
        Seen, Value, WatchedState, execute,
    };
    pub mod error {
        pub use chickadee_command::error::CommandError;
    }
    pub mod glob {
        pub use chickadee_command::glob::matches;
    }
    pub mod key {
        pub mod scan {
            pub use chickadee_command::key::scan::{KeyspaceCommand, Scan, keys_reply};
        }
    }
    pub mod keyspace {
        pub use chickadee_command::keyspace::{
            EntryPart, EntryStats, EntryView, Kept, Keyspace, StringView, Value,
        };
    }
    pub mod pubsub {
        pub use chickadee_command::pubsub::ChannelCommand;
    }
    pub mod table {
        pub use chickadee_command::table::{Id, ROWS};
        pub mod parse {
            pub use chickadee_command::table::parse::first_key;
        }
        pub mod spec {
            pub use chickadee_command::table::spec::{
                CommandSpec, Flags, Group, Keys, Merge, Row, Runs,
            };
        }
    }
    pub mod transaction {
        pub use chickadee_command::transaction::{Seen, WatchedState};
    }
    pub use crate::command::pubsub as channel;
    pub use crate::command::table::spec as row;
}

pub mod hlc {
    pub use chickadee_base::hlc::Hlc;
}

pub mod metrics {
    pub use chickadee_system::metrics::{
        ClusterMetrics, GossipMetrics, Kind, Metrics, Row, ServerMetrics, StoreMetrics,
        TransactionMetrics, TransportMetrics, ViewMetrics,
    };
    pub mod rendered {
        pub use chickadee_system::metrics::rendered::{
            BUILD_INFO, CERTIFICATE_END, CLOCK_OFFSET, DIRTY_SLOTS, FENCED, LAST_SEEN, NODE_INFO,
            PEER_INFO, PEER_RTT, PEER_STATE, PEER_UP, PLACEMENT_INFO, PREFIX_BYTES,
            PREFIX_EVICTIONS, PREFIX_KEYS, PREFIX_KEYS_WITHOUT_EXPIRY, PREFIX_READS, QUEUE_BYTES,
            REPLICATION_WAIT, ROWS,
        };
    }
}

pub mod net {
    pub use chickadee_system::runtime::net::{
        DetachedTcp, Net, QuicSocket, TcpListener, TcpStream, UdpSocket, outgoing_address,
    };
    #[cfg(feature = "simulation")]
    pub mod simulated {
        pub use chickadee_system::runtime::net::simulated::{Fate, Hook, set_hook};
    }
}

pub mod node {
    pub use chickadee_node::{Cache, Error, LoadError, Node, Outcome, Seams, Stats, Stuck};
}

pub mod persist {
    pub use chickadee_node::persist::{
        DirectoryStorage, MemoryStorage, NewFile, NodeFile, NodeFileError, Seed, SnapshotError,
        SnapshotHead, SnapshotReader, SnapshotWriter, Storage, StorageError,
    };
    pub mod node_file {
        pub use chickadee_node::persist::node_file::{NAME, NodeFile, NodeFileError, Seed};
    }
    pub mod snapshot_file {
        pub use chickadee_node::persist::snapshot_file::{
            SnapshotError, SnapshotHead, SnapshotReader, SnapshotWriter,
        };
    }
    pub mod storage {
        pub use chickadee_node::persist::storage::{
            DirectoryStorage, MemoryStorage, NewFile, Storage, StorageError,
        };
    }
}

pub mod rdb {
    pub use chickadee_command::rdb::{
        Error, Fault, FileReader, Item, KeyHead, ModuleName, Payload, Record, STRING_MAX, Step,
        StreamId, ValueKind, crc64, libraries_payload, read_file, seal_payload,
    };
    pub mod format {
        pub use chickadee_command::rdb::format::STRING_MAX;
    }
}

pub mod resp {
    pub use chickadee_base::resp::{
        DecodeError, Encoder, ParseOutcome, Proto, ProtocolError, Reply, Request, RequestLimits,
        RequestParser,
    };
    pub mod decode {
        pub use chickadee_base::resp::decode::{
            ParseOutcome, ProtocolError, Request, RequestLimits, RequestParser,
        };
    }
    pub mod encode {
        pub use chickadee_base::resp::encode::{Encoder, Proto};
    }
    pub mod reply {
        pub use chickadee_base::resp::reply::{DecodeError, Reply};
    }
}

pub mod ring {
    pub use chickadee_base::ring::{Placement, PlacementId, RingMember, slot_of};
    pub mod hash {
        pub use chickadee_base::ring::hash::slot_of;
    }
    pub mod placement {
        pub use chickadee_base::ring::placement::{Placement, PlacementId, RingMember};
    }
}

pub mod rng {
    pub use chickadee_base::rng::Randomness;
}

pub mod server {
    pub use chickadee_node::server::{
        AcceptedConnection, Admission, Availability, Backend, ClientBucket as ClientGroup,
        ClientSocket, CommandCall, DatabaseFacts, ListenerKind, Masters, Passwords, PasswordsError,
        Port, Queued, SentinelNode, SentinelView, Server, ServerFacts, SlotRange, StartResult,
        Topology, TopologyNode, Transaction, Users, UsersError, WatchedKey,
    };
    pub mod backend {
        pub use chickadee_node::server::backend::{
            Backend, CommandCall, DatabaseFacts, OperationContext, OperationReply, Port, Queued,
            RemoteClients, ReplyDetails, SaveMode, ServerFacts, SlotRange, SnapshotFacts,
            StartResult, Topology, TopologyNode, Transaction, WatchedKey,
        };
    }
    pub mod clients {
        pub use chickadee_node::server::clients::Clients;
    }
    pub mod stats {
        pub use chickadee_node::server::stats::{
            CommandClass, CommandCounts, CommandStats, DurationCounts, Route,
        };
    }
}

pub mod store {
    pub use chickadee_store::{
        Access, Content, DbTotals, Edit, EditOutcome, Edited, EntryRef, EvictionCounts,
        EvictionSink, Gone, KeyPlace, MemoryKinds, MergeOutcome, Merged, Moment, Pins, Policy,
        Reads, Remains, RemovedEntry, Shard, ShardGuard, SlotCopy, SlotHeader, Store, StoreOptions,
        Totals,
    };
}

pub mod tls {
    pub use chickadee_system::tls::{
        ClientTls, ClientTlsFiles, ConfigError, IdentityError, PemError, SecretError,
    };
    pub mod clients {
        pub use chickadee_system::tls::clients::{ClientTls, ClientTlsFiles};
    }
    pub mod configs {
        pub use chickadee_system::tls::configs::ConfigError;
    }
    pub mod identity {
        pub use chickadee_system::tls::identity::IdentityError;
    }
    pub mod pem {
        pub use chickadee_system::tls::pem::PemError;
    }
    pub mod secret {
        pub use chickadee_system::tls::secret::SecretError;
    }
}
