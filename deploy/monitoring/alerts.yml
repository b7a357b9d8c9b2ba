# Prometheus alert rules for Coffer; see docs/metrics.md. Scrape each cluster as one job whose name starts with "coffer".
#
# Every frontend exports the backup metrics, and a follower can lag. The `unless` clause ignores the followers while there
# is a leader and uses them during an election, so a leader change neither resolves nor repeats an alert.
groups:
  - name: coffer
    rules:
      - alert: CofferBackupOverdue
        expr: |
          min by (job, database) (
            coffer_fe_last_backup_age_seconds
            unless on (job, instance) (coffer_fe_raft_leading == 0 and on (job) coffer_fe_raft_leading == 1)
          ) > 36 * 3600
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: Database {{ $labels.database }} has had no successful backup for over 36 hours
          description: SHOW BACKUP and SHOW BACKUP SCHEDULES give the cause.

      - alert: CofferJobFailed
        expr: |
          max by (job, database, kind) (
            coffer_fe_last_job_failed
            unless on (job, instance) (coffer_fe_raft_leading == 0 and on (job) coffer_fe_raft_leading == 1)
          ) == 1
        labels: { severity: warning }
        annotations:
          summary: The last {{ $labels.kind }} of database {{ $labels.database }} failed or was cancelled
          description: Read Status in SHOW BACKUP or SHOW RESTORE.

      - alert: CofferScheduleFailed
        expr: |
          max by (job, schedule) (
            coffer_fe_backup_schedule_failed
            unless on (job, instance) (coffer_fe_raft_leading == 0 and on (job) coffer_fe_raft_leading == 1)
          ) == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Backup schedule {{ $labels.schedule }} is failing
          description: Read LastError in SHOW BACKUP SCHEDULES.

      - alert: CofferBackupBlocked
        expr: |
          max by (job, database, cause) (
            coffer_fe_backup_health{cause=~"stalled|unwritable"}
            unless on (job, instance) (coffer_fe_raft_leading == 0 and on (job) coffer_fe_raft_leading == 1)
          ) == 1
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: Backups of database {{ $labels.database }} are blocked ({{ $labels.cause }})
          description: Read Detail in SHOW PROC "/protection".

      - alert: CofferBackupDamaged
        expr: |
          max by (job, repository) (
            coffer_fe_damaged_snapshots
            unless on (job, instance) (coffer_fe_raft_leading == 0 and on (job) coffer_fe_raft_leading == 1)
          ) > 0
        labels: { severity: critical }
        annotations:
          summary: Repository {{ $labels.repository }} has damaged snapshots
          description: Read Damage in SHOW VERIFY, and run REPAIR SNAPSHOT soon.

      - alert: CofferNodeDown
        expr: up{job=~"coffer.*"} == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: Prometheus cannot scrape {{ $labels.instance }}
          description: Check the process, the network and the metrics token.

      - alert: CofferLinkFailing
        expr: max by (job, from, to) (max_over_time(coffer_fe_link_failing[1m])) == 1
        for: 3m
        labels: { severity: warning }
        annotations:
          summary: The link from {{ $labels.from }} to {{ $labels.to }} fails
          description: SHOW PROC "/links" gives the cause.

      - alert: CofferNoLeader
        expr: count by (job) (up{job=~"coffer.*"}) unless on (job) coffer_fe_raft_leading == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: No frontend is the leader, so statements and backups cannot run
          description: Start a majority of the frontends, and check that they reach each other.

      - alert: CofferDiskFailed
        expr: coffer_be_disk_usable == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: Data directory {{ $labels.path }} on {{ $labels.instance }} has failed
          description: Check the disk and the backend's log.

      - alert: CofferDiskFull
        expr: coffer_be_disk_bytes{kind="available"} / ignoring (kind) coffer_be_disk_bytes{kind="total"} < 0.15
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Data directory {{ $labels.path }} on {{ $labels.instance }} is over 85% full
          description: Add a disk or a backend.

      - alert: CofferReplicaDamaged
        expr: coffer_be_bad_tablets > 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: Backend {{ $labels.instance }} has had corrupt replicas for an hour
          description: Automatic repair has not replaced them. See ADMIN SHOW REPLICA STATUS.

  # For the file of `cofferctl native --metrics-file`. These limits suit daily backups.
  - name: coffer-native
    rules:
      - alert: CofferNativeBackupOld
        expr: time() - coffer_native_newest_backup_timestamp_seconds > 36 * 3600
        labels: { severity: critical }
        annotations:
          summary: The vault has no sound backup of {{ $labels.database }} from {{ $labels.source }} within 36 hours
          description: Check SHOW BACKUP in the cluster, and that cofferctl native still runs.

      - alert: CofferNativeRunFailed
        expr: coffer_native_last_run_exit_code != 0
        labels: { severity: warning }
        annotations:
          summary: The last run of cofferctl native for {{ $labels.run }} has failed or found damage
          description: See its output.
