# Alerts for replica sets: load them in Prometheus with `rule_files`.
#
# A set is what has the same `job`, and the same label `set` of `rsl_replica_info` if a job has several.
# The first group needs the metrics of the library, the second one those of `rsl monitor`, and the third one those of `rsl archive`.
# A process that is down has no metrics, so a rule must not count on them: a sum over no series is no series, not 0. A job is known
# to be a set if it had a replica within a day, or if its name contains "rsl".
# The annotation `runbook` names the entry of the manual that says what to do.
# `promtool test rules rules.test.yml` checks the rules.
groups:
  - name: rsl
    rules:
      # The targets that are an archiver or a monitor. One that is down stays known for as long as Prometheus tries to scrape it,
      # and for a day after that.
      - record: rsl:archiver
        expr: group by (job, instance) (rsl_archive_gaps or (up == 0 and on (job, instance) last_over_time(rsl:archiver[1d])))
      - record: rsl:monitor
        expr: group by (job, instance) (rsl_monitor_up or (up == 0 and on (job, instance) last_over_time(rsl:monitor[1d])))
      - alert: RslNoPrimary
        expr: |
          (
            group by (job) (last_over_time(rsl_running[1d]))
            or (
              max by (job) (up{job=~".*rsl.*"} unless on (job, instance) last_over_time(rsl:archiver[1d])) == 0
              unless on (job) last_over_time(rsl:monitor[1d])
            )
          )
          unless on (job) rsl_role{role="primary"} == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }} has no primary and takes no requests"
          description: "Start the replicas that are down. The logs of those that run say why no election succeeds."
          runbook: "docs/RECOVERY.md#no-primary"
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
          description: "Other sets of the job work. `rsl_replica_info` lists the replicas of this set, and their logs say why no election succeeds."
          runbook: "docs/RECOVERY.md#no-primary"
      - alert: RslReplicaDown
        expr: |
          (
            up{job=~".*rsl.*"} == 0
            unless on (job) last_over_time(rsl:monitor[1d])
            unless on (job, instance) last_over_time(rsl:archiver[1d])
          )
          or (up == 0 and on (job) last_over_time(rsl_running[1d]) unless on (job, instance) last_over_time(rsl:archiver[1d]))
          or rsl_running == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "A replica of {{ $labels.job }} does not run: {{ $labels.instance }}"
          description: "Start it again on the same directory. One more failure can stop the set."
          runbook: "docs/RECOVERY.md#a-member-is-down"
      - alert: RslReplicaNotReady
        expr: rsl_running == 1 unless rsl_ready == 1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "Replica {{ $labels.replica }} at {{ $labels.address }} runs, but its set cannot count on it"
          description: "`/readyz` of {{ $labels.instance }} gives the reason. One more failure can stop the set."
          runbook: "docs/RECOVERY.md#a-member-is-not-ready"
      - alert: RslHistoryDiffers
        expr: rsl_history_differs == 1
        labels:
          severity: critical
        annotations:
          summary: "Replica {{ $labels.replica }} at {{ $labels.address }} has applied other requests than another member"
          description: "Keep all files, and do not restart anything before you have read the runbook. `/readyz` of {{ $labels.instance }} names the log entries."
          runbook: "docs/RECOVERY.md#members-that-differ"
      - alert: RslStatesDiffer
        expr: rsl_states_differ == 1
        labels:
          severity: critical
        annotations:
          summary: "Replica {{ $labels.replica }} at {{ $labels.address }} knows that members of its set have different states"
          description: "The same commands have had different results, or the digest depends on the process. `rsl check` names the members that differ."
          runbook: "docs/RECOVERY.md#a-state-contradicts-the-log"
      - alert: RslAnswersDiffer
        expr: rsl_answers_differ == 1
        labels:
          severity: critical
        annotations:
          summary: "Replica {{ $labels.replica }} at {{ $labels.address }} knows that members of its set have given different answers"
          description: "The same command has had different results. `rsl check` names the members and the first such command."
          runbook: "docs/RECOVERY.md#a-service-that-is-not-deterministic"
      - alert: RslClockSkew
        expr: abs(rsl_clock_skew_seconds) > 2
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "The clock of replica {{ $labels.replica }} at {{ $labels.address }} differs from those of a majority"
          description: "The set does not use this clock. Correct it before a second clock goes wrong."
          runbook: "docs/RECOVERY.md#a-wrong-clock"
      - alert: RslSetTimeAhead
        expr: rsl_set_time_ahead_seconds > 2
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The time of the set of replica {{ $labels.replica }} at {{ $labels.address }} is ahead of the clocks"
          description: "The time of the set stands still, so nothing expires and commands get a wrong time until the clocks reach it or you reset it."
          runbook: "docs/RECOVERY.md#a-wrong-clock"
      - alert: RslFilesMissing
        expr: rsl_files_missing == 1
        labels:
          severity: critical
        annotations:
          summary: "Files of replica {{ $labels.replica }} at {{ $labels.address }} were deleted while it runs"
          description: "Do not stop the replica until this alert has ended, because its process may have the last copy. Find out what deletes the files."
          runbook: "docs/RECOVERY.md#deleted-files-or-a-replaced-volume"
      - alert: RslMemberChangeUnfinished
        expr: rsl_member_change_unfinished == 1
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "The set of replica {{ $labels.replica }} at {{ $labels.address }} has not finished a change of its members"
          description: "The set serves, and takes the next step whenever it can. Remove the obstacle, or cancel the change."
          runbook: "docs/RECOVERY.md#a-change-of-the-members-does-not-end"
      - alert: RslMemberSilent
        expr: rsl_peer_acknowledging == 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "Member {{ $labels.peer }} acknowledges no log entry of the primary {{ $labels.replica }} at {{ $labels.address }}"
          description: "The member counts for no majority, even if it calls itself ready. Read its log and that of the primary."
          runbook: "docs/RECOVERY.md#a-member-is-not-ready"
      - alert: RslExecutionLags
        expr: rsl_execution_lag_seconds > 5
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "The application of replica {{ $labels.replica }} at {{ $labels.address }} is {{ $value | humanizeDuration }} behind"
          description: "The application hangs, or applies log entries more slowly than the set commits them. Reads at this replica wait, and it cannot become primary soon."
          runbook: "docs/RECOVERY.md#the-application-is-slow-or-hangs"
      - alert: RslReplicaBehind
        expr: rsl_peer_lag_decrees > 1000 and deriv(rsl_peer_lag_decrees[5m]) >= 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Replica {{ $labels.peer }} is {{ $value }} log entries behind and does not catch up"
          description: "Check its disk, and its connection to the learn ports of the others."
          runbook: "docs/RECOVERY.md#a-member-falls-behind"
      - alert: RslDiskHangs
        expr: rsl_log_write_running_seconds > 5
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "The disk of replica {{ $labels.replica }} hangs"
          description: "A write to its log has been running for {{ $value }} s."
          runbook: "docs/RECOVERY.md#a-disk-hangs"
      - alert: RslDiskFull
        expr: >
          rsl_disk_free_bytes < 3 * rsl_checkpoint_bytes or rsl_disk_free_bytes < 1e9
          or label_replace(rsl_disk_free_inodes < 1000, "lacks", "inodes", "", "")
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Little space is left for replica {{ $labels.replica }}"
          description: "{{ if $labels.lacks }}{{ $value }} inodes{{ else }}{{ $value | humanize1024 }}B{{ end }} are free. A full disk ends the replica."
          runbook: "docs/RECOVERY.md#a-disk-is-full"
      - alert: RslUpgradeUnfinished
        expr: rsl_set_version_held == 1
        for: 1d
        labels:
          severity: warning
        annotations:
          summary: "The upgrade of replica {{ $labels.replica }} at {{ $labels.address }} has been unfinished for a day"
          description: "The logs grow, and the archive gets no new base. Run `rsl finish-upgrade`, or go back to the earlier build."
          runbook: "docs/RECOVERY.md#an-upgrade-is-not-finished"
      - alert: RslHeldVersionFillsDisk
        expr: predict_linear(rsl_disk_free_bytes[6h], 86400) < 1e9 and rsl_set_version_held == 1
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "The logs of replica {{ $labels.replica }} at {{ $labels.address }} will fill its disk within a day"
          description: "An unfinished upgrade keeps all logs for a rollback. Finish the upgrade, take it back, or enlarge the volume."
          runbook: "docs/RECOVERY.md#a-held-version-fills-a-disk"
      - alert: RslCannotGoBack
        expr: rsl_cannot_go_back == 1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "The version is held, but replica {{ $labels.replica }} at {{ $labels.address }} cannot go back to the earlier build"
          description: "It lacks the files of that build. Keep the directories of the members without this alert, because a rollback needs one."
          runbook: "docs/RECOVERY.md#a-member-cannot-go-back"
      - alert: RslCertificateExpires
        expr: rsl_tls_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        labels:
          severity: warning
        annotations:
          summary: "The TLS certificate of replica {{ $labels.replica }} expires in {{ $value | humanizeDuration }}"
          description: "Put a new certificate beside it, with a thumbprint or subject that every member accepts. The replica switches to the new one before the date."
          runbook: "docs/RECOVERY.md#a-certificate-expires"
      - alert: RslCertificateFlawed
        expr: rsl_tls_certificate_flawed == 1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "The TLS certificates of replica {{ $labels.replica }} have a flaw"
          description: "Read the flaw in the replica's log before you restart it, because it may still use earlier certificates or secrets."
          runbook: "docs/RECOVERY.md#a-certificate-has-a-flaw"
      - alert: RslDamagedFiles
        expr: rsl_damaged_files > 0
        labels:
          severity: warning
        annotations:
          summary: "Files of replica {{ $labels.replica }} are damaged"
          description: "The replica's messages name the files. Leave it running, so that it can replace them. Then replace the disk."
          runbook: "docs/RECOVERY.md#a-damaged-log"
      - alert: RslCheckpointOld
        expr: rsl_log_bytes > 1e9 unless time() - rsl_checkpoint_timestamp_seconds <= 86400 unless rsl_log_bytes < 1.2 * rsl_checkpoint_bytes
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "Replica {{ $labels.replica }} has no checkpoint from the last day"
          description: "Its log keeps growing, and a restart takes longer. The replica's messages say why it cannot save."
          runbook: "docs/RECOVERY.md#checkpoints-fail"
      - alert: RslCheckpointsFail
        expr: increase(rsl_checkpoints_total{result="failed"}[1h]) > 0
        labels:
          severity: warning
        annotations:
          summary: "Replica {{ $labels.replica }} cannot save its checkpoint"
          description: "The replica's messages name the cause, which is an error of the disk or of the application."
          runbook: "docs/RECOVERY.md#checkpoints-fail"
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
          description: "Look for a slow disk or a bad connection at the replicas that have been primary."
          runbook: "docs/RECOVERY.md#frequent-elections"
  - name: rsl-monitor
    rules:
      - alert: RslLegacyNoPrimary
        expr: group by (job) (rsl_monitor_up) unless on (job) rsl_monitor_primary == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }} has no primary and takes no requests"
          runbook: "docs/RECOVERY.md#an-alert-of-the-monitor"
      - alert: RslMonitorDown
        expr: group by (job) (last_over_time(rsl:monitor[1d])) unless on (job) rsl_monitor_up
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "The monitor of {{ $labels.job }} does not answer"
          description: "Start `rsl monitor --listen` again. Until then no alert tells whether the set works."
          runbook: "docs/RECOVERY.md#an-alert-of-the-monitor"
      - alert: RslLegacyReplicaDown
        expr: rsl_monitor_up == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "The replica at {{ $labels.address }} does not answer"
          runbook: "docs/RECOVERY.md#an-alert-of-the-monitor"
      - alert: RslLegacyReplicaBehind
        expr: rsl_monitor_lag_decrees > 1000
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The replica at {{ $labels.address }} is {{ $value }} log entries behind"
          runbook: "docs/RECOVERY.md#an-alert-of-the-monitor"
  - name: rsl-archive
    rules:
      - alert: RslArchiveBehind
        expr: time() - rsl_archive_caught_up_timestamp_seconds > 300
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "The archive at {{ $labels.instance }} has not caught up for five minutes"
          runbook: "docs/RECOVERY.md#the-archive-is-behind-or-has-a-gap"
      - alert: RslArchiveDown
        expr: group by (job, instance) (last_over_time(rsl:archiver[1d])) unless on (job, instance) rsl_archive_gaps
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "The archiver at {{ $labels.instance }} does not answer"
          runbook: "docs/RECOVERY.md#the-archive-is-behind-or-has-a-gap"
      - alert: RslArchiveGap
        expr: rsl_archive_needs_base == 1 or rsl_archive_gaps > min_over_time(rsl_archive_gaps[1h])
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "The archive at {{ $labels.instance }} has a new gap, or needs a base"
          description: "It continues from the next base. If it waits for one, run `rsl checkpoint MEMBER`."
          runbook: "docs/RECOVERY.md#the-archive-is-behind-or-has-a-gap"
      - alert: RslArchiveBaseOverdue
        expr: rsl_archive_base_overdue == 1
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "The archive at {{ $labels.instance }} takes no new base, although one is due and the set has a newer checkpoint"
          description: "The archive keeps growing, and a restore takes longer. The archiver's output says why it takes none."
          runbook: "docs/RECOVERY.md#the-archive-is-behind-or-has-a-gap"
