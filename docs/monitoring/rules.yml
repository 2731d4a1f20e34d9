# Alerts for replica sets: load them in Prometheus with `rule_files`.
#
# A set is what has the same `job`, and the same label `set` of `rsl_replica_info` if a job has several.
# The first group needs the metrics of the library, the second one those of `rsl monitor`.
# A process that is down has no metrics, so a rule must not count on them: a sum over no series is no series, not 0. A job is known
# to be a set if it had a replica within a day, or if its name contains "rsl".
# `promtool test rules rules.test.yml` checks the rules.
groups:
  - name: rsl
    rules:
      - alert: RslNoPrimary
        expr: |
          (
            group by (job) (last_over_time(rsl_running[1d]))
            or (max by (job) (up{job=~".*rsl.*"}) == 0 unless on (job) last_over_time(rsl_monitor_up[1d]))
          )
          unless on (job) rsl_role{role="primary"} == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }} has no primary and takes no requests"
          description: "Look at the replicas that do not run, and at the logs of those that do: they say why no election succeeds."
      - alert: RslSetNoPrimary
        expr: |
          (
            group by (job, set) (rsl_replica_info{set!=""})
            unless on (job, set) (rsl_replica_info and on (job, instance, replica, address) rsl_role{role="primary"} == 1)
          )
          and on (job) rsl_role{role="primary"} == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Set {{ $labels.set }} of {{ $labels.job }} has no primary and takes no requests"
          description: "Other sets of the job work. `rsl_replica_info` lists the replicas of this one; their logs say why no election succeeds."
      - alert: RslReplicaDown
        expr: |
          (up{job=~".*rsl.*"} == 0 unless on (job) last_over_time(rsl_monitor_up[1d]))
          or (up == 0 and on (job) last_over_time(rsl_running[1d]))
          or rsl_running == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "A replica of {{ $labels.job }} does not run: {{ $labels.instance }}"
          description: "Start it again on the same directory. One more failure can stop the set."
      - alert: RslReplicaNotReady
        expr: rsl_running == 1 unless rsl_ready == 1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "Replica {{ $labels.replica }} at {{ $labels.address }} runs, but its set cannot count on it"
          description: "`/readyz` of {{ $labels.instance }} and its log say why. One more failure can stop the set."
      - alert: RslHistoryDiffers
        expr: rsl_history_differs == 1
        labels:
          severity: critical
        annotations:
          summary: "Replica {{ $labels.replica }} at {{ $labels.address }} has executed other requests than another member"
          description: "`/readyz` of {{ $labels.instance }} names the decrees. Keep all files, and follow 'Members that differ' in RECOVERY.md."
      - alert: RslStatesDiffer
        expr: rsl_states_differ == 1
        labels:
          severity: critical
        annotations:
          summary: "Replica {{ $labels.replica }} at {{ $labels.address }} knows that members of its set have different states"
          description: "`rsl check` names them. Follow 'A service that is not deterministic' in RECOVERY.md."
      - alert: RslAnswersDiffer
        expr: rsl_answers_differ == 1
        labels:
          severity: critical
        annotations:
          summary: "Replica {{ $labels.replica }} at {{ $labels.address }} knows that members of its set have given different answers"
          description: "`rsl check` names the first position. Follow 'A service that is not deterministic' in RECOVERY.md."
      - alert: RslClockSkew
        expr: abs(rsl_clock_skew_seconds) > 2
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "The clock of replica {{ $labels.replica }} at {{ $labels.address }} differs from those of a majority"
          description: "The set does not use it. Correct it before a second clock goes wrong; see 'A wrong clock' in RECOVERY.md."
      - alert: RslSetTimeAhead
        expr: rsl_set_time_ahead_seconds > 2
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The time of the set of replica {{ $labels.replica }} at {{ $labels.address }} is ahead of the clocks"
          description: "Nothing expires until the clocks reach it. Follow 'A wrong clock' in RECOVERY.md."
      - alert: RslFilesMissing
        expr: rsl_files_missing == 1
        labels:
          severity: critical
        annotations:
          summary: "Files of replica {{ $labels.replica }} at {{ $labels.address }} were deleted while it runs"
          description: "Do not stop it until a new checkpoint has replaced them and this alert has ended. Find out what deletes them."
      - alert: RslMemberSilent
        expr: rsl_peer_acknowledging == 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "Member {{ $labels.peer }} acknowledges no vote of the primary {{ $labels.replica }} at {{ $labels.address }}"
          description: "It does not count for a majority, whatever it says of itself. Look at the logs of both."
      - alert: RslExecutionLags
        expr: rsl_execution_lag_seconds > 5
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "The application of replica {{ $labels.replica }} at {{ $labels.address }} is {{ $value | humanizeDuration }} behind"
          description: "It hangs, or executes more slowly than the set commits. Its reads wait, and it cannot take over soon."
      - alert: RslReplicaBehind
        expr: rsl_peer_lag_decrees > 1000 and deriv(rsl_peer_lag_decrees[5m]) >= 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Replica {{ $labels.peer }} lags by {{ $value }} decrees and does not catch up"
          description: "Check its disk, and its connection to the learn ports of the others."
      - alert: RslDiskHangs
        expr: rsl_log_write_running_seconds > 5
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "The disk of replica {{ $labels.replica }} hangs"
          description: "A write to its log has been running for {{ $value }} s."
      - alert: RslDiskFull
        expr: rsl_disk_free_bytes < 3 * rsl_checkpoint_bytes or rsl_disk_free_bytes < 1e9
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Little space is left for replica {{ $labels.replica }}"
          description: "{{ $value | humanize1024 }}B are free. A full disk ends the replica."
      - alert: RslCertificateExpires
        expr: rsl_tls_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        labels:
          severity: warning
        annotations:
          summary: "The TLS certificate of replica {{ $labels.replica }} expires in {{ $value | humanizeDuration }}"
          description: "Put a new one beside it, whose thumbprint or subject every member accepts. Replicas change to it by themselves before the date."
      - alert: RslDamagedFiles
        expr: rsl_damaged_files > 0
        labels:
          severity: warning
        annotations:
          summary: "Files of replica {{ $labels.replica }} are damaged"
          description: "Its log names them. Replace the disk: it returns other bytes than were written."
      - alert: RslCheckpointOld
        expr: rsl_log_bytes > 1e9 unless time() - rsl_checkpoint_timestamp_seconds <= 86400
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "Replica {{ $labels.replica }} has no checkpoint from the last day"
          description: "Its log grows, and a restart takes longer. Its own log says why saving fails."
      - alert: RslCheckpointsFail
        expr: increase(rsl_checkpoints_total{result="failed"}[1h]) > 0
        labels:
          severity: warning
        annotations:
          summary: "Replica {{ $labels.replica }} cannot save its checkpoint"
          description: "Its log names the reason: the disk, or the application."
      - alert: RslElections
        expr: |
          sum by (job, set) (
            increase(rsl_elections_total[15m]) * on (job, instance, replica, address) group_left (set) rsl_replica_info
            or increase(rsl_elections_total[15m]) unless on (job, instance, replica, address) rsl_replica_info
          ) > 5
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} {{ $labels.set }} elects a primary again and again"
          description: "Look for a slow disk or a bad connection at the replicas that lead in turn."
  - name: rsl-monitor
    rules:
      - alert: RslLegacyNoPrimary
        expr: group by (job) (rsl_monitor_up) unless on (job) rsl_monitor_primary == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }} has no primary and takes no requests"
      - alert: RslMonitorDown
        expr: group by (job) (last_over_time(rsl_monitor_up[1d])) unless on (job) rsl_monitor_up
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "The monitor of {{ $labels.job }} does not answer"
          description: "Start `rsl monitor --listen` again. Until then no alert tells whether the set works."
      - alert: RslLegacyReplicaDown
        expr: rsl_monitor_up == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "The replica at {{ $labels.address }} does not answer"
      - alert: RslLegacyReplicaBehind
        expr: rsl_monitor_lag_decrees > 1000
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The replica at {{ $labels.address }} lags by {{ $value }} decrees"
