# `promtool test rules rules.test.yml`: the alerts fire although the metrics that they are about are gone.
rule_files: [rules.yml]
tests:
  - name: a whole set goes down, whatever its job is called, and whether or not its targets remain
    interval: 1m
    input_series:
      - { series: 'up{job="orders",instance="a"}', values: 1x4 0x20 }
      - { series: 'rsl_running{job="orders",instance="a"}', values: 1x4 stale }
      - { series: 'rsl_ready{job="orders",instance="a"}', values: 1x4 stale }
      - { series: 'rsl_role{job="orders",instance="a",role="primary"}', values: 1x4 stale }
      - { series: 'up{job="pods",instance="b"}', values: 1x4 stale }
      - { series: 'rsl_running{job="pods",instance="b"}', values: 1x4 stale }
      - { series: 'rsl_ready{job="pods",instance="b"}', values: 1x4 stale }
      - { series: 'rsl_role{job="pods",instance="b",role="primary"}', values: 1x4 stale }
    promql_expr_test:
      - { expr: ALERTS, eval_time: 4m, exp_samples: [] }
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="RslNoPrimary",job="orders"}', value: 1 }
          - { labels: '{alertname="RslReplicaDown",job="orders"}', value: 1 }
          - { labels: '{alertname="RslNoPrimary",job="pods"}', value: 1 }
  - name: a set that never ran, one without a primary, one with a member down, and a job that is no set
    interval: 1m
    input_series:
      - { series: 'up{job="rsl-never",instance="a"}', values: 0x20 }
      - { series: 'rsl_running{job="rsl-electing",instance="b"}', values: 1x20 }
      - { series: 'rsl_ready{job="rsl-electing",instance="b"}', values: 0x20 }
      - { series: 'rsl_role{job="rsl-electing",instance="b",role="primary"}', values: 0x20 }
      - { series: 'up{job="rsl-works",instance="c"}', values: 0x20 }
      - { series: 'up{job="rsl-works",instance="d"}', values: 1x20 }
      - { series: 'rsl_running{job="rsl-works",instance="d"}', values: 1x20 }
      - { series: 'rsl_ready{job="rsl-works",instance="d"}', values: 1x20 }
      - { series: 'rsl_role{job="rsl-works",instance="d",role="primary"}', values: 1x20 }
      - { series: 'up{job="rsl-machines",instance="e"}', values: 1x20 }
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="RslNoPrimary",job="rsl-never"}', value: 1 }
          - { labels: '{alertname="RslReplicaDown",job="rsl-never"}', value: 1 }
          - { labels: '{alertname="RslNoPrimary",job="rsl-electing"}', value: 1 }
          - { labels: '{alertname="RslReplicaNotReady",job="rsl-electing"}', value: 1 }
          - { labels: '{alertname="RslReplicaDown",job="rsl-works"}', value: 1 }
  - name: a monitor whose set is down, and a monitor that is down
    interval: 1m
    input_series:
      - { series: 'up{job="rsl-old",instance="m"}', values: 1x20 }
      - { series: 'rsl_monitor_up{job="rsl-old",address="a"}', values: 1x4 0x15 }
      - { series: 'rsl_monitor_primary{job="rsl-old",address="a"}', values: 1x4 stale }
      - { series: 'up{job="rsl-blind",instance="n"}', values: 1x4 0x15 }
      - { series: 'rsl_monitor_up{job="rsl-blind",address="b"}', values: 1x4 stale }
      - { series: 'rsl_monitor_primary{job="rsl-blind",address="b"}', values: 1x4 stale }
    promql_expr_test:
      - { expr: ALERTS, eval_time: 4m, exp_samples: [] }
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - { labels: '{alertname="RslLegacyNoPrimary",job="rsl-old"}', value: 1 }
          - { labels: '{alertname="RslLegacyReplicaDown",job="rsl-old"}', value: 1 }
          - { labels: '{alertname="RslMonitorDown",job="rsl-blind"}', value: 1 }
  - name: one replica differs for good, and another misses files until its next checkpoint
    interval: 1m
    input_series:
      - { series: 'rsl_history_differs{job="j",address=":1"}', values: 0x4 1x15 }
      - { series: 'rsl_history_differs{job="j",address=":2"}', values: 0x20 }
      - { series: 'rsl_files_missing{job="j",address=":1"}', values: 0x20 }
      - { series: 'rsl_files_missing{job="j",address=":2"}', values: 0x4 1 0x14 }
    promql_expr_test:
      - { expr: ALERTS, eval_time: 4m, exp_samples: [] }
      - expr: count by (alertname, address) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - { labels: '{alertname="RslHistoryDiffers",address=":1"}', value: 1 }
          - { labels: '{alertname="RslFilesMissing",address=":2"}', value: 1 }
      - expr: count by (alertname, address) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="RslHistoryDiffers",address=":1"}', value: 1 }
  - name: one change of the members takes ten minutes, and another does not end
    interval: 1m
    input_series:
      - { series: 'rsl_member_change_unfinished{job="j",address=":1"}', values: 1x9 0x35 }
      - { series: 'rsl_member_change_unfinished{job="j",address=":2"}', values: 1x45 }
    promql_expr_test:
      - expr: count by (alertname, address) (ALERTS{alertstate="firing"})
        eval_time: 40m
        exp_samples:
          - { labels: '{alertname="RslMemberChangeUnfinished",address=":2"}', value: 1 }
  - name: the mistakes of a service, and one late report of a clock
    interval: 1m
    input_series:
      - { series: 'rsl_states_differ{job="j",address=":1"}', values: 0x4 1x5 }
      - { series: 'rsl_answers_differ{job="j",address=":2"}', values: 0x4 1x5 }
      - { series: 'rsl_clock_skew_seconds{job="j",address=":1"}', values: 0 5 0x8 }
      - { series: 'rsl_clock_skew_seconds{job="j",address=":2"}', values: 0x4 -60x5 }
      - { series: 'rsl_set_time_ahead_seconds{job="j",address=":1"}', values: 0x4 31536000x5 }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 2m, exp_samples: [] }
      - expr: count by (alertname, address) (ALERTS{alertstate="firing"})
        eval_time: 7m
        exp_samples:
          - { labels: '{alertname="RslStatesDiffer",address=":1"}', value: 1 }
          - { labels: '{alertname="RslAnswersDiffer",address=":2"}', value: 1 }
          - { labels: '{alertname="RslClockSkew",address=":2"}', value: 1 }
          - { labels: '{alertname="RslSetTimeAhead",address=":1"}', value: 1 }
  - name: a long log without any checkpoint
    interval: 1m
    input_series:
      - { series: 'rsl_log_bytes{job="never"}', values: 2000000000x90 }
      - { series: 'rsl_log_bytes{job="recent"}', values: 2000000000x90 }
      - { series: 'rsl_checkpoint_timestamp_seconds{job="recent"}', values: 0x90 }
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples:
          - { labels: '{alertname="RslCheckpointOld",job="never"}', value: 1 }
  - name: of three sets in one process one is well, one lags and has a silent member, and one has no primary and does not answer
    interval: 1m
    input_series:
      - { series: 'rsl_replica_info{job="j",instance="a",address=":1",set="well"}', values: 1x20 }
      - { series: 'rsl_running{job="j",instance="a",address=":1"}', values: 1x20 }
      - { series: 'rsl_role{job="j",instance="a",address=":1",role="primary"}', values: 1x20 }
      - { series: 'rsl_replica_info{job="j",instance="a",address=":2",set="lags"}', values: 1x20 }
      - { series: 'rsl_running{job="j",instance="a",address=":2"}', values: 1x20 }
      - { series: 'rsl_role{job="j",instance="a",address=":2",role="primary"}', values: 1x20 }
      - { series: 'rsl_replica_info{job="j",instance="a",address=":3",set="leaderless"}', values: 1x20 }
      - { series: 'rsl_running{job="j",instance="a",address=":3"}', values: 1x20 }
      - { series: 'rsl_role{job="j",instance="a",address=":3",role="primary"}', values: 0x20 }
      - { series: 'rsl_ready{job="j",instance="a",address=":1"}', values: 1x8 0 1x10 }
      - { series: 'rsl_ready{job="j",instance="a",address=":2"}', values: 0x20 }
      - { series: 'rsl_execution_lag_seconds{job="j",instance="a",address=":1"}', values: 0.2x20 }
      - { series: 'rsl_execution_lag_seconds{job="j",instance="a",address=":2"}', values: 0+60x20 }
      - { series: 'rsl_peer_acknowledging{job="j",instance="a",address=":1",peer="2"}', values: 1x20 }
      - { series: 'rsl_peer_acknowledging{job="j",instance="a",address=":2",peer="2"}', values: 0x20 }
      - { series: 'rsl_elections_total{job="j",instance="a",address=":1"}', values: 0+0.3x20 }
      - { series: 'rsl_elections_total{job="j",instance="a",address=":2"}', values: 0+0.3x20 }
      - { series: 'rsl_elections_total{job="j",instance="a",address=":3"}', values: 0+1x20 }
    promql_expr_test:
      - expr: count by (alertname, address, set) (ALERTS{alertstate="firing"})
        eval_time: 9m
        exp_samples: &firing
          - { labels: '{alertname="RslExecutionLags",address=":2"}', value: 1 }
          - { labels: '{alertname="RslMemberSilent",address=":2"}', value: 1 }
          - { labels: '{alertname="RslReplicaNotReady",address=":2"}', value: 1 }
          - { labels: '{alertname="RslReplicaNotReady",address=":3"}', value: 1 }
          - { labels: '{alertname="RslSetNoPrimary",set="leaderless"}', value: 1 }
          - { labels: '{alertname="RslElections",set="leaderless"}', value: 1 }
      - { expr: 'count by (alertname, address, set) (ALERTS{alertstate="firing"})', eval_time: 19m, exp_samples: *firing }
  - name: an upgrade that stays unfinished, and one that is finished after twenty hours
    interval: 1m
    input_series:
      - { series: 'rsl_set_version_held{job="j",address=":1"}', values: 1x1450 }
      - { series: 'rsl_set_version_held{job="j",address=":2"}', values: 1x1200 0x250 }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 23h59m, exp_samples: [] }
      - expr: count by (alertname, address) (ALERTS{alertstate="firing"})
        eval_time: 24h5m
        exp_samples:
          - { labels: '{alertname="RslUpgradeUnfinished",address=":1"}', value: 1 }
  - name: a held version whose logs fill the disk within a day, one with room for weeks, and a set without a hold
    interval: 1m
    input_series:
      - { series: 'rsl_set_version_held{job="j",address=":1"}', values: 1x120 }
      - { series: 'rsl_disk_free_bytes{job="j",address=":1"}', values: 100000000000-100000000x120 }
      - { series: 'rsl_set_version_held{job="j",address=":2"}', values: 1x120 }
      - { series: 'rsl_disk_free_bytes{job="j",address=":2"}', values: 100000000000-1000000x120 }
      - { series: 'rsl_set_version_held{job="j",address=":3"}', values: 0x120 }
      - { series: 'rsl_disk_free_bytes{job="j",address=":3"}', values: 100000000000-100000000x120 }
    promql_expr_test:
      - expr: count by (alertname, address) (ALERTS{alertstate="firing"})
        eval_time: 1h
        exp_samples:
          - { labels: '{alertname="RslHeldVersionFillsDisk",address=":1"}', value: 1 }
  - name: an upgrade in which one member has no way back
    interval: 1m
    input_series:
      - { series: 'rsl_cannot_go_back{job="j",address=":1"}', values: 0x4 1x5 }
      - { series: 'rsl_cannot_go_back{job="j",address=":2"}', values: 0x10 }
    promql_expr_test:
      - { expr: ALERTS, eval_time: 4m, exp_samples: [] }
      - expr: count by (alertname, address) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - { labels: '{alertname="RslCannotGoBack",address=":1"}', value: 1 }
  - name: a disk without bytes, one without inodes, one with enough of both, and one that has no limit on inodes
    interval: 1m
    input_series:
      - { series: 'rsl_disk_free_bytes{replica="1"}', values: 1048576x10 }
      - { series: 'rsl_disk_free_inodes{replica="1"}', values: 50000x10 }
      - { series: 'rsl_disk_free_bytes{replica="2"}', values: 5000000000x10 }
      - { series: 'rsl_disk_free_inodes{replica="2"}', values: 7x10 }
      - { series: 'rsl_disk_free_bytes{replica="3"}', values: 5000000000x10 }
      - { series: 'rsl_disk_free_inodes{replica="3"}', values: 50000x10 }
      - { series: 'rsl_disk_free_bytes{replica="4"}', values: 5000000000x10 }
    alert_rule_test:
      - alertname: RslDiskFull
        eval_time: 9m
        exp_alerts:
          - exp_labels: { replica: "1", severity: warning }
            exp_annotations:
              summary: Little space is left for replica 1
              description: 1MiB are free. A full disk ends the replica.
              runbook: docs/RECOVERY.md#a-disk-is-full
          - exp_labels: { replica: "2", severity: warning, lacks: inodes }
            exp_annotations:
              summary: Little space is left for replica 2
              description: 7 inodes are free. A full disk ends the replica.
              runbook: docs/RECOVERY.md#a-disk-is-full
  - name: an archive that keeps up, one that stands still after a gap, and an archiver that ends
    interval: 1m
    input_series:
      - { series: 'rsl_archive_caught_up_timestamp_seconds{job="rsl-a",instance="a"}', values: 0+60x20 }
      - { series: 'rsl_archive_gaps{job="rsl-a",instance="a"}', values: 1x20 }
      - { series: 'rsl_archive_caught_up_timestamp_seconds{job="rsl-b",instance="b"}', values: 60x20 }
      - { series: 'rsl_archive_gaps{job="rsl-b",instance="b"}', values: 0 0 1x18 }
      - { series: 'rsl_archive_gaps{job="rsl-c",instance="c"}', values: 0 0 stale }
      - { series: 'up{job="rsl-c",instance="c"}', values: 1 1 0x18 }
    promql_expr_test:
      - expr: 'count by (alertname, job) (ALERTS{alertstate="firing"})'
        eval_time: 15m
        exp_samples:
          - { labels: '{alertname="RslArchiveBehind",job="rsl-b"}', value: 1 }
          - { labels: '{alertname="RslArchiveGap",job="rsl-b"}', value: 1 }
          - { labels: '{alertname="RslArchiveDown",job="rsl-c"}', value: 1 }
  - name: archivers and a monitor that stay down for days, one in the job of its set, and an archiver whose target is removed
    interval: 5m
    input_series:
      - { series: 'up{job="rsl-archive",instance="a"}', values: 1 1 0x620 }
      - { series: 'rsl_archive_gaps{job="rsl-archive",instance="a"}', values: 0 0 stale }
      - { series: 'up{job="rsl-orders",instance="b"}', values: 1 1 0x620 }
      - { series: 'rsl_archive_gaps{job="rsl-orders",instance="b"}', values: 0 0 stale }
      - { series: 'up{job="rsl-orders",instance="c"}', values: 1x620 }
      - { series: 'rsl_running{job="rsl-orders",instance="c"}', values: 1x620 }
      - { series: 'rsl_ready{job="rsl-orders",instance="c"}', values: 1x620 }
      - { series: 'rsl_role{job="rsl-orders",instance="c",role="primary"}', values: 1x620 }
      - { series: 'up{job="rsl-monitor",instance="d"}', values: 1 1 0x620 }
      - { series: 'rsl_monitor_up{job="rsl-monitor",instance="d"}', values: 1 1 stale }
      - { series: 'up{job="rsl-removed",instance="e"}', values: 1 1 0 stale }
      - { series: 'rsl_archive_gaps{job="rsl-removed",instance="e"}', values: 0 0 stale }
    promql_expr_test:
      - expr: 'count by (alertname, job) (ALERTS{alertstate="firing"})'
        eval_time: 50h
        exp_samples:
          - { labels: '{alertname="RslArchiveDown",job="rsl-archive"}', value: 1 }
          - { labels: '{alertname="RslArchiveDown",job="rsl-orders"}', value: 1 }
          - { labels: '{alertname="RslMonitorDown",job="rsl-monitor"}', value: 1 }
  - name: a base that takes half an hour to copy, and one that is never taken
    interval: 1m
    input_series:
      - { series: 'rsl_archive_base_overdue{job="slow"}', values: 0x50 1x30 0x10 }
      - { series: 'rsl_archive_base_overdue{job="stuck"}', values: 1x90 }
    promql_expr_test:
      - expr: 'count by (alertname, job) (ALERTS{alertstate="firing"})'
        eval_time: 80m
        exp_samples:
          - { labels: '{alertname="RslArchiveBaseOverdue",job="stuck"}', value: 1 }
