# Each alert is made to fire, and to be silent where nothing is wrong: `promtool test rules`.
rule_files: [rules.yml]
evaluation_interval: 30s
tests:
  - name: a healthy cluster is silent
    interval: 30s
    input_series:
      - {series: 'up{job="chickadee",cluster="c",instance="a"}', values: '1x80'}
      - {series: 'chickadee_ready{cluster="c",instance="a"}', values: '1x80'}
      - {series: 'chickadee_foreign_clusters{cluster="c",instance="a"}', values: '0x80'}
      - {series: 'chickadee_minority{cluster="c",instance="a"}', values: '0x80'}
      - {series: 'chickadee_slots_lost{cluster="c",instance="a"}', values: '0x80'}
      - {series: 'chickadee_slots_rolled_back{cluster="c",instance="a"}', values: '0x80'}
      - {series: 'chickadee_quarantined_commands{cluster="c",instance="a"}', values: '0x80'}
      - {series: 'chickadee_symptom{cluster="c",instance="a",kind="failing_commands"}', values: '0x80'}
      - {series: 'chickadee_symptom{cluster="c",instance="a",kind="dropped_messages"}', values: '0x80'}
      - {series: 'chickadee_symptom{cluster="c",instance="a",kind="slow_writes"}', values: '0x80'}
      - {series: 'chickadee_symptom{cluster="c",instance="a",kind="stalls"}', values: '0x80'}
      - {series: 'chickadee_placement_info{cluster="c",instance="a",placement_id="1"}', values: '1x80'}
      - {series: 'chickadee_placement_info{cluster="c",instance="b",placement_id="1"}', values: '1x80'}
      - {series: 'chickadee_peer_state{cluster="c",instance="a",peer="b",state="suspect"}', values: '0x80'}
      - {series: 'chickadee_swim_refutations_total{cluster="c",instance="a"}', values: '1x80'}
      - {series: 'chickadee_slots_under_replicated{cluster="c",instance="a"}', values: '0x80'}
      - {series: 'chickadee_replication_queue_bytes{cluster="c",instance="a",peer="b"}', values: '100x80'}
      - {series: 'chickadee_replication_queue_limit_bytes{cluster="c",instance="a"}', values: '268435456x80'}
      - {series: 'chickadee_antientropy_last_full_pass_timestamp_seconds{cluster="c",instance="a"}', values: '0 0 0+30x78'}
      - {series: 'chickadee_clients{cluster="c",instance="a",kind="plain"}', values: '500x80'}
      - {series: 'chickadee_clients{cluster="c",instance="a",kind="cluster"}', values: '300x80'}
      - {series: 'chickadee_clients_limit{cluster="c",instance="a"}', values: '1000x80'}
      - {series: 'chickadee_replication_ops_total{cluster="c",instance="a",result="missed"}', values: '5x80'}
      - {series: 'chickadee_evictions_total{cluster="c",instance="a",reason="memory"}', values: '0+3000x80'}
      - {series: 'chickadee_reads_total{cluster="c",instance="a",result="miss"}', values: '0+3000x80'}
      - {series: 'chickadee_eviction_avoidable_misses_total{cluster="c",instance="a"}', values: '0+200x80'}
      - {series: 'chickadee_writes_refused_total{cluster="c",instance="a"}', values: '7x80'}
      - {series: 'chickadee_outcome_unknown_total{cluster="c",instance="a"}', values: '7x80'}
      - {series: 'chickadee_command_duration_seconds_bucket{cluster="c",instance="a",class="read",route="local",le="0.001"}', values: '0+1000x80'}
      - {series: 'chickadee_command_duration_seconds_bucket{cluster="c",instance="a",class="read",route="local",le="+Inf"}', values: '0+1000x80'}
      - {series: 'chickadee_commands_total{cluster="c",instance="a",command="get"}', values: '0+1000x80'}
      # A burst that has lasted two minutes at the evaluation.
      - {series: 'chickadee_hot_spot{cluster="c",instance="a"}', values: '0x73 1x6'}
      - {series: 'chickadee_gossip_packets_rejected_total{cluster="c",instance="a",reason="aead"}', values: '2x80'}
      - {series: 'chickadee_client_rejections_total{cluster="c",instance="a",reason="limit"}', values: '2x80'}
      - {series: 'chickadee_peer_clock_offset_seconds{cluster="c",instance="a",peer="b"}', values: '-0.2x80'}
      - {series: 'chickadee_setting_differs{cluster="c",instance="a",setting="memory.protect",peer="a"}', values: '0x59 1x20'}
      - {series: 'chickadee_slots_in_one_zone{cluster="c",instance="a"}', values: '0x80'}
      - {series: 'chickadee_config_last_reload_successful{cluster="c",instance="a"}', values: '1x80'}
      - {series: 'chickadee_tls_certificate_not_after_timestamp_seconds{cluster="c",instance="a",use="client"}', values: '700000x80'}
      - {series: 'chickadee_tls_renewal_failing{cluster="c",instance="a"}', values: '0x80'}
      - {series: 'chickadee_log_lines_dropped_total{cluster="c",instance="a"}', values: '9x80'}
      - {series: 'chickadee_log_queue_bytes{cluster="c",instance="a"}', values: '0x80'}
    promql_expr_test:
      - expr: count(ALERTS{alertstate="firing"})
        eval_time: 39m
        exp_samples: []

  - name: discovery finds no node
    interval: 30s
    input_series:
      - {series: 'up{job="other",instance="a"}', values: '1x80'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="ChickadeeNoTargets"}', value: 1}

  - name: everything is wrong
    interval: 30s
    input_series:
      - {series: 'up{job="chickadee",cluster="c",instance="a"}', values: '0x80'}
      - {series: 'chickadee_ready{cluster="c",instance="a"}', values: '0x80'}
      - {series: 'chickadee_foreign_clusters{cluster="c",instance="a"}', values: '1x80'}
      - {series: 'chickadee_minority{cluster="c",instance="a"}', values: '1x80'}
      - {series: 'chickadee_slots_lost{cluster="c",instance="a"}', values: '5461x80'}
      - {series: 'chickadee_slots_rolled_back{cluster="c",instance="a"}', values: '5461x80'}
      - {series: 'chickadee_quarantined_commands{cluster="c",instance="a"}', values: '1x80'}
      - {series: 'chickadee_symptom{cluster="c",instance="a",kind="failing_commands"}', values: '1x80'}
      - {series: 'chickadee_symptom{cluster="c",instance="a",kind="dropped_messages"}', values: '1x80'}
      - {series: 'chickadee_symptom{cluster="c",instance="a",kind="slow_writes"}', values: '1x80'}
      - {series: 'chickadee_symptom{cluster="c",instance="a",kind="stalls"}', values: '1x80'}
      - {series: 'chickadee_placement_info{cluster="c",instance="a",placement_id="1"}', values: '1x80'}
      - {series: 'chickadee_placement_info{cluster="c",instance="b",placement_id="2"}', values: '1x80'}
      - {series: 'chickadee_peer_state{cluster="c",instance="a",peer="b",state="suspect"}', values: '1x80'}
      - {series: 'chickadee_peer_state{cluster="c",instance="c",peer="b",state="suspect"}', values: '1x80'}
      - {series: 'chickadee_swim_refutations_total{cluster="c",instance="a"}', values: '0+1x80'}
      - {series: 'chickadee_slots_under_replicated{cluster="c",instance="a"}', values: '3x80'}
      - {series: 'chickadee_replication_queue_bytes{cluster="c",instance="a",peer="b"}', values: '60000000x80'}
      - {series: 'chickadee_replication_queue_limit_bytes{cluster="c",instance="a"}', values: '268435456x80'}
      - {series: 'chickadee_antientropy_last_full_pass_timestamp_seconds{cluster="c",instance="a"}', values: '0x80'}
      - {series: 'chickadee_clients{cluster="c",instance="a",kind="plain"}', values: '600x80'}
      - {series: 'chickadee_clients{cluster="c",instance="a",kind="cluster"}', values: '300x80'}
      - {series: 'chickadee_clients_limit{cluster="c",instance="a"}', values: '1000x80'}
      - {series: 'chickadee_replication_ops_total{cluster="c",instance="a",result="missed"}', values: '0+5x80'}
      - {series: 'chickadee_evictions_total{cluster="c",instance="a",reason="memory"}', values: '0+2000x80'}
      - {series: 'chickadee_reads_total{cluster="c",instance="a",result="miss"}', values: '0+3000x80'}
      - {series: 'chickadee_eviction_avoidable_misses_total{cluster="c",instance="a"}', values: '0+400x80'}
      - {series: 'chickadee_writes_refused_total{cluster="c",instance="a"}', values: '0+7x80'}
      - {series: 'chickadee_disk_shortfall_bytes{cluster="c",instance="a"}', values: '4096x80'}
      - {series: 'chickadee_snapshot_consecutive_failures{cluster="c",instance="a"}', values: '0+1x80'}
      - {series: 'chickadee_node_file_consecutive_failures{cluster="c",instance="a"}', values: '0x80'}
      - {series: 'chickadee_transaction_orphan_age_seconds{cluster="c",instance="a"}', values: '0+15x80'}
      - {series: 'chickadee_outcome_unknown_total{cluster="c",instance="a"}', values: '0+7x80'}
      - {series: 'chickadee_command_duration_seconds_bucket{cluster="c",instance="a",class="read",route="local",le="0.025"}', values: '0+1000x80'}
      - {series: 'chickadee_command_duration_seconds_bucket{cluster="c",instance="a",class="read",route="local",le="+Inf"}', values: '0+1000x80'}
      - {series: 'chickadee_commands_total{cluster="c",instance="a",command="get"}', values: '0+1000x80'}
      - {series: 'chickadee_hot_spot{cluster="c",instance="a"}', values: '1x80'}
      - {series: 'chickadee_gossip_packets_rejected_total{cluster="c",instance="a",reason="aead"}', values: '0+20x80'}
      - {series: 'chickadee_client_rejections_total{cluster="c",instance="a",reason="limit"}', values: '0+2x80'}
      - {series: 'chickadee_peer_clock_offset_seconds{cluster="c",instance="a",peer="b"}', values: '-2x80'}
      - {series: 'chickadee_setting_differs{cluster="c",instance="a",setting="memory.protect",peer="a"}', values: '1x80'}
      - {series: 'chickadee_slots_in_one_zone{cluster="c",instance="a"}', values: '4369x80'}
      - {series: 'chickadee_config_last_reload_successful{cluster="c",instance="a"}', values: '0x80'}
      - {series: 'chickadee_tls_certificate_not_after_timestamp_seconds{cluster="c",instance="a",use="client"}', values: '600000x80'}
      - {series: 'chickadee_tls_certificate_not_after_timestamp_seconds{cluster="c",instance="a",use="peer"}', values: '60x80'}
      - {series: 'chickadee_tls_renewal_failing{cluster="c",instance="a"}', values: '1x80'}
      - {series: 'chickadee_log_lines_dropped_total{cluster="c",instance="a"}', values: '0+9x80'}
      - {series: 'chickadee_peers_relayed{cluster="c",instance="a"}', values: '1x80'}
      - {series: 'chickadee_overloaded{cluster="c",instance="a"}', values: '1x80'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 39m
        exp_samples:
          - {labels: '{alertname="ChickadeeDown"}', value: 1}
          - {labels: '{alertname="ChickadeeMinority"}', value: 1}
          - {labels: '{alertname="ChickadeeNotReady"}', value: 1}
          - {labels: '{alertname="ChickadeeMembershipSplit"}', value: 1}
          - {labels: '{alertname="ChickadeeForeignCluster"}', value: 1}
          - {labels: '{alertname="ChickadeePeerSuspect"}', value: 1}
          - {labels: '{alertname="ChickadeeMemberFlapping"}', value: 1}
          - {labels: '{alertname="ChickadeeUnderReplicated"}', value: 1}
          - {labels: '{alertname="ChickadeeKeysLost"}', value: 1}
          - {labels: '{alertname="ChickadeeRolledBack"}', value: 1}
          - {labels: '{alertname="ChickadeeCommandQuarantined"}', value: 1}
          - {labels: '{alertname="ChickadeeCommandsFailing"}', value: 1}
          - {labels: '{alertname="ChickadeeMessagesDropped"}', value: 1}
          - {labels: '{alertname="ChickadeeReplicaSlow"}', value: 1}
          - {labels: '{alertname="ChickadeeCpuStarved"}', value: 1}
          - {labels: '{alertname="ChickadeeReplicationBacklog"}', value: 1}
          - {labels: '{alertname="ChickadeeReplicationMissing"}', value: 1}
          - {labels: '{alertname="ChickadeeAntiEntropyStalled"}', value: 1}
          - {labels: '{alertname="ChickadeeEvictingHard"}', value: 1}
          - {labels: '{alertname="ChickadeeWritesRefused"}', value: 1}
          - {labels: '{alertname="ChickadeeDiskFull"}', value: 1}
          - {labels: '{alertname="ChickadeeDiskWritesFailing"}', value: 1}
          - {labels: '{alertname="ChickadeeTransactionStalled"}', value: 1}
          - {labels: '{alertname="ChickadeeOutcomesUnknown"}', value: 1}
          - {labels: '{alertname="ChickadeeSlow"}', value: 1}
          - {labels: '{alertname="ChickadeeHotKey"}', value: 1}
          - {labels: '{alertname="ChickadeeLinkBroken"}', value: 1}
          - {labels: '{alertname="ChickadeeOverloaded"}', value: 1}
          - {labels: '{alertname="ChickadeeGossipRejected"}', value: 1}
          - {labels: '{alertname="ChickadeeClientsRefused"}', value: 1}
          - {labels: '{alertname="ChickadeeConnectionsNearLimit"}', value: 1}
          - {labels: '{alertname="ChickadeeClockSkew"}', value: 1}
          - {labels: '{alertname="ChickadeeSettingsDiffer"}', value: 1}
          - {labels: '{alertname="ChickadeeCopiesInOneZone"}', value: 1}
          - {labels: '{alertname="ChickadeeConfigReloadFailed"}', value: 1}
          - {labels: '{alertname="ChickadeeCertificateEnds"}', value: 2}
          - {labels: '{alertname="ChickadeeCertificateExpired"}', value: 1}
          - {labels: '{alertname="ChickadeeCertificateNotLoaded"}', value: 1}
          - {labels: '{alertname="ChickadeeLogBlocked"}', value: 1}
      - expr: cluster:chickadee_commands:rate5m
        eval_time: 39m
        exp_samples:
          - {labels: 'cluster:chickadee_commands:rate5m{cluster="c"}', value: 33.333333333333336}

  - name: clusters of one name in two namespaces are not split
    interval: 1m
    input_series:
      - series: chickadee_placement_info{cluster="cache", namespace="a", placement_id="1"}
        values: 1x20
      - series: chickadee_placement_info{cluster="cache", namespace="b", placement_id="2"}
        values: 1x20
    alert_rule_test:
      - alertname: ChickadeeMembershipSplit
        eval_time: 15m

  - name: counts before the first scrape raise their alerts for a while
    interval: 1m
    input_series:
      - {series: 'up{job="chickadee"}', values: '1x60'}
      - {series: 'chickadee_swim_refutations_total{instance="a"}', values: '_x30 50x30'}
      - {series: 'chickadee_writes_refused_total{instance="a"}', values: '_x30 50x30'}
      - {series: 'chickadee_client_rejections_total{reason="limit",instance="a"}', values: '_x30 50x30'}
      - {series: 'chickadee_log_lines_dropped_total{instance="a"}', values: '_x30 50x30'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 33m
        exp_samples:
          - {labels: '{alertname="ChickadeeMemberFlapping"}', value: 1}
          - {labels: '{alertname="ChickadeeWritesRefused"}', value: 1}
          - {labels: '{alertname="ChickadeeClientsRefused"}', value: 1}
          - {labels: '{alertname="ChickadeeLogBlocked"}', value: 1}
      - {expr: ALERTS, eval_time: 47m, exp_samples: []}

  - name: so do counts that equal those before a restart
    interval: 1m
    input_series:
      - {series: 'up{job="chickadee"}', values: '1x60'}
      - {series: 'process_start_time_seconds{instance="a"}', values: '0x29 1790x30'}
      - {series: 'chickadee_swim_refutations_total{instance="a"}', values: '50x60'}
      - {series: 'chickadee_writes_refused_total{instance="a"}', values: '50x60'}
      - {series: 'chickadee_client_rejections_total{reason="limit",instance="a"}', values: '50x60'}
      - {series: 'chickadee_log_lines_dropped_total{instance="a"}', values: '50x60'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 33m
        exp_samples:
          - {labels: '{alertname="ChickadeeMemberFlapping"}', value: 1}
          - {labels: '{alertname="ChickadeeWritesRefused"}', value: 1}
          - {labels: '{alertname="ChickadeeClientsRefused"}', value: 1}
          - {labels: '{alertname="ChickadeeLogBlocked"}', value: 1}
      - {expr: ALERTS, eval_time: 47m, exp_samples: []}

  - name: what was counted during a long gap in the scrapes raises no alert
    interval: 1m
    input_series:
      - {series: 'up{job="chickadee"}', values: '1x60'}
      - {series: 'process_start_time_seconds{instance="a"}', values: '0x4 _x25 0x30'}
      - {series: 'chickadee_swim_refutations_total{instance="a"}', values: '0x4 _x25 50x30'}
      - {series: 'chickadee_writes_refused_total{instance="a"}', values: '0x4 _x25 50x30'}
      - {series: 'chickadee_client_rejections_total{reason="limit",instance="a"}', values: '0x4 _x25 50x30'}
      - {series: 'chickadee_log_lines_dropped_total{instance="a"}', values: '0x4 _x25 50x30'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 33m, exp_samples: []}
      - {expr: ALERTS, eval_time: 47m, exp_samples: []}

  - name: a voter that stores no vote raises the alert on its disk
    interval: 1m
    input_series:
      - {series: 'up{job="chickadee"}', values: '1x10'}
      - {series: 'chickadee_roster_file_failing{instance="a"}', values: '1x10'}
      - {series: 'chickadee_roster_file_failing{instance="b"}', values: '0x10'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="ChickadeeDiskWritesFailing"}', value: 1}
