# The alerts that take a day to fire. A long interval keeps `promtool test rules` quick.
rule_files: [rules.yml]
evaluation_interval: 30m
tests:
  - name: only stopped backups, unsafe secret files, unfinished changes and ending authorities alert
    interval: 5m
    input_series:
      - {series: 'up{job="chickadee"}', values: '1x330'}
      - {series: 'chickadee_last_export_timestamp_seconds{cluster="stopped",instance="a",kind="backup"}', values: '1x330'}
      - {series: 'chickadee_last_export_timestamp_seconds{cluster="daily",instance="b",kind="backup"}', values: '1x290 87000x39'}
      - {series: 'chickadee_last_export_timestamp_seconds{cluster="daily",instance="c",kind="backup"}', values: '1x330'}
      - {series: 'chickadee_last_export_timestamp_seconds{cluster="once",instance="d",kind="any"}', values: '1x330'}
      - {series: 'chickadee_last_export_timestamp_seconds{cluster="once",instance="d",kind="backup"}', values: '0x330'}
      - {series: 'chickadee_last_export_timestamp_seconds{cluster="stopped",namespace="other",kind="backup"}', values: '1x290 87000x39'}
      - {series: 'chickadee_secrets{cluster="stopped",instance="a"}', values: '2x330'}
      - {series: 'chickadee_secrets{cluster="daily",instance="b"}', values: '2x30 1x299'}
      - {series: 'chickadee_secret_file_unsafe{cluster="stopped",instance="a"}', values: '0x300 1x29'}
      - {series: 'chickadee_tls_certificate_not_after_timestamp_seconds{cluster="stopped",instance="a",use="authority"}', values: '695000x330'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 23h, exp_samples: []}
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 27h
        exp_samples:
          - {labels: '{alertname="ChickadeeBackupsStopped",cluster="stopped"}', value: 1}
          - {labels: '{alertname="ChickadeeSecretChangeUnfinished",cluster="stopped"}', value: 1}
          - {labels: '{alertname="ChickadeeSecretFileChanged",cluster="stopped"}', value: 1}
          - {labels: '{alertname="ChickadeeCertificateEnds",cluster="stopped"}', value: 1}
