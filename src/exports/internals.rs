//! Items of the internal crates that the integration tests and fuzz targets use.
//!
//! They are not part of the library's interface, and change with any release.

pub mod limits {
    pub use chickadee_base::limits::{CLIENT_HANDSHAKES_MAX, LANE_PAYLOAD_MAX};
    pub use chickadee_cluster::limits::REPLICATION_QUEUE_MAX;
    pub use chickadee_node::limits::AUTH_FAILURES_ALLOWED;
    pub use chickadee_peer::limits::GOSSIP_DATAGRAM_MAX;
}

pub mod membership {
    pub mod service {
        pub use chickadee_peer::membership::service::{MemberInfo, MemberTable};
    }
    pub mod swim {
        pub use chickadee_peer::membership::swim::{
            Event, GossipKey, KeyRing, KeyRingError, Member, Membership, MembershipOptions, Pong,
            Transmit,
        };
    }
}

pub mod peer {
    pub use chickadee_peer::{
        BulkMessage, BulkStream, Call, CallClass, CallError, Caller, Peers, Serve, ServerAnswer,
    };
    pub mod memory {
        pub use chickadee_peer::memory::MemoryNetwork;
    }
    pub mod quic {
        pub use chickadee_peer::quic::TransportError;
    }
    pub mod piggyback {
        pub use chickadee_peer::piggyback::{LaneSession, Piggyback};
    }
    pub mod wire {
        pub mod clients {
            pub use chickadee_peer::wire::clients::{ClientAnswer, ClientRequest};
        }
        pub mod comparison {
            pub use chickadee_peer::wire::comparison::{
                CompareAnswer, CompareRequest, EntrySummary, RangeDigest, SlotListing, SlotRanges,
            };
        }
        pub mod compressed {
            pub use chickadee_peer::wire::compressed::{DecompressError, compress, decompress};
        }
        pub mod forwarding {
            pub use chickadee_peer::wire::forwarding::{
                ForwardAnswer, ForwardRequest, ProposedCommit,
            };
        }
        pub mod frame {
            pub use chickadee_peer::wire::frame::{FrameError, FrameHeader, FrameKind, HEADER_LEN};
        }
        pub mod hello {
            pub use chickadee_peer::wire::hello::{
                Hello, HelloAck, HelloRefusal, LENGTH_LEN, Protocols, Purpose, decode,
                decode_length, encode,
            };
        }
        pub mod keys {
            pub use chickadee_peer::wire::keys::{KeyBytes, KeyRingRecord};
        }
        pub mod member {
            pub use chickadee_peer::wire::member::{
                Affiliation, Attachment, Join, JoinRefusal, LevelSupport, Levels, MemberAnswer,
                MemberRequest, MembershipState,
            };
        }
        pub mod message {
            pub use chickadee_peer::wire::message::{
                ApplyOutcome, BundleReceipts, CopyDescription, CopyOfKey, EventCursor,
                EventHandover, KeyNameFilter, KeysPage, KeysRequest, Listing, PrimaryHint,
                ReportExtras, Request, Response, RoundNotice, SlotEvents, SlotHandover,
                SlotOperation, SlotReport, SnapshotProgress, Terms, Ticket, WaitRequest,
            };
        }
        pub mod operation {
            pub use chickadee_peer::wire::operation::{
                OperationContext, OperationReply, ReplyDetails,
            };
        }
        pub mod raw {
            pub use chickadee_peer::wire::raw::{Args, Raw};
        }
        pub mod reads {
            pub use chickadee_peer::wire::reads::{
                LeaseRequest, ReadLease, ReadSample, ReportedRead,
            };
        }
        pub mod registry {
            pub use chickadee_peer::wire::registry::{
                EntryVersion, MasterAssignment, RegistryAnswer, RegistryEntry, Subject,
            };
        }
        pub mod replication {
            pub use chickadee_peer::wire::replication::{
                Item, ReplicationOp, WriteBatch, join, put_item, put_number, write_batches,
            };
        }
        pub mod snapshot {
            pub use chickadee_peer::wire::snapshot::DecodeError;
        }
        pub mod split {
            pub use chickadee_peer::wire::split::{
                CarriedFlush, CarriedKey, CarriedWrite, CarryOutcome, ExclusionNotice, NoticeKind,
                Severity,
            };
        }
        pub mod summary {
            pub use chickadee_peer::wire::summary::{
                SummaryEntry, SummaryFilter, SummaryUpdate, SummaryVersion,
            };
        }
        pub mod transaction {
            pub use chickadee_peer::wire::transaction::{
                FetchRequest, Inquiry, KeyRequest, LockMode, LockRequest, LockedValue, Round,
                SlotRequest, SlotResponse, StoredValue, TransactionId, ValueHead,
            };
        }
        pub mod usage {
            pub use chickadee_peer::wire::usage::{
                HotKeyReport, KeyLoad, MissCurve, PrefixCounts, PrefixReport, PrefixRow,
                PrefixTable, UsageQuery, UsageReport, ValueSize,
            };
        }
    }
}

pub mod pubsub {
    pub use chickadee_pubsub::{
        Channels, InvalidationTarget, KeyEvent, KeyEvents, Mail, Mailbox, PubSubResult,
    };
}

pub mod runtime {
    pub use crate::{clock, net, rng};
    pub mod tasks {
        pub use chickadee_system::runtime::tasks::{BoxFuture, Executor, Stop, TaskGroup};
    }
}

pub mod script {
    pub use chickadee_script::{Call, Commands, Stop, run};
    pub mod lua {
        pub use chickadee_script::lua::Stop;
    }
}
