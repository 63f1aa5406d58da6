# Alerts and recorded series for a Chickadee cluster. Prometheus must scrape it as job "chickadee" and
# find it by the nodes' own service discovery (prometheus.yml), which sets the labels `cluster` and
# `node`. `runbook` says what to look at first.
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
            Is the host up? Run `systemctl status chickadee` and `journalctl -u chickadee -n 100`
            there. On the other nodes `chickadee members` shows it as dead.

      - alert: ChickadeeNoTargets
        # Without targets there are no series, so no other alert can fire.
        expr: absent(up{job="chickadee"})
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus knows no Chickadee node"
          runbook: >-
            No address in `http_sd_configs` has answered since Prometheus started. Try
            `curl http://HOST:9400/v1/sd` from its host. `admin.listen` must reach beyond loopback,
            and `admin.hosts` must allow the host name in the URL.

      - alert: ChickadeeMinority
        expr: chickadee_minority == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} sees no majority of {{ $labels.cluster }}"
          runbook: >-
            The node is cut off, or most nodes are down. `chickadee status` there names the silent
            ones. Repair the network, start them, or give them up with `chickadee forget NODE`.

      - alert: ChickadeeNotReady
        expr: chickadee_ready == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has not been ready for five minutes"
          runbook: >-
            `chickadee status` says why: no cluster found (check seeds and secret), still being
            synced (chickadee_sync_progress_ratio), or fenced.

      - alert: ChickadeeMembershipSplit
        expr: count by (cluster, namespace) (count by (cluster, namespace, placement_id) (chickadee_placement_info)) > 1
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "Nodes of {{ $labels.cluster }} do not agree on the placement of slots"
          runbook: >-
            Compare `chickadee members` at several nodes. Check the UDP and QUIC paths between the
            hosts. Look for nodes with another secret (chickadee_gossip_packets_rejected_total).

      - alert: ChickadeeForeignCluster
        expr: chickadee_foreign_clusters > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has met another cluster with the same name and secret"
          runbook: >-
            The node's log has the address. If it was reused, correct cluster.join. If the two are
            meant to be one cluster, `chickadee status` shows the command that merges them.

      - alert: ChickadeePeerSuspect
        expr: count by (cluster, namespace, peer) (chickadee_peer_state{state="suspect"} == 1) >= 2
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.peer }} is suspect at several nodes"
          runbook: >-
            The node lacks CPU time, or packets to it are lost. Check load and steal time of its
            host, chickadee_swim_health_score and chickadee_udp_receive_buffer_bytes.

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
            The node answers late. Check the CPU of its host, other processes there, and the link.
            With `gossip.profile = "wan"` the cluster waits longer.

      - alert: ChickadeeUnderReplicated
        expr: sum by (cluster, namespace) (chickadee_slots_under_replicated) > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} slots of {{ $labels.cluster }} lack a copy"
          runbook: >-
            A node is missing, or there are fewer nodes than replicas. Bring the node back or add
            one, and watch chickadee_sync_progress_ratio.

      - alert: ChickadeeKeysLost
        expr: max by (cluster, namespace) (chickadee_slots_lost) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} slots of {{ $labels.cluster }} had no copy left and began empty"
          runbook: >-
            `chickadee status` says when. The applications must write these keys again. Find out why
            all nodes with a copy failed together; zones or more replicas make that less likely.

      - alert: ChickadeeRolledBack
        expr: max by (cluster, namespace) (chickadee_slots_rolled_back) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} slots of {{ $labels.cluster }} went back to a snapshot"
          runbook: >-
            All nodes with a copy had crashed, and any later writes are lost. Delete the keys whose
            old values would do harm.

      - alert: ChickadeeCommandQuarantined
        expr: max by (cluster, namespace) (chickadee_quarantined_commands) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster }} refuses a command that has crashed or hung a node"
          runbook: >-
            Stop the client that gets this error, and read the log of the node that failed.

      - alert: ChickadeeWritesDropped
        # A split can hide the node from Prometheus for longer than the window, so the counter is
        # also compared with its last value before that.
        expr: >-
          increase(chickadee_provisional_writes_dropped_total[15m]) > 0
          or (chickadee_provisional_writes_dropped_total > 0
          and on (cluster, namespace, instance) time() - process_start_time_seconds <= 15 * 60)
          or (chickadee_provisional_writes_dropped_total > 0
          unless chickadee_provisional_writes_dropped_total
          == last_over_time(chickadee_provisional_writes_dropped_total[1d] offset 15m))
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} dropped acknowledged writes after a network split"
          runbook: >-
            The node served without a majority, whose data has won. With `cluster.minority =
            "refuse"`, such writes fail instead.

      - alert: ChickadeeCommandsFailing
        expr: chickadee_symptom{kind="failing_commands"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Commands keep failing at {{ $labels.instance }}"
          runbook: >-
            `chickadee status` names the cause if it is known. The error replies give the reason,
            and chickadee_command_errors_total counts them.

      - alert: ChickadeeMessagesDropped
        expr: chickadee_symptom{kind="dropped_messages"} == 1
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has dropped pub/sub messages or key events"
          runbook: >-
            Subscribers may have missed them. Unless a node has just failed, check the load and
            the links with `chickadee peers`.

      - alert: ChickadeeReplicaSlow
        expr: chickadee_symptom{kind="slow_writes"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Writes at {{ $labels.instance }} wait for a slow replica"
          runbook: >-
            `chickadee status` names the node or the link, and chickadee_replication_wait_seconds
            has the wait for each peer. Check bandwidth, packet loss and load there.

      - alert: ChickadeeCpuStarved
        expr: chickadee_symptom{kind="stalls"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} lacks CPU time"
          runbook: >-
            Check the CPU limit of its container or unit, and steal time, swapping and other
            processes on its host.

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
            The peer or the link is slow. `chickadee peers` shows round trips and queues. Nothing is
            lost for good: repair sends later what does not fit.

      - alert: ChickadeeReplicationMissing
        expr: sum by (cluster, namespace, instance) (rate(chickadee_replication_ops_total{result="missed"}[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Peers of {{ $labels.instance }} keep missing replicated records"
          runbook: >-
            Repair mends these slots (chickadee_antientropy_keys_repaired_total). If it goes on, a
            peer is slow or overloaded: see `chickadee peers`.

      - alert: ChickadeeAntiEntropyStalled
        expr: time() - chickadee_antientropy_last_full_pass_timestamp_seconds > 900
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has not compared its slots with its peers for {{ $value | humanizeDuration }}"
          runbook: >-
            A node does so once a minute. A living peer does not answer to the end: see `chickadee
            peers`, and `repair was cut off` in the log with `log.level =
            "info,chickadee::cluster=debug"`.

      - alert: ChickadeeEvictingHard
        expr: >-
          (sum by (cluster, namespace, instance) (rate(chickadee_evictions_total{reason="memory"}[5m]))
          > 0.5 * sum by (cluster, namespace, instance) (rate(chickadee_writes_total{origin="client"}[5m])))
          and on (cluster, namespace, instance) chickadee_memory_used_bytes / chickadee_memory_limit_bytes > 0.9
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} evicts more than one entry for every two writes"
          runbook: >-
            The cache is too small for the keys in use. Raise memory.limit, add a node, or give keys
            an expiry. If the hit ratio is still good, you need not act.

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
            The budget is used up by keys that memory.policy or memory.protect exempt from eviction,
            or a value is too large to make room for. See chickadee_memory_bytes by kind.

      - alert: ChickadeeDiskFull
        expr: chickadee_disk_shortfall_bytes > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} lacks {{ $value | humanize1024 }}B for a restart"
          runbook: >-
            Do not restart the node: its snapshot does not fit, and its next start may fail. Free
            space in node.data_dir. A read-only file system, or one without inodes, counts as full.

      - alert: ChickadeeDiskWritesFailing
        expr: chickadee_snapshot_consecutive_failures + chickadee_node_file_consecutive_failures > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot write its snapshot or its node file"
          runbook: >-
            Do not restart the node. Its log has the error. Free space in node.data_dir or repair
            it; the alert ends with the next write that succeeds.

      - alert: ChickadeeTransactionStalled
        expr: chickadee_transaction_orphan_age_seconds > 10
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot resolve a transaction"
          runbook: >-
            Commands on the transaction's keys fail until the node that knows its outcome answers.
            `chickadee doctor` on the instance names that node.

      - alert: ChickadeeOutcomesUnknown
        expr: sum by (cluster, namespace, instance) (rate(chickadee_outcome_unknown_total[5m])) > 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not know whether some writes were executed"
          runbook: >-
            Peers do not answer in time. See ChickadeePeerSuspect, chickadee_lane_timeouts_total,
            and the load of the hosts.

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
            Check the CPU of the host. If only proxied commands are slow (route="proxied"), check
            the peers. Very large values are slow too.

      - alert: ChickadeeLinkBroken
        expr: chickadee_peers_relayed > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} reaches a peer only through another node"
          runbook: >-
            `chickadee status` names both ends of the link. Check routes and firewalls for the peer
            port (UDP), in both directions.

      - alert: ChickadeeOverloaded
        expr: chickadee_overloaded == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Commands at {{ $labels.instance }} wait for a shard thread"
          runbook: >-
            `SLOWLOG GET` there names long commands, and `chickadee hotkeys` busy keys. Otherwise add
            nodes or processor cores.

      - alert: ChickadeeHotKey
        expr: chickadee_hot_spot == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "One key or hash tag makes {{ $labels.instance }} much busier than the other nodes"
          runbook: >-
            `chickadee hotkeys` on any node's host names it. More nodes do not help, because one node
            serves a slot. Cache the key in the application, or split the key or the hash tag.

      - alert: ChickadeeGossipRejected
        expr: >-
          sum by (cluster, namespace, instance) (rate(chickadee_gossip_packets_rejected_total{reason=~"aead|replay"}[5m])) > 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} receives gossip that it cannot open"
          runbook: >-
            A node has another secret, or something else sends packets to the gossip port.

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
            Pool connections in the application, or raise client.max_clients and run `systemctl
            reload chickadee`.

      - alert: ChickadeeConnectionsNearLimit
        expr: >-
          sum by (cluster, namespace, instance) (chickadee_clients)
          / max by (cluster, namespace, instance) (chickadee_clients_limit) > 0.85
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanizePercentage }} of the clients that its limit allows"
          runbook: >-
            Pool connections in the application, or set client.idle_timeout. Or raise
            client.max_clients and run `systemctl reload chickadee`; LimitNOFILE must be above it.

      - alert: ChickadeeClockSkew
        expr: max by (cluster, namespace, instance, peer) (abs(chickadee_peer_clock_offset_seconds)) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The clocks of {{ $labels.instance }} and {{ $labels.peer }} differ by {{ $value }} s"
          runbook: >-
            Run `timedatectl` and `chronyc tracking` on both hosts. The nodes keep their own time
            meanwhile, and nothing expires too early.

      - alert: ChickadeeConfigReloadFailed
        expr: chickadee_config_last_reload_successful == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} could not reload its settings"
          runbook: >-
            Run `chickadee config check` on that host, and read the node's log. The node goes on
            with the old settings.

      - alert: ChickadeeCertificateEnds
        expr: chickadee_tls_certificate_not_after_timestamp_seconds - time() < 7 * 24 * 3600
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The certificate for each {{ $labels.use }} of {{ $labels.instance }} ends within a week"
          runbook: >-
            `chickadee cert show FILE` says when. Replace the files, and the node loads them. After
            the end new connections fail, and open ones stay.

      - alert: ChickadeeCertificateExpired
        expr: chickadee_tls_certificate_not_after_timestamp_seconds - time() < 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The certificate for each {{ $labels.use }} of {{ $labels.instance }} has expired"
          runbook: >-
            New connections fail. Replace the files, and restart no node until then. If the files
            are new, the node's log says why they are not used.

      - alert: ChickadeeCertificateNotLoaded
        expr: chickadee_tls_renewal_failing > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot use its changed certificate files"
          runbook: >-
            The node's log names the fault. The old certificate stays in use, but the next start
            may fail.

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
            Check the journal, or the collector that reads the node's stderr, and log.level. Clients
            are not affected.
