# Alerts and recorded series for a Chickadee cluster. Prometheus must scrape it as job "chickadee" and
# find it by the nodes' own service discovery (prometheus.yml), which sets the labels `cluster` and
# `node`. `runbook` names the section of docs/operating/runbooks.md that has the steps.
#
# `increase` and `rate` miss what a node counts before its first scrape. So an alert that one burst
# can raise also takes the whole counter of a process that has started within its window, or of a new
# series if the start is unknown. The other alerts on counters need a lasting rate, and lose nothing.
groups:
  - name: chickadee-recorded
    rules:
      - record: cluster:chickadee_commands:rate5m
        expr: sum by (cluster, namespace) (rate(chickadee_commands_total[5m]))
      - record: instance:chickadee_hit_ratio:rate5m
        expr: >-
          sum by (cluster, namespace, instance) (rate(chickadee_reads_total{result="hit"}[5m]))
          / sum by (cluster, namespace, instance) (rate(chickadee_reads_total[5m]))
      - record: cluster:chickadee_members_alive:min
        expr: min by (cluster, namespace) (chickadee_members{state="alive"})

  - name: chickadee
    rules:
      - alert: ChickadeeDown
        expr: up{job="chickadee"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          runbook: >-
            The node, its host or its admin port has failed.
            See runbooks.md#a-node-is-down in the manual.

      - alert: ChickadeeNoTargets
        # Without targets there are no series, so no other alert can fire.
        expr: absent(up{job="chickadee"})
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus knows no Chickadee node"
          runbook: >-
            No address in `http_sd_configs` has answered since Prometheus started.
            See runbooks.md#metrics-or-logs-are-missing in the manual.

      - alert: ChickadeeMinority
        expr: chickadee_minority == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has no quorum in {{ $labels.cluster }}"
          runbook: >-
            It serves no key, because it is cut off or too many voters are down.
            See runbooks.md#the-quorum-is-lost in the manual.

      - alert: ChickadeeNotReady
        expr: chickadee_ready == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has not been ready for five minutes"
          runbook: >-
            The node may not be serving its clients.
            See runbooks.md#a-node-is-not-ready in the manual.

      - alert: ChickadeeMembershipSplit
        expr: count by (cluster, namespace) (count by (cluster, namespace, placement_id) (chickadee_placement_info)) > 1
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "Nodes of {{ $labels.cluster }} do not agree on the placement of slots"
          runbook: >-
            The nodes see different members.
            See runbooks.md#the-network-is-faulty in the manual.

      - alert: ChickadeeForeignCluster
        expr: chickadee_foreign_clusters > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has met another cluster with the same name and secret"
          runbook: >-
            The two clusters stay apart.
            See runbooks.md#another-cluster-has-the-same-name in the manual.

      - alert: ChickadeePeerSuspect
        expr: count by (cluster, namespace, peer) (chickadee_peer_state{state="suspect"} == 1) >= 2
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.peer }} is suspect at several nodes"
          runbook: >-
            The node lacks CPU time, or packets to it are lost.
            See runbooks.md#the-network-is-faulty in the manual.

      - alert: ChickadeeMemberFlapping
        expr: >-
          sum by (cluster, namespace, instance) (increase(chickadee_swim_refutations_total[15m])) > 3
          or (sum by (cluster, namespace, instance) (chickadee_swim_refutations_total) > 3
          unless on (cluster, namespace, instance) (time() - process_start_time_seconds > 15 * 60
          or (chickadee_swim_refutations_total offset 15m
          unless on (cluster, namespace, instance) process_start_time_seconds)))
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is suspected again and again"
          runbook: >-
            The node answers probes late.
            See runbooks.md#the-network-is-faulty in the manual.

      - alert: ChickadeeUnderReplicated
        expr: sum by (cluster, namespace) (chickadee_slots_under_replicated) > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} slots of {{ $labels.cluster }} lack a copy"
          runbook: >-
            A further failure can lose keys.
            See runbooks.md#a-node-is-down in the manual.

      - alert: ChickadeeKeysLost
        expr: max by (cluster, namespace) (chickadee_slots_lost) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} slots of {{ $labels.cluster }} had no copy left and began empty"
          runbook: >-
            Applications miss the keys of these slots.
            See runbooks.md#data-was-lost in the manual.

      - alert: ChickadeeRolledBack
        expr: max by (cluster, namespace) (chickadee_slots_rolled_back) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} slots of {{ $labels.cluster }} may have missed writes"
          runbook: >-
            They continue from a snapshot, or without nodes that were given up.
            See runbooks.md#data-was-lost in the manual.

      - alert: ChickadeeCommandQuarantined
        expr: max by (cluster, namespace) (chickadee_quarantined_commands) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster }} refuses a command that has crashed or hung a node"
          runbook: >-
            Other commands still run.
            See runbooks.md#commands-are-slow-or-fail in the manual.

      - alert: ChickadeeCommandsFailing
        expr: chickadee_symptom{kind="failing_commands"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Commands keep failing at {{ $labels.instance }}"
          runbook: >-
            Clients get errors through no fault of their own.
            See runbooks.md#commands-are-slow-or-fail in the manual.

      - alert: ChickadeeMessagesDropped
        expr: chickadee_symptom{kind="dropped_messages"} == 1
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has dropped pub/sub messages or key events"
          runbook: >-
            Subscribers may have missed them. That is expected if a node has just failed.
            See runbooks.md#a-peer-is-slow in the manual.

      - alert: ChickadeeReplicaSlow
        expr: chickadee_symptom{kind="slow_writes"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Writes at {{ $labels.instance }} wait for a slow replica"
          runbook: >-
            Clients wait for that replica too.
            See runbooks.md#a-peer-is-slow in the manual.

      - alert: ChickadeeCpuStarved
        expr: chickadee_symptom{kind="stalls"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} lacks CPU time"
          runbook: >-
            Its commands stall, and other nodes may suspect it.
            See runbooks.md#commands-are-slow-or-fail in the manual.

      - alert: ChickadeeReplicationBacklog
        # Each store shard has its part of the limit, so that a few busy ones lose records long before
        # all of it is used.
        expr: >-
          max by (cluster, namespace, instance, peer) (chickadee_replication_queue_bytes)
          / on (cluster, namespace, instance) group_left max by (cluster, namespace, instance) (chickadee_replication_queue_limit_bytes)
          > 0.125
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The queue of {{ $labels.instance }} for {{ $labels.peer }} is {{ $value | humanizePercentage }} full"
          runbook: >-
            The peer misses the writes that do not fit.
            See runbooks.md#a-peer-is-slow in the manual.

      - alert: ChickadeeReplicationMissing
        expr: sum by (cluster, namespace, instance) (rate(chickadee_replication_ops_total{result="missed"}[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Peers of {{ $labels.instance }} keep missing replicated records"
          runbook: >-
            Some writes lack a copy until they are repaired.
            See runbooks.md#a-peer-is-slow in the manual.

      - alert: ChickadeeAntiEntropyStalled
        expr: time() - chickadee_antientropy_last_full_pass_timestamp_seconds > 900
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has not compared its slots with its peers for {{ $value | humanizeDuration }}"
          runbook: >-
            A node should do so once a minute, but a live peer does not answer to the end.
            See runbooks.md#a-peer-is-slow in the manual.

      - alert: ChickadeeEvictingHard
        # Every full cache evicts. That matters if twice the memory would turn a tenth of the reads from
        # misses into hits. Replicas serve reads too, so only the cluster's sums are comparable.
        expr: >-
          sum by (cluster, namespace, instance) (rate(chickadee_evictions_total{reason="memory"}[5m])) > 0
          and on (cluster, namespace) sum by (cluster, namespace) (rate(chickadee_eviction_avoidable_misses_total[5m]))
          > 0.1 * sum by (cluster, namespace) (rate(chickadee_reads_total[5m]))
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} evicts keys that are read again"
          runbook: >-
            Twice the memory would raise the hit ratio by more than ten points.
            See runbooks.md#memory-is-full in the manual.

      - alert: ChickadeeWritesRefused
        expr: >-
          sum by (cluster, namespace, instance) (rate(chickadee_writes_refused_total[5m])) > 0
          or (sum by (cluster, namespace, instance) (chickadee_writes_refused_total) > 0
          unless on (cluster, namespace, instance) (time() - process_start_time_seconds > 5 * 60
          or (chickadee_writes_refused_total offset 5m
          unless on (cluster, namespace, instance) process_start_time_seconds)))
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refuses writes because its memory is full"
          runbook: >-
            Clients get OOM, but can still read and delete.
            See runbooks.md#memory-is-full in the manual.

      - alert: ChickadeeDiskFull
        expr: chickadee_disk_shortfall_bytes > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} lacks {{ $value | humanize1024 }}B for a restart"
          runbook: >-
            Its snapshot does not fit, and its next start may fail.
            See runbooks.md#a-disk-is-full-or-failing in the manual.

      - alert: ChickadeeDiskWritesFailing
        expr: >-
          chickadee_snapshot_consecutive_failures + chickadee_node_file_consecutive_failures > 0
          or chickadee_roster_file_failing == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot write its snapshot or its node file"
          runbook: >-
            A restart may fail or lose keys, and the node may cast no vote.
            See runbooks.md#a-disk-is-full-or-failing in the manual.

      - alert: ChickadeeTransactionStalled
        expr: chickadee_transaction_orphan_age_seconds > 10
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot resolve a transaction"
          runbook: >-
            Commands on the transaction's keys fail meanwhile.
            See runbooks.md#commands-are-slow-or-fail in the manual.

      - alert: ChickadeeOutcomesUnknown
        expr: sum by (cluster, namespace, instance) (rate(chickadee_outcome_unknown_total[5m])) > 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not know whether some writes were executed"
          runbook: >-
            Peers do not answer in time.
            See runbooks.md#a-peer-is-slow in the manual.

      - alert: ChickadeeSlow
        expr: >-
          histogram_quantile(0.99, sum by (cluster, namespace, instance, le)
          (rate(chickadee_command_duration_seconds_bucket{class=~"read|write"}[5m]))) > 0.01
          and on (cluster, namespace, instance) sum by (cluster, namespace, instance) (rate(chickadee_commands_total[5m])) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "One command in a hundred takes over 10 ms at {{ $labels.instance }}"
          runbook: >-
            This counts reads and writes, with the time at other nodes.
            See runbooks.md#commands-are-slow-or-fail in the manual.

      - alert: ChickadeeLinkBroken
        expr: chickadee_peers_relayed > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} reaches a peer only through another node"
          runbook: >-
            The direct path to the peer port is broken.
            See runbooks.md#the-network-is-faulty in the manual.

      - alert: ChickadeeOverloaded
        expr: chickadee_overloaded == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Commands at {{ $labels.instance }} wait for a shard thread"
          runbook: >-
            The node has more work than its threads can do.
            See runbooks.md#commands-are-slow-or-fail in the manual.

      - alert: ChickadeeHotKey
        expr: chickadee_hot_spot == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "One key or hash tag makes {{ $labels.instance }} much busier than the other nodes"
          runbook: >-
            One node runs all writes of a slot.
            See runbooks.md#commands-are-slow-or-fail in the manual.

      - alert: ChickadeeGossipRejected
        expr: >-
          sum by (cluster, namespace, instance) (rate(chickadee_gossip_packets_rejected_total{reason=~"aead|replay"}[5m])) > 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} receives gossip that it cannot open"
          runbook: >-
            The node ignores these packets.
            See runbooks.md#the-network-is-faulty in the manual.

      - alert: ChickadeeClientsRefused
        expr: >-
          sum by (cluster, namespace, instance) (rate(chickadee_client_rejections_total{reason="limit"}[5m])) > 0
          or (sum by (cluster, namespace, instance) (chickadee_client_rejections_total{reason="limit"}) > 0
          unless on (cluster, namespace, instance) (time() - process_start_time_seconds > 5 * 60
          or (chickadee_client_rejections_total{reason="limit"} offset 5m
          unless on (cluster, namespace, instance) process_start_time_seconds)))
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refuses clients: too many are connected"
          runbook: >-
            Clients that are logged in are still served.
            See runbooks.md#too-many-clients-are-connected in the manual.

      - alert: ChickadeeConnectionsNearLimit
        expr: >-
          sum by (cluster, namespace, instance) (chickadee_clients)
          / max by (cluster, namespace, instance) (chickadee_clients_limit) > 0.85
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanizePercentage }} of the clients that its limit allows"
          runbook: >-
            At the limit, the node refuses new clients.
            See runbooks.md#too-many-clients-are-connected in the manual.

      - alert: ChickadeeClockSkew
        expr: max by (cluster, namespace, instance, peer) (abs(chickadee_peer_clock_offset_seconds)) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The clocks of {{ $labels.instance }} and {{ $labels.peer }} differ by {{ $value }} s"
          runbook: >-
            The nodes keep their own time meanwhile, and nothing expires too early.
            See runbooks.md#a-clock-is-wrong in the manual.

      - alert: ChickadeeSettingsDiffer
        expr: max by (cluster, namespace, setting, peer) (chickadee_setting_differs) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.setting }} on {{ $labels.peer }} differs from that on the other nodes"
          runbook: >-
            Give all nodes the same value.
            See runbooks.md#settings-differ-between-nodes in the manual.

      - alert: ChickadeeCopiesInOneZone
        expr: max by (cluster, namespace) (chickadee_slots_in_one_zone) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} of the 16384 slots of {{ $labels.cluster }} would be lost with one zone"
          runbook: >-
            Add nodes or weight in the smaller zones.
            See runbooks.md#one-zone-has-all-copies-of-some-keys in the manual.

      - alert: ChickadeeConfigReloadFailed
        expr: chickadee_config_last_reload_successful == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} could not reload its settings"
          runbook: >-
            The node goes on with the old settings.
            See runbooks.md#a-reload-has-failed in the manual.

      - alert: ChickadeeCertificateEnds
        expr: chickadee_tls_certificate_not_after_timestamp_seconds - time() < 7 * 24 * 3600
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.use }} certificate of {{ $labels.instance }} ends within a week"
          runbook: >-
            Nothing fails until then.
            See runbooks.md#renew-a-certificate in the manual.

      - alert: ChickadeeCertificateExpired
        expr: chickadee_tls_certificate_not_after_timestamp_seconds - time() < 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The {{ $labels.use }} certificate of {{ $labels.instance }} has expired"
          runbook: >-
            New connections that depend on it may fail.
            See runbooks.md#renew-a-certificate in the manual.

      - alert: ChickadeeCertificateNotLoaded
        expr: chickadee_tls_renewal_failing > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot use its changed certificate files"
          runbook: >-
            The old certificate stays in use, but the next start may fail.
            See runbooks.md#renew-a-certificate in the manual.

      - alert: ChickadeeSecretFileChanged
        expr: chickadee_secret_file_unsafe > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The secret file of {{ $labels.instance }} has changed"
          runbook: >-
            The node serves, but may not return from a restart.
            See runbooks.md#a-node-has-the-wrong-secret in the manual.

      - alert: ChickadeeSecretChangeUnfinished
        expr: max by (cluster, namespace) (chickadee_secrets) > 1
        for: 24h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster }} has accepted two secrets for a day"
          runbook: >-
            The old secret gives access until the last step.
            See runbooks.md#change-the-secret in the manual.

      - alert: ChickadeeBackupsStopped
        expr: >-
          time() - max by (cluster, namespace) (chickadee_last_export_timestamp_seconds{kind="backup"} > 0) > 26 * 3600
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The last backup of {{ $labels.cluster }} is {{ $value | humanizeDuration }} old"
          runbook: >-
            A restore would lose all writes since then.
            See runbooks.md#backups-have-stopped in the manual.

      - alert: ChickadeeLogBlocked
        expr: >-
          increase(chickadee_log_lines_dropped_total[5m]) > 0 or chickadee_log_queue_bytes > 0
          or (chickadee_log_lines_dropped_total > 0
          unless on (cluster, namespace, instance) (time() - process_start_time_seconds > 5 * 60
          or (chickadee_log_lines_dropped_total offset 5m
          unless on (cluster, namespace, instance) process_start_time_seconds)))
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The log of {{ $labels.instance }} is delayed or loses lines"
          runbook: >-
            Clients are not affected.
            See runbooks.md#metrics-or-logs-are-missing in the manual.
