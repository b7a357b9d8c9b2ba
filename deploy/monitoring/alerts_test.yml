# Run with `promtool test rules alerts_test.yml`.
rule_files: [alerts.yml]
evaluation_interval: 1m

tests:
  - name: a backup is overdue after 36 hours, until the next one succeeds
    interval: 1m
    input_series:
      - series: 'coffer_fe_raft_leading{job="coffer", instance="fe1"}'
        values: 1x30
      - series: 'coffer_fe_last_backup_age_seconds{job="coffer", instance="fe1", database="shop"}'
        values: 129000+60x20 0+60x9
      - series: 'coffer_fe_last_backup_age_seconds{job="coffer", instance="fe1", database="logs"}'
        values: 0+60x30
    alert_rule_test:
      - { eval_time: 15m, alertname: CofferBackupOverdue, exp_alerts: [] }
      - eval_time: 16m
        alertname: CofferBackupOverdue
        exp_alerts: &BackupOverdue
          - exp_labels: { job: coffer, severity: critical, database: shop }
            exp_annotations:
              summary: Database shop has had no successful backup for over 36 hours
              description: SHOW BACKUP and SHOW BACKUP SCHEDULES give the cause.
      - { eval_time: 21m, alertname: CofferBackupOverdue, exp_alerts: [] }

  - name: a failed job alerts until the next one of its kind succeeds
    interval: 1m
    input_series:
      - series: 'coffer_fe_raft_leading{job="coffer", instance="fe1"}'
        values: 1x30
      - series: 'coffer_fe_last_job_failed{job="coffer", instance="fe1", database="shop", kind="backup"}'
        values: 0 0 1 1 0
      - series: 'coffer_fe_last_job_failed{job="coffer", instance="fe1", database="shop", kind="restore"}'
        values: 0x4
    alert_rule_test:
      - { eval_time: 1m, alertname: CofferJobFailed, exp_alerts: [] }
      - eval_time: 2m
        alertname: CofferJobFailed
        exp_alerts: &JobFailed
          - exp_labels: { job: coffer, severity: warning, database: shop, kind: backup }
            exp_annotations:
              summary: The last backup of database shop failed or was cancelled
              description: Read Status in SHOW BACKUP or SHOW RESTORE.
      - { eval_time: 4m, alertname: CofferJobFailed, exp_alerts: [] }

  - name: a schedule alerts only if it keeps failing
    interval: 1m
    input_series:
      - series: 'coffer_fe_raft_leading{job="coffer", instance="fe1"}'
        values: 1x30
      - series: 'coffer_fe_backup_schedule_failed{job="coffer", instance="fe1", schedule="hourly"}'
        values: 1x4 0 1x14 0
    alert_rule_test:
      - { eval_time: 15m, alertname: CofferScheduleFailed, exp_alerts: [] }
      - eval_time: 16m
        alertname: CofferScheduleFailed
        exp_alerts: &ScheduleFailed
          - exp_labels: { job: coffer, severity: warning, schedule: hourly }
            exp_annotations:
              summary: Backup schedule hourly is failing
              description: Read LastError in SHOW BACKUP SCHEDULES.
      - { eval_time: 21m, alertname: CofferScheduleFailed, exp_alerts: [] }

  - name: a lasting stall alerts, and a pause does not
    interval: 1m
    input_series:
      - series: 'coffer_fe_raft_leading{job="coffer", instance="fe1"}'
        values: 1x30
      - series: 'coffer_fe_backup_health{job="coffer", instance="fe1", database="shop", cause="stalled"}'
        values: 1x6 0
      - series: 'coffer_fe_backup_health{job="coffer", instance="fe1", database="shop", cause="paused"}'
        values: 1x30
    alert_rule_test:
      - { eval_time: 4m, alertname: CofferBackupBlocked, exp_alerts: [] }
      - eval_time: 5m
        alertname: CofferBackupBlocked
        exp_alerts: &BackupBlocked
          - exp_labels: { job: coffer, severity: critical, database: shop, cause: stalled }
            exp_annotations:
              summary: Backups of database shop are blocked (stalled)
              description: Read Detail in SHOW PROC "/protection".
      - { eval_time: 7m, alertname: CofferBackupBlocked, exp_alerts: [] }

  - name: damage alerts at once, until it is repaired
    interval: 1m
    input_series:
      - series: 'coffer_fe_raft_leading{job="coffer", instance="fe1"}'
        values: 1x30
      - series: 'coffer_fe_damaged_snapshots{job="coffer", instance="fe1", repository="safe"}'
        values: 0 2 2 0
    alert_rule_test:
      - { eval_time: 0m, alertname: CofferBackupDamaged, exp_alerts: [] }
      - eval_time: 1m
        alertname: CofferBackupDamaged
        exp_alerts: &BackupDamaged
          - exp_labels: { job: coffer, severity: critical, repository: safe }
            exp_annotations:
              summary: Repository safe has damaged snapshots
              description: Read Damage in SHOW VERIFY, and run REPAIR SNAPSHOT soon.
      - { eval_time: 3m, alertname: CofferBackupDamaged, exp_alerts: [] }

  - name: each backup alert keeps firing once while the leader dies at 16m and fe2 takes over at 17m
    interval: 1m
    input_series:
      - series: 'coffer_fe_raft_leading{job="coffer", instance="fe1"}'
        values: 1x15 stale
      - series: 'coffer_fe_raft_leading{job="coffer", instance="fe2"}'
        values: 0x16 1x8
      - series: 'coffer_fe_raft_leading{job="coffer", instance="fe3"}'
        values: 0x25
      - series: 'up{job="coffer", instance="fe1"}'
        values: 1x15 0x9
      - series: 'up{job="coffer", instance="fe2"}'
        values: 1x25
      - series: 'coffer_fe_last_backup_age_seconds{job="coffer", instance="fe1", database="shop"}'
        values: 200000x15 stale
      - series: 'coffer_fe_last_backup_age_seconds{job="coffer", instance="fe2", database="shop"}'
        values: 200000x25
      - series: 'coffer_fe_last_backup_age_seconds{job="coffer", instance="fe3", database="shop"}'
        values: 200000x25
      - series: 'coffer_fe_last_job_failed{job="coffer", instance="fe1", database="shop", kind="backup"}'
        values: 1x15 stale
      - series: 'coffer_fe_last_job_failed{job="coffer", instance="fe2", database="shop", kind="backup"}'
        values: 1x25
      - series: 'coffer_fe_last_job_failed{job="coffer", instance="fe3", database="shop", kind="backup"}'
        values: 1x25
      - series: 'coffer_fe_backup_schedule_failed{job="coffer", instance="fe1", schedule="hourly"}'
        values: 1x15 stale
      - series: 'coffer_fe_backup_schedule_failed{job="coffer", instance="fe2", schedule="hourly"}'
        values: 1x25
      - series: 'coffer_fe_backup_schedule_failed{job="coffer", instance="fe3", schedule="hourly"}'
        values: 1x25
      - series: 'coffer_fe_damaged_snapshots{job="coffer", instance="fe1", repository="safe"}'
        values: 2x15 stale
      - series: 'coffer_fe_damaged_snapshots{job="coffer", instance="fe2", repository="safe"}'
        values: 2x25
      - series: 'coffer_fe_damaged_snapshots{job="coffer", instance="fe3", repository="safe"}'
        values: 2x25
    alert_rule_test:
      - { eval_time: 15m, alertname: CofferBackupOverdue, exp_alerts: *BackupOverdue }
      - { eval_time: 16m, alertname: CofferBackupOverdue, exp_alerts: *BackupOverdue }
      - { eval_time: 17m, alertname: CofferBackupOverdue, exp_alerts: *BackupOverdue }
      - { eval_time: 15m, alertname: CofferJobFailed, exp_alerts: *JobFailed }
      - { eval_time: 16m, alertname: CofferJobFailed, exp_alerts: *JobFailed }
      - { eval_time: 17m, alertname: CofferJobFailed, exp_alerts: *JobFailed }
      - { eval_time: 15m, alertname: CofferScheduleFailed, exp_alerts: *ScheduleFailed }
      - { eval_time: 16m, alertname: CofferScheduleFailed, exp_alerts: *ScheduleFailed }
      - { eval_time: 17m, alertname: CofferScheduleFailed, exp_alerts: *ScheduleFailed }
      - { eval_time: 15m, alertname: CofferBackupDamaged, exp_alerts: *BackupDamaged }
      - { eval_time: 16m, alertname: CofferBackupDamaged, exp_alerts: *BackupDamaged }
      - { eval_time: 17m, alertname: CofferBackupDamaged, exp_alerts: *BackupDamaged }
      - { eval_time: 16m, alertname: CofferNoLeader, exp_alerts: [] }
      - { eval_time: 17m, alertname: CofferNoLeader, exp_alerts: [] }

  - name: a former leader that is cut off raises no alert with its outdated metadata
    interval: 1m
    input_series:
      - series: 'coffer_fe_raft_leading{job="coffer", instance="fe1"}'
        values: 1 0x20
      - series: 'coffer_fe_raft_leading{job="coffer", instance="fe2"}'
        values: 0 1x20
      - series: 'coffer_fe_last_backup_age_seconds{job="coffer", instance="fe1", database="shop"}'
        values: 200000x20
      - series: 'coffer_fe_last_job_failed{job="coffer", instance="fe1", database="shop", kind="backup"}'
        values: 1x20
      - series: 'coffer_fe_backup_schedule_failed{job="coffer", instance="fe1", schedule="hourly"}'
        values: 1x20
      - series: 'coffer_fe_damaged_snapshots{job="coffer", instance="fe1", repository="safe"}'
        values: 2x20
      - series: 'coffer_fe_last_backup_age_seconds{job="coffer", instance="fe2", database="shop"}'
        values: 60x20
      - series: 'coffer_fe_last_job_failed{job="coffer", instance="fe2", database="shop", kind="backup"}'
        values: 0x20
      - series: 'coffer_fe_backup_schedule_failed{job="coffer", instance="fe2", schedule="hourly"}'
        values: 0x20
      - series: 'coffer_fe_damaged_snapshots{job="coffer", instance="fe2", repository="safe"}'
        values: 0x20
    alert_rule_test:
      - { eval_time: 20m, alertname: CofferBackupOverdue, exp_alerts: [] }
      - { eval_time: 20m, alertname: CofferJobFailed, exp_alerts: [] }
      - { eval_time: 20m, alertname: CofferScheduleFailed, exp_alerts: [] }
      - { eval_time: 20m, alertname: CofferBackupDamaged, exp_alerts: [] }

  - name: a node is down after two minutes; restarts and other jobs do not count
    interval: 1m
    input_series:
      - series: 'up{job="coffer", instance="be1"}'
        values: 1 0 1 0 0 0 1
      - series: 'up{job="node", instance="host1"}'
        values: 0x6
    alert_rule_test:
      - { eval_time: 1m, alertname: CofferNodeDown, exp_alerts: [] }
      - { eval_time: 4m, alertname: CofferNodeDown, exp_alerts: [] }
      - eval_time: 5m
        alertname: CofferNodeDown
        exp_alerts: &NodeDown
          - exp_labels: { job: coffer, severity: critical, instance: be1 }
            exp_annotations:
              summary: Prometheus cannot scrape be1
              description: Check the process, the network and the metrics token.
      - { eval_time: 6m, alertname: CofferNodeDown, exp_alerts: [] }

  - name: no leader, first without a quorum and then without any frontend, although another cluster has one
    interval: 1m
    input_series:
      - series: 'up{job="coffer", instance="fe1"}'
        values: 1x3 0x2
      - series: 'coffer_fe_raft_leading{job="coffer", instance="fe1"}'
        values: 1 1 0 0 stale
      - series: 'up{job="coffer-test", instance="fe9"}'
        values: 1x6
      - series: 'coffer_fe_raft_leading{job="coffer-test", instance="fe9"}'
        values: 1x6
    alert_rule_test:
      - { eval_time: 2m, alertname: CofferNoLeader, exp_alerts: [] }
      - eval_time: 3m
        alertname: CofferNoLeader
        exp_alerts: &NoLeader
          - exp_labels: { job: coffer, severity: critical }
            exp_annotations:
              summary: No frontend is the leader, so statements and backups cannot run
              description: Start a majority of the frontends, and check that they reach each other.
      - { eval_time: 6m, alertname: CofferNoLeader, exp_alerts: *NoLeader }

  - name: a disk fails
    interval: 1m
    input_series:
      - series: 'coffer_be_disk_usable{job="coffer", instance="be1", path="/data1"}'
        values: 1 0 0 1
    alert_rule_test:
      - { eval_time: 1m, alertname: CofferDiskFailed, exp_alerts: [] }
      - eval_time: 2m
        alertname: CofferDiskFailed
        exp_alerts: &DiskFailed
          - exp_labels: { job: coffer, severity: critical, instance: be1, path: /data1 }
            exp_annotations:
              summary: Data directory /data1 on be1 has failed
              description: Check the disk and the backend's log.
      - { eval_time: 3m, alertname: CofferDiskFailed, exp_alerts: [] }

  - name: a disk fills up
    interval: 1m
    input_series:
      - series: 'coffer_be_disk_bytes{job="coffer", kind="total", instance="be1", path="/data1"}'
        values: 100x30
      - series: 'coffer_be_disk_bytes{job="coffer", kind="available", instance="be1", path="/data1"}'
        values: 15x10 14x15 40
      - series: 'coffer_be_disk_bytes{job="coffer", kind="trash", instance="be1", path="/data1"}'
        values: 0x30
    alert_rule_test:
      - { eval_time: 20m, alertname: CofferDiskFull, exp_alerts: [] }
      - eval_time: 21m
        alertname: CofferDiskFull
        exp_alerts: &DiskFull
          - exp_labels: { job: coffer, severity: warning, instance: be1, path: /data1 }
            exp_annotations:
              summary: Data directory /data1 on be1 is over 85% full
              description: Add a disk or a backend.
      - { eval_time: 27m, alertname: CofferDiskFull, exp_alerts: [] }

  - name: corrupt replicas alert only if repair does not replace them
    interval: 1m
    input_series:
      - series: 'coffer_be_bad_tablets{job="coffer", instance="be1"}'
        values: 1x70
      - series: 'coffer_be_bad_tablets{job="coffer", instance="be2"}'
        values: 3x10 0x60
    alert_rule_test:
      - { eval_time: 59m, alertname: CofferReplicaDamaged, exp_alerts: [] }
      - eval_time: 60m
        alertname: CofferReplicaDamaged
        exp_alerts: &ReplicaDamaged
          - exp_labels: { job: coffer, severity: warning, instance: be1 }
            exp_annotations:
              summary: Backend be1 has had corrupt replicas for an hour
              description: Automatic repair has not replaced them. See ADMIN SHOW REPLICA STATUS.

  - name: a bad link alerts once, also across a change of the leader
    interval: 15s
    input_series:
      - series: 'coffer_fe_link_failing{job="coffer", instance="fe1", from="backend be1:9050", to="broker br1:8000"}'
        values: 1x6 stale
      - series: 'coffer_fe_link_failing{job="coffer", instance="fe2", from="backend be1:9050", to="broker br1:8000"}'
        values: _x8 1x12 stale
    alert_rule_test:
      - { eval_time: 2m, alertname: CofferLinkFailing, exp_alerts: [] }
      - eval_time: 3m
        alertname: CofferLinkFailing
        exp_alerts: &LinkFailing
          - exp_labels: { job: coffer, severity: warning, from: "backend be1:9050", to: "broker br1:8000" }
            exp_annotations:
              summary: The link from backend be1:9050 to broker br1:8000 fails
              description: SHOW PROC "/links" gives the cause.
      - { eval_time: 8m, alertname: CofferLinkFailing, exp_alerts: [] }

  - name: a native run fails, and then its backups grow old
    interval: 1h
    input_series:
      - series: 'coffer_native_newest_backup_timestamp_seconds{run="r", source="repo", database="shop"}'
        values: 0x40
      - series: 'coffer_native_last_run_exit_code{run="r"}'
        values: 0 4
    alert_rule_test:
      - { eval_time: 0h, alertname: CofferNativeRunFailed, exp_alerts: [] }
      - eval_time: 1h
        alertname: CofferNativeRunFailed
        exp_alerts: &NativeRunFailed
          - exp_labels: { severity: warning, run: r }
            exp_annotations:
              summary: The last run of cofferctl native for r has failed or found damage
              description: See its output.
      - { eval_time: 36h, alertname: CofferNativeBackupOld, exp_alerts: [] }
      - eval_time: 37h
        alertname: CofferNativeBackupOld
        exp_alerts: &NativeBackupOld
          - exp_labels: { severity: critical, run: r, source: repo, database: shop }
            exp_annotations:
              summary: The vault has no sound backup of shop from repo within 36 hours
              description: Check SHOW BACKUP in the cluster, and that cofferctl native still runs.
