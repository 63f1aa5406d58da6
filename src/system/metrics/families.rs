//! The metrics, grouped into *families*: one struct of counter and gauge handles for each part of a
//! node.

use chickadee_base::types::MemberState;
use metrics::{Counter, Gauge};

use crate::metrics::{Kind, Readings, Row};

macro_rules! kind {
    (Counter) => {
        Kind::Counter
    };
    (Gauge) => {
        Kind::Gauge
    };
}

/// Defines a struct of handles, and its rows in the catalog of all metrics.
///
/// Each metric has one help text, followed by a field for each of its series. A series with labels
/// also has a description, which appears only in the manual.
macro_rules! family {
    ($(#[$doc:meta])* $name:ident {
        $($kind:ident $metric:literal {
            $help:literal
            $($field:ident $([$($label:ident = $value:literal),+] $description:literal)?;)+
        })+
    }) => {
        $(#[$doc])*
        #[derive(Clone, Debug)]
        pub struct $name {
            $($(#[doc = $help] $(#[doc = $description])? pub $field: $kind,)+)+
        }

        impl $name {
            /// The rows of this family.
            pub const ROWS: &'static [Row] = &[$($(Row {
                name: $metric,
                kind: kind!($kind),
                labels: &[$($((stringify!($label), $value)),+)?],
                help: $help,
            },)+)+];

            /// The description of each row in `ROWS`; empty for a row without labels.
            pub(super) const DESCRIPTIONS: &'static [&'static str] =
                &[$($(concat!($($description)?),)+)+];

            /// Returns handles that discard all values, for tests of a single part.
            pub fn unregistered() -> Self {
                Self { $($($field: $kind::noop(),)+)+ }
            }

            pub(super) fn register(readings: &mut Readings) -> Self {
                let mut rows = Self::ROWS.iter();
                let mut next = || rows.next().expect("a family has one row for each field");
                Self { $($($field: $kind::from_arc(readings.register(next())),)+)+ }
            }
        }
    };
}

family! {
    /// SWIM and gossip.
    GossipMetrics {
        Counter "chickadee_swim_probes_total" {
            "SWIM probes that this node sent, by result."
            probe_ack [result = "ack"] "Answered by the member itself.";
            probe_fallback [result = "fallback_ack"] "Answered by the fallback over QUIC.";
            probe_fail [result = "fail"] "Not answered.";
        }
        Gauge "chickadee_swim_health_score" {
            "This node's local health score as a prober (Lifeguard): 0 is healthy, 7 is worst."
            health_score;
        }
        Counter "chickadee_swim_refutations_total" {
            "Suspicions about this node that it refuted."
            refutations;
        }
        Counter "chickadee_gossip_packets_total" {
            "Gossip datagrams, by direction."
            packets_sent [direction = "sent"] "Sent by this node.";
            packets_received [direction = "received"] "Received by this node.";
        }
        Counter "chickadee_gossip_bytes_total" {
            "Bytes of gossip, by direction."
            bytes_sent [direction = "sent"] "Sent by this node.";
            bytes_received [direction = "received"] "Received by this node.";
        }
        Counter "chickadee_gossip_packets_rejected_total" {
            "Gossip datagrams that were rejected, by reason."
            rejected_sealed [reason = "aead"] "No key could decrypt them.";
            rejected_replay [reason = "replay"] "They were received before.";
            rejected_version [reason = "version"] "Their version is unknown.";
            rejected_malformed [reason = "malformed"] "Decrypted, but could not be decoded.";
            rejected_oversize [reason = "oversize"] "They were larger than any that a node sends.";
        }
        Counter "chickadee_push_pulls_total" {
            "Exchanges of the full member state, by result."
            push_pulls [result = "ok"] "Succeeded.";
            push_pulls_failed [result = "failed"] "Failed.";
        }
        Counter "chickadee_join_attempts_total" {
            "Attempts to join the cluster, by result."
            joins [result = "ok"] "Succeeded.";
            joins_failed [result = "failed"] "Failed or refused.";
        }
        Counter "chickadee_member_transitions_total" {
            "State changes of members, by new state."
            to_alive [to = "alive"] "Became alive.";
            to_suspect [to = "suspect"] "Became suspect.";
            to_dead [to = "dead"] "Were declared dead.";
            to_left [to = "left"] "Left the cluster.";
        }
        Gauge "chickadee_gossip_queue_length" {
            "Member updates that are still being piggybacked on packets."
            queue_length;
        }
        Gauge "chickadee_foreign_clusters" {
            "Other clusters with the same name and secret that this node has recently kept out."
            foreign_clusters;
        }
        Gauge "chickadee_gossip_keys" {
            "Keys in the gossip key ring: two during a rotation."
            keys;
        }
    }
}

impl GossipMetrics {
    /// Returns the counter of changes to a state.
    pub const fn transitions(&self, to: MemberState) -> &Counter {
        match to {
            MemberState::Alive => &self.to_alive,
            MemberState::Suspect => &self.to_suspect,
            MemberState::Dead => &self.to_dead,
            MemberState::Left => &self.to_left,
        }
    }
}

family! {
    /// Members and placement as this node sees them.
    ViewMetrics {
        Gauge "chickadee_members" {
            "Known members, by state."
            alive [state = "alive"] "Considered to be running.";
            suspect [state = "suspect"] "Missed a probe, and not yet declared dead.";
            dead [state = "dead"] "Declared dead.";
            left [state = "left"] "Announced that they leave.";
        }
        Gauge "chickadee_ring_nodes" {
            "Nodes on the ring."
            ring_nodes;
        }
        Gauge "chickadee_cluster_level" {
            "The cluster level; 0 before the node's first join."
            level;
        }
        Gauge "chickadee_cluster_level_supported" {
            "The newest cluster level that this node supports."
            supported_level;
        }
        Counter "chickadee_ring_changes_total" {
            "Changes of the placement."
            ring_changes;
        }
        Gauge "chickadee_slots" {
            "Slots whose replica set includes this node, by its position in the set."
            preferred [role = "preferred"] "This node is the preferred primary.";
            replica [role = "replica"] "This node has any other position.";
        }
        Gauge "chickadee_slots_primary" {
            "Slots of which this node is the primary."
            primary;
        }
        Gauge "chickadee_slots_out_of_sync" {
            "Slots of this node's replica sets that are not in sync here."
            out_of_sync;
        }
        Gauge "chickadee_slots_sharing_zone" {
            "Slots with two copies in one zone."
            sharing_zone;
        }
        Gauge "chickadee_slots_in_one_zone" {
            "Slots with all their copies in one zone, in a cluster with several zones and copies."
            in_one_zone;
        }
        Gauge "chickadee_slots_under_replicated" {
            "Slots whose primary is this node and that have fewer up-to-date copies than configured."
            under_replicated;
        }
        Gauge "chickadee_ready" {
            "1 when the node is ready."
            ready;
        }
        Gauge "chickadee_hot_spot" {
            "1 while one key or hash tag makes the node much busier than the others."
            hot_spot;
        }
        Gauge "chickadee_slots_lost" {
            "Slots of the cluster that began empty because no copy was left; 0 after ten minutes without a loss."
            slots_lost;
        }
        Gauge "chickadee_slots_rolled_back" {
            "Slots of the cluster that went back to a snapshot, or may have missed writes; 0 after ten minutes without another."
            slots_rolled_back;
        }
        Gauge "chickadee_symptom" {
            "1 while the node has a symptom that the verdict reports, by kind."
            failing_commands [kind = "failing_commands"] "Commands keep failing through no fault of their clients.";
            refused_clients [kind = "refused_clients"] "Clients keep being refused at the connection limit.";
            dropped_messages [kind = "dropped_messages"] "Pub/sub messages or key events were dropped in the last minute.";
            slow_writes [kind = "slow_writes"] "A replica is slow to confirm writes.";
            slow_commands [kind = "slow_commands"] "At least a tenth of the reads and writes are slow.";
            stalls [kind = "stalls"] "The process lacks CPU time.";
        }
        Gauge "chickadee_minority" {
            "1 while the node has no quorum."
            minority;
        }
        Gauge "chickadee_config_last_reload_successful" {
            "1 if the settings were valid when they were last read."
            reload_successful;
        }
        Gauge "chickadee_tls_renewal_failing" {
            "1 while changed certificate files cannot be used, so that the old ones stay in use."
            renewal_failing;
        }
        Gauge "chickadee_secrets" {
            "Cluster secrets that the node accepts: two during a change."
            secrets;
        }
        Gauge "chickadee_secret_file_unsafe" {
            "1 while the secret file has changed so that the node may not return from a restart."
            secret_file_unsafe;
        }
        Gauge "chickadee_last_export_timestamp_seconds" {
            "When the last export of the cluster was complete, in seconds since 1970; 0 if there was none."
            exported_at [kind = "any"] "Any export.";
            backed_up_at [kind = "backup"] "An export with `--keep`, as the timer and the chart make.";
        }
        Gauge "chickadee_config_last_reload_timestamp_seconds" {
            "When the settings were last applied, in seconds since 1970."
            reload_time;
        }
    }
}

family! {
    /// The store.
    StoreMetrics {
        Gauge "chickadee_keys" {
            "Keys in the store, without tombstones; expired keys count until they are removed."
            keys;
        }
        Gauge "chickadee_keys_with_ttl" {
            "Live keys with an expiry."
            keys_with_ttl;
        }
        Gauge "chickadee_tombstones" {
            "Tombstones."
            tombstones;
        }
        Gauge "chickadee_memory_used_bytes" {
            "Bytes charged to the memory budget."
            used_bytes;
        }
        Gauge "chickadee_memory_bytes" {
            "Memory of the store in bytes, by kind."
            memory_entries [kind = "entries"] "Keys and values, with their headers.";
            memory_tombstones [kind = "tombstones"] "Tombstones.";
            memory_holes [kind = "holes"]
                "Space in pages that is no longer used or not written yet.";
            memory_tables [kind = "tables"] "Lookup tables.";
            memory_ghost [kind = "ghost"] "Fingerprints of evicted keys.";
            memory_garbage [kind = "garbage"] "Flushed data that is not freed yet.";
        }
        Gauge "chickadee_largest_value_bytes" {
            "Size of the largest value; 0 while all values are small enough to be stored in pages."
            largest_value;
        }
        Counter "chickadee_eviction_moved_bytes_total" {
            "Bytes of entries that eviction moved to another page."
            moved_bytes;
        }
        Counter "chickadee_eviction_forced_total" {
            "Entries evicted despite recent use, because nothing else freed enough memory."
            forced;
        }
        Counter "chickadee_evicted_persistent_keys_total" {
            "Keys without an expiry that this node evicted as their primary."
            evicted_persistent;
        }
        Counter "chickadee_pages_cleaned_total" {
            "Sparsely used pages whose entries were compacted."
            cleaned;
        }
        Counter "chickadee_eviction_avoidable_misses_total" {
            "Estimated misses in the node's primary slots that twice the memory would have avoided."
            avoidable_misses;
        }
        Counter "chickadee_eviction_ghost_hits_total" {
            "Keys written again soon after they were evicted."
            ghost_hits;
        }
        Counter "chickadee_tombstones_reaped_total" {
            "Tombstones that were removed."
            reaped;
        }
        Gauge "chickadee_expiry_lag_seconds" {
            "How long the removal of expired values is overdue, in the shard that is furthest \
             behind."
            expiry_lag;
        }
        Gauge "chickadee_memory_limit_bytes" {
            "The memory budget."
            limit_bytes;
        }
        Counter "chickadee_reads_total" {
            "Reads, by result."
            hits [result = "hit"] "Found a live value.";
            misses [result = "miss"] "Found no live value.";
        }
        Counter "chickadee_writes_total" {
            "Writes to the store, by origin."
            writes_client [origin = "client"] "From clients, at the primary.";
            writes_replica [origin = "replica"] "Replicated from the primary.";
            writes_sync [origin = "sync"] "Merged from a sync.";
            writes_repair [origin = "repair"] "Merged from a repair.";
        }
        Counter "chickadee_evictions_total" {
            "Evicted entries, by reason."
            evicted_memory [reason = "memory"] "Evicted to free memory.";
            evicted_notice [reason = "notice"]
                "Dropped at a replica because the primary evicted them.";
        }
        Counter "chickadee_evicted_bytes_total" {
            "Bytes of the entries that this node evicted to free memory."
            evicted_bytes;
        }
        Counter "chickadee_expired_total" {
            "Entries that expired and were removed."
            expired;
        }
        Counter "chickadee_writes_refused_total" {
            "Writes refused because the memory budget was used up."
            refused;
        }
        Counter "chickadee_writes_superseded_total" {
            "Records from peers that were not applied because the stored version was newer."
            superseded;
        }
        Gauge "chickadee_clock_drift_seconds" {
            "How far the hybrid clock is ahead of the wall clock."
            clock_drift;
        }
    }
}

family! {
    /// Clients and their commands.
    ServerMetrics {
        Gauge "chickadee_clients" {
            "Open client connections, by kind."
            clients_plain [kind = "plain"] "Ordinary Redis clients, without TLS.";
            clients_cluster [kind = "cluster"] "Clients of the cluster port, without TLS.";
            clients_tls [kind = "tls"] "Clients of both kinds over TLS.";
        }
        Counter "chickadee_library_calls_total" {
            "Commands of the program that embeds this node, including those of its loaders."
            library_on_caller [thread = "caller"] "Reads that this node's copy answered at once.";
            library_on_node [thread = "node"] "All others.";
        }
        Gauge "chickadee_clients_limit" {
            "The limit of client connections."
            clients_limit;
        }
        Gauge "chickadee_client_buffer_bytes" {
            "Bytes of incomplete requests and unsent replies."
            buffers;
        }
        Gauge "chickadee_client_buffer_limit_bytes" {
            "The limit of `chickadee_client_buffer_bytes`."
            buffers_limit;
        }
        Gauge "chickadee_clients_blocked" {
            "Clients that wait in a blocking command."
            clients_blocked;
        }
        Counter "chickadee_client_connections_total" {
            "Client connections accepted."
            connections;
        }
        Counter "chickadee_client_rejections_total" {
            "Client connections that were refused or closed, and failed logins, by reason."
            rejected_limit [reason = "limit"] "Refused at the connection limit.";
            rejected_crowd [reason = "crowd"]
                "Closed at the limit in favour of newer connections, before they ran a command.";
            rejected_login [reason = "login_timeout"]
                "Closed because the client did not log in in time.";
            rejected_early [reason = "not_joined"]
                "Refused because the node was not part of a cluster yet.";
            rejected_auth [reason = "auth"] "Failed logins.";
            rejected_protocol [reason = "protocol"] "Closed for a protocol error.";
            rejected_idle [reason = "idle"] "Closed for being idle.";
            rejected_output [reason = "output_buffer"] "Closed for not reading replies.";
            rejected_memory [reason = "memory"]
                "Closed because all connections together exceeded `client.buffers_limit`.";
            rejected_tls [reason = "tls"] "The TLS handshake failed or timed out.";
            rejected_certificate [reason = "certificate"]
                "The TLS client had no trusted certificate.";
            rejected_handshakes [reason = "tls_busy"]
                "Closed because its TLS handshake waited too long behind others.";
        }
        Counter "chickadee_client_bytes_total" {
            "Bytes exchanged with clients, by direction."
            bytes_received [direction = "received"] "Received by this node.";
            bytes_sent [direction = "sent"] "Sent by this node.";
        }
    }
}

family! {
    /// Operations that cross nodes, primary roles, replication, syncs and repair.
    ClusterMetrics {
        Counter "chickadee_proxied_requests_total" {
            "Operations proxied to other nodes, by result."
            proxied_ok [result = "ok"] "Answered.";
            proxied_retried [result = "retried"] "Retried at another node.";
            proxied_failed [result = "failed"] "Failed, and not retried again.";
        }
        Counter "chickadee_replica_reads_total" {
            "Reads that this node served as a replica, under a lease."
            replica_reads;
        }
        Counter "chickadee_replication_ops_total" {
            "Replicated records and changes, by result."
            replicated_applied [result = "applied"] "Applied.";
            replicated_missed [result = "missed"] "Missed by a peer; their slots are dirty.";
            replicated_deposed [result = "deposed"] "Refused because another node is the primary.";
            replicated_lacking [result = "lacking"]
                "The peer lacked the base version of a change, and was sent the full value.";
            replicated_gaps [result = "gap"]
                "An earlier record was missing unexpectedly. This should always be 0.";
        }
        Counter "chickadee_messages_delivered_total" {
            "Pub/sub messages delivered to clients of this node, counted once for each subscriber."
            messages_delivered;
        }
        Counter "chickadee_messages_skipped_total" {
            "Pub/sub messages not sent to a node because it has no subscriber, counted once for each node."
            messages_skipped;
        }
        Counter "chickadee_messages_unanswered_total" {
            "Pub/sub messages dropped because a node did not answer; its subscribers may have missed them."
            channels_unanswered;
        }
        Counter "chickadee_subscriber_queries_unanswered_total" {
            "Queries about subscribers that a node did not answer; the reply lacks its subscribers."
            channel_queries_unanswered;
        }
        Gauge "chickadee_tracked_keys" {
            "Keys tracked for client-side caching by clients of this node."
            tracked_keys;
        }
        Counter "chickadee_events_missed_total" {
            "Times that all tracked keys were invalidated, because events may have been missed."
            events_missed;
        }
        Counter "chickadee_events_dropped_total" {
            "Key events that this node never received, because they left the primary's log before it read them."
            events_dropped;
        }
        Counter "chickadee_events_withheld_total" {
            "Expiries that this node did not report, because a former primary may have reported them."
            events_withheld;
        }
        Gauge "chickadee_replication_queue_limit_bytes" {
            "The limit of record bytes queued for one peer, over all its queues."
            queue_limit;
        }
        Gauge "chickadee_workspace_bytes" {
            "Memory outside the store for large values that are being built or transferred between nodes."
            workspace;
        }
        Gauge "chickadee_workspace_limit_bytes" {
            "The limit of `chickadee_workspace_bytes`; a command that does not fit waits."
            workspace_limit;
        }
        Counter "chickadee_write_acks_missed_total" {
            "Writes acknowledged with fewer copies than `cluster.acks` requires."
            shortfalls;
        }
        Counter "chickadee_outcome_unknown_total" {
            "Writes whose outcome is not known."
            outcome_unknown;
        }
        Counter "chickadee_write_inquiries_total" {
            "Unanswered writes about which this node asked the primary, by the answer."
            inquiries_executed [result = "executed"] "The write had run.";
            inquiries_not_executed [result = "not_executed"] "It had not run, and may be resent.";
            inquiries_unknown [result = "unknown"] "No primary could tell.";
        }
        Counter "chickadee_shipments_total" {
            "Batches of writes that were sent to their coordinator together with the answers."
            piggybacks_confirmed [result = "confirmed"] "The coordinator applied them.";
            piggybacks_resent [result = "resent"] "It declined or was late, so they were sent again.";
        }
        Counter "chickadee_abridged_batches_total" {
            "Batches of writes that this node received without the long values that it already had."
            abridged_restored [result = "restored"] "It had all of those values.";
            abridged_refused [result = "refused"] "It lacked one, so the batch is sent in full.";
        }
        Gauge "chickadee_receipts_bytes" {
            "Memory of the receipts that record which writes have run."
            receipt_bytes;
        }
        Counter "chickadee_handovers_total" {
            "Primary roles that moved to or from this node, by cause."
            handovers [result = "taken"] "Received by a handover.";
            handovers_given [result = "given"] "Handed over to another node.";
            handovers_death [result = "death"] "Taken over from a dead node.";
        }
        Counter "chickadee_fences_total" {
            "Times that all primary roles were dropped because others may have taken them."
            fences;
        }
        Counter "chickadee_roster_changes_total" {
            "Changes of the voters or of the holders of slots that this node has adopted."
            roster_changes;
        }
        Gauge "chickadee_snapshot_last_success_timestamp_seconds" {
            "When the snapshot file was last written, in seconds since 1970."
            snapshot_written;
        }
        Gauge "chickadee_snapshot_size_bytes" {
            "Size of the snapshot file last written."
            snapshot_bytes;
        }
        Counter "chickadee_snapshot_failures_total" {
            "Snapshots that could not be written."
            snapshots_failed;
        }
        Gauge "chickadee_snapshot_consecutive_failures" {
            "Snapshots that failed since the last one that was written."
            snapshots_failing;
        }
        Gauge "chickadee_node_file_consecutive_failures" {
            "Writes of the node file that failed or stalled since the last success."
            node_file_failing;
        }
        Gauge "chickadee_roster_file_failing" {
            "1 while the node cannot store the roster, and so casts no vote."
            roster_file_failing;
        }
        Gauge "chickadee_disk_shortfall_bytes" {
            "Additional free disk space needed to write the snapshot and the node file for a \
             restart."
            disk_shortfall;
        }
        Gauge "chickadee_snapshot_files_unused" {
            "Snapshot files in the data folder that were set aside."
            snapshots_unused;
        }
        Counter "chickadee_snapshots_superseded_total" {
            "Snapshot files set aside because the cluster has a newer state."
            snapshots_superseded;
        }
        Counter "chickadee_failovers_total" {
            "Primary roles that this node took from an unreachable member."
            failovers;
        }
        Counter "chickadee_slots_promoted_total" {
            "Slots whose copy at this node was declared in sync because no other copy was in sync."
            promoted;
        }
        Gauge "chickadee_sync_progress_ratio" {
            "Fraction of the slots to be synced that are in sync."
            sync_progress;
        }
        Gauge "chickadee_sync_active" {
            "Syncs in progress, by direction."
            sync_sending [direction = "sent"] "This node is the source.";
            sync_receiving [direction = "received"] "This node is the target.";
        }
        Counter "chickadee_sync_runs_total" {
            "Finished syncs, by direction and result."
            sync_sent [direction = "sent", result = "ok"] "Sent completely.";
            sync_sent_failed [direction = "sent", result = "failed"] "Interrupted while sending.";
            sync_received [direction = "received", result = "ok"] "Received completely.";
            sync_received_failed [direction = "received", result = "failed"]
                "Interrupted while receiving.";
        }
        Counter "chickadee_sync_bytes_total" {
            "Bytes of syncs before compression, by direction."
            sync_bytes_sent [direction = "sent"] "Sent by this node.";
            sync_bytes_received [direction = "received"] "Received by this node.";
        }
        Counter "chickadee_compression_saved_bytes_total" {
            "Bytes by which compression shortened the syncs, repairs and replicated writes that this node sent."
            compression_saved;
        }
        Counter "chickadee_sync_keys_total" {
            "Records of syncs, by direction."
            sync_keys_sent [direction = "sent"] "Sent by this node.";
            sync_keys_received [direction = "received"] "Received by this node.";
        }
        Counter "chickadee_antientropy_rounds_total" {
            "Repair rounds, in which this node compares the slots whose primary it is with every live peer, by result."
            rounds [result = "ok"] "Completed with every peer.";
            rounds_failed [result = "failed"] "Not completed with some peer.";
        }
        Gauge "chickadee_antientropy_last_full_pass_timestamp_seconds" {
            "When the last repair round succeeded, in seconds since 1970; 0 before the first."
            full_pass;
        }
        Gauge "chickadee_antientropy_divergent_slots" {
            "Slots that differed at a replica in the last repair round, other than by expiry."
            divergent;
        }
        Gauge "chickadee_files_waiting" {
            "File operations that are queued or running; a slow disk raises it."
            files_waiting;
        }
        Gauge "chickadee_system_clock_lead_seconds" {
            "How far the system clock is ahead of the node's own clock, which ignores jumps of the \
             system clock."
            clock_lead;
        }
        Gauge "chickadee_tokio_poll_delay_seconds" {
            "The longest delay of the node's timer in the last 30 seconds."
            tick_delay;
        }
        Gauge "chickadee_quarantined_commands" {
            "Commands that are refused because they have crashed or hung a node."
            quarantined;
        }
        Gauge "chickadee_shard_delay_seconds" {
            "The time for which new work waits for the slowest shard thread."
            shard_delay;
        }
        Gauge "chickadee_overloaded" {
            "1 if new work waited 10 ms or more for a shard thread in most of the last 8 seconds."
            overloaded;
        }
        Counter "chickadee_antientropy_keys_repaired_total" {
            "Records that repair transferred, by direction."
            repaired_pulled [direction = "pulled"] "Fetched from a replica.";
            repaired_pushed [direction = "pushed"] "Sent to a replica.";
        }
    }
}

family! {
    /// The loaders and typed caches of a program that embeds the node.
    LibraryMetrics {
        Counter "chickadee_library_typed_reads_total" {
            "Reads of the typed caches of an embedding program, by result."
            typed_hits [result = "hit"] "Found a value.";
            typed_misses [result = "miss"] "Found no value, or one that could not be decoded.";
            typed_unavailable [result = "unavailable"] "Bypassed the unavailable cluster.";
        }
        Counter "chickadee_library_undecodable_values_total" {
            "Misses of typed caches that found a value of another type."
            undecodable;
        }
        Counter "chickadee_library_loads_total" {
            "Loaders of `get_or_load` that ran at this node, including refreshes, by result."
            loads_ok [result = "ok"] "Returned a value.";
            loads_failed [result = "failed"] "Returned an error, panicked or timed out.";
            loads_cancelled [result = "cancelled"] "Was dropped before its end.";
        }
        Counter "chickadee_library_load_waits_total" {
            "Waits of `get_or_load` for the loader of another caller."
            load_waits;
        }
        Counter "chickadee_library_refreshes_total" {
            "Loads that began in the background because a value was older than `refresh_after`."
            refreshes;
        }
    }
}

family! {
    /// Transactions and key locks.
    TransactionMetrics {
        Counter "chickadee_transactions_total" {
            "Transactions under key locks that this node coordinated, by outcome."
            committed [result = "committed"] "Committed.";
            failed [result = "failed"] "Not committed.";
            unknown [result = "unknown"] "The outcome is unknown.";
        }
        Counter "chickadee_transactions_grouped_total" {
            "Transactions and pipelined commands that committed as part of a group."
            grouped;
        }
        Counter "chickadee_transactions_forwarded_total" {
            "Contending transactions that this node sent to another node's group, by outcome."
            forwarded [result = "committed"] "Committed there.";
            returned [result = "returned"] "Left to this node.";
        }
        Counter "chickadee_transaction_retries_total" {
            "Attempts that lost a lock or a primary, and were repeated."
            retries;
        }
        Counter "chickadee_transaction_reruns_total" {
            "Times that a transaction ran again because it needed more keys or blocks of a \
             collection."
            reruns;
        }
        Counter "chickadee_pipeline_cuts_total" {
            "Times that a pipeline or a command on many keys had to start again at a command."
            cuts;
        }
        Counter "chickadee_transaction_recoveries_total" {
            "Transactions without a coordinator that this node has resolved, by outcome."
            recovered_commits [result = "committed"] "Resolved as committed.";
            recovered_aborts [result = "aborted"] "Resolved as aborted.";
        }
        Gauge "chickadee_transaction_intents" {
            "Prepared writes of transactions that this node has yet to apply as a primary."
            intents;
        }
        Gauge "chickadee_transaction_orphan_age_seconds" {
            "Age of the oldest intent or commit record without a coordinator; 0 if there is none."
            orphan_age;
        }
        Gauge "chickadee_locked_keys" {
            "Keys that are locked at this node."
            locked_keys;
        }
        Counter "chickadee_lock_leases_expired_total" {
            "Times that locks were released because their coordinator stopped renewing them."
            leases_expired;
        }
        Gauge "chickadee_lock_waiters" {
            "Commands and transactions that wait for a lock at this node."
            waiting;
        }
        Counter "chickadee_lock_waits_total" {
            "Waits for a lock at this node that have ended, by outcome."
            waits [result = "served"] "The wait ended before its timeout.";
            wait_timeouts [result = "timeout"] "The wait timed out.";
        }
    }
}

family! {
    /// QUIC.
    TransportMetrics {
        Gauge "chickadee_quic_connections" {
            "Open QUIC connections, both directions."
            connections;
        }
        Counter "chickadee_quic_handshakes_total" {
            "QUIC handshakes, by result."
            handshakes_ok [result = "ok"] "Succeeded.";
            handshakes_refused [result = "refused"]
                "Refused for lack of trust, or for an incompatible protocol.";
            handshakes_timeout [result = "timeout"] "Timed out.";
        }
        Counter "chickadee_quic_lost_packets_total" {
            "QUIC packets lost."
            lost_packets;
        }
        Counter "chickadee_quic_congestion_events_total" {
            "Times that QUIC slowed down because packets were lost or had a congestion mark (ECN)."
            congestion_events;
        }
        Counter "chickadee_quic_bytes_total" {
            "Bytes of QUIC traffic, by direction."
            bytes_sent [direction = "sent"] "Sent by this node.";
            bytes_received [direction = "received"] "Received by this node.";
        }
        Gauge "chickadee_peers_relayed" {
            "Peers that this node reaches only through another member."
            relayed;
        }
        Counter "chickadee_lane_busy_total" {
            "Calls that had to wait because a lane was full."
            busy;
        }
        Counter "chickadee_lane_stale_total" {
            "Messages dropped for being late: requests by ten seconds or more, bulk messages by thirty."
            stale;
        }
        Counter "chickadee_lane_timeouts_total" {
            "Calls that timed out."
            timeouts;
        }
        Gauge "chickadee_lane_in_flight" {
            "Calls waiting for an answer."
            in_flight;
        }
        Gauge "chickadee_lane_queued_bytes" {
            "Bytes queued in lanes."
            queued_bytes;
        }
        Gauge "chickadee_udp_offload_paused" {
            "1 while datagrams are sent one by one, because the network device has refused a batch."
            offload_paused;
        }
        Gauge "chickadee_udp_receive_buffer_bytes" {
            "Size of the peer socket's receive buffer."
            receive_buffer;
        }
    }
}
