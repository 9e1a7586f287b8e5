# promtool test rules alerts-test.yml
# Checks the delays, labels and texts of the rules. tests/incidents checks which ones fire on real daemons.
rule_files: [alerts.yml]
evaluation_interval: 30s
tests:
  - interval: 30s
    input_series:
      - series: up{job="db", instance="a"}
        values: 1x40
      - series: up{job="db", instance="b"}
        values: 1x10 0x30
      - series: up{job="other", instance="c"}
        values: 0x40
      - series: microcluster_build_info{job="db", instance="a"}
        values: 1x40
      - series: microcluster_raft_has_quorum{job="db", instance="a"}
        values: 1x20 0x20
      - series: microcluster_disk_free_bytes{job="db", instance="a"}
        values: 5e9x40
      - series: microcluster_disk_size_bytes{job="db", instance="a"}
        values: 5e10x40
      - series: microcluster_certificate_expiry_timestamp_seconds{job="db", instance="a", certificate="cluster"}
        values: 8640000x40
      - series: microcluster_problems{job="db", instance="a", kind="disk_hangs"}
        values: 0x20 1x20
      - series: microcluster_apply_blocked{job="db", instance="a"}
        values: 0x20 1x20
      - series: microcluster_write_lock_wait_seconds_bucket{job="db", instance="a", le="1.0"}
        values: 0+10x10 100x30
      - series: microcluster_write_lock_wait_seconds_bucket{job="db", instance="a", le="5.0"}
        values: 0+10x40
      - series: microcluster_write_lock_wait_seconds_bucket{job="db", instance="a", le="+Inf"}
        values: 0+10x40
    alert_rule_test:
      - eval_time: 12m
        alertname: MicroclusterWritesWait
      - eval_time: 20m
        alertname: MicroclusterWritesWait
        exp_alerts:
          - exp_labels: { severity: warning, job: db }
            exp_annotations:
              runbook: doc/troubleshooting.md#writes-are-slow
              summary: Writes in the cluster db wait for the write lock
              description: One in ten waits for more than a second. `microctl sql --running` shows the holder.
      - eval_time: 10m
        alertname: MicroclusterApplyBlocked
      - eval_time: 15m
        alertname: MicroclusterApplyBlocked
        exp_alerts:
          - exp_labels: { severity: critical, job: db, instance: a }
            exp_annotations:
              runbook: doc/repair.md#a-member-cannot-apply-a-write
              summary: a cannot apply a committed write
              description: It lacks disk space or memory, or meets I/O errors. `microctl status` says what it needs.
      - eval_time: 10m
        alertname: MicroclusterDown
      - eval_time: 10m
        alertname: MicroclusterDiskHangs
      - eval_time: 15m
        alertname: MicroclusterDiskHangs
        exp_alerts:
          - exp_labels: { severity: warning, job: db, instance: a }
            exp_annotations:
              runbook: doc/problems.md#disk_hangs
              summary: "Members with a stalled disk: 1"
              description: They respond, but cannot write to disk. `microctl status` lists them.
      - eval_time: 4m
        alertname: MicroclusterMemberDown
      - eval_time: 10m
        alertname: MicroclusterMemberDown
        exp_alerts:
          - exp_labels: { severity: warning, job: db, instance: b }
            exp_annotations:
              runbook: doc/problems.md#unresponsive
              summary: b is down
              description: Start the daemon, or remove the member with `microctl cluster remove NAME --force`.
      - eval_time: 10m
        alertname: MicroclusterNoQuorum
      - eval_time: 15m
        alertname: MicroclusterNoQuorum
        exp_alerts:
          - exp_labels: { severity: critical, job: db }
            exp_annotations:
              runbook: doc/problems.md#no_quorum
              summary: The cluster db has no quorum and rejects writes
              description: A majority of the voters is unreachable. Start the members that are down.
      - eval_time: 15m
        alertname: MicroclusterDiskFull
      - eval_time: 15m
        alertname: MicroclusterCertificateEnds
  # Two certificates for seven days: a new one, and one with a day left.
  - interval: 1m
    input_series:
      - series: microcluster_certificate_start_timestamp_seconds{instance="new", certificate="server"}
        values: 0x70
      - series: microcluster_certificate_expiry_timestamp_seconds{instance="new", certificate="server"}
        values: 604800x70
      - series: microcluster_certificate_start_timestamp_seconds{instance="old", certificate="server"}
        values: -514200x70
      - series: microcluster_certificate_expiry_timestamp_seconds{instance="old", certificate="server"}
        values: 90600x70
    alert_rule_test:
      - eval_time: 70m
        alertname: MicroclusterCertificateEnds
        exp_alerts:
          - exp_labels: { severity: warning, instance: old, certificate: server }
            exp_annotations:
              runbook: doc/problems.md#certificate
              summary: The certificate server of old expires soon
              description: "It expires in 1d 0h 0m 0s. See `microctl certificates --help`."
  # All members are down, or reject Prometheus: a failed scrape marks their series as stale.
  - interval: 30s
    input_series:
      - series: up{job="db", instance="a"}
        values: 1x10 0x60
      - series: up{job="db", instance="b"}
        values: 1x10 0x60
      - series: up{job="other", instance="c"}
        values: 0x70
      - series: microcluster_build_info{job="db", instance="a"}
        values: 1x10 stale _x60
      - series: microcluster_build_info{job="db", instance="b"}
        values: 1x10 stale _x60
      - series: microcluster_raft_has_quorum{job="db", instance="a"}
        values: 1x10 stale _x60
    alert_rule_test:
      - eval_time: 5m
        alertname: MicroclusterDown
      - eval_time: 30m
        alertname: MicroclusterDown
        exp_alerts:
          - exp_labels: { severity: critical, job: db }
            exp_annotations:
              runbook: doc/monitoring.md#prometheus-metrics
              summary: Prometheus cannot scrape any member of the cluster db
              description: >-
                All members are down, or Prometheus has an expired token or an outdated trust.pem. Its Targets page
                shows the cause.
      - eval_time: 30m
        alertname: MicroclusterMemberDown
  - interval: 5m
    input_series:
      - series: microcluster_credentials_ending{job="db", instance="a"}
        values: 0x10 2x20
      - series: microcluster_credentials_ending{job="db", instance="b"}
        values: 0x10 2x20
      - series: microcluster_backup_failed{job="db", instance="b"}
        values: 0x10 1x20
    alert_rule_test:
      - eval_time: 50m
        alertname: MicroclusterBackupFails
      - eval_time: 150m
        alertname: MicroclusterBackupFails
        exp_alerts:
          - exp_labels: { severity: warning, job: db, instance: b }
            exp_annotations:
              runbook: doc/problems.md#backup
              summary: b has a failed or overdue backup
              description: "`microctl status` shows the cause."
      - eval_time: 150m
        alertname: MicroclusterAccessEnds
        exp_alerts:
          - exp_labels: { severity: warning, job: db }
            exp_annotations:
              runbook: doc/problems.md#access
              summary: "Users of db with expiring or expired credentials: 2"
              description: "`microctl status` lists them. Prometheus's own token may be affected."
  - interval: 5m
    input_series:
      - series: microcluster_bucket_failed{job="db", instance="a"}
        values: 0x3 1x3 0x30
      - series: microcluster_bucket_gap_timestamp_seconds{job="db", instance="a"}
        values: 0x7 2400x30
      - series: microcluster_issuer_failed{job="db", instance="a", issuer="corp"}
        values: 0x3 1x3 0x30
    alert_rule_test:
      - eval_time: 30m
        alertname: MicroclusterBucketFails
        exp_alerts:
          - exp_labels: { severity: warning, job: db }
            exp_annotations:
              runbook: doc/problems.md#bucket
              summary: Backup uploads of db to S3 are failing
              description: "`microctl status` shows the cause."
      - eval_time: 30m
        alertname: MicroclusterIssuerFails
        exp_alerts:
          - exp_labels: { severity: warning, job: db, instance: a, issuer: corp }
            exp_annotations:
              runbook: doc/problems.md#issuer
              summary: a cannot fetch the keys of the OIDC issuer corp
              description: "`microctl status` shows the cause."
      - eval_time: 30m
        alertname: MicroclusterBucketHasGap
      - eval_time: 50m
        alertname: MicroclusterBucketHasGap
        exp_alerts:
          - exp_labels: { severity: warning, job: db }
            exp_annotations:
              runbook: doc/problems.md#gap
              summary: The log of db in S3 has a gap
              description: "`microctl backup list` shows the restorable time ranges."
      - eval_time: 110m
        alertname: MicroclusterBucketHasGap
  - interval: 5m
    input_series:
      - series: microcluster_bucket_loss_timestamp_seconds{job="db", instance="a"}
        values: 0x1 600x300
      - series: microcluster_bucket_foreign_writer_timestamp_seconds{job="db", instance="a"}
        values: 0x1 600x300
      - series: microcluster_bucket_settings_differ{job="db", instance="a"}
        values: 0x1 1x6 0x290
    alert_rule_test:
      - eval_time: 5m
        alertname: MicroclusterBucketLostObjects
      - eval_time: 15m
        alertname: MicroclusterBucketSettingsDiffer
      - eval_time: 30m
        alertname: MicroclusterBucketSettingsDiffer
        exp_alerts:
          - exp_labels: { severity: warning, job: db }
            exp_annotations:
              runbook: doc/problems.md#bucket_mismatch
              summary: A failover would change or stop the S3 backups of db
              description: "`microctl status` shows the member and its settings."
      - eval_time: 23h
        alertname: MicroclusterBucketLostObjects
        exp_alerts:
          - exp_labels: { severity: critical, job: db }
            exp_annotations:
              runbook: doc/problems.md#bucket_loss
              summary: Backups of db have disappeared from S3
              description: "`microctl status` shows which ones."
      - eval_time: 23h
        alertname: MicroclusterBucketHasForeignWriter
        exp_alerts:
          - exp_labels: { severity: critical, job: db }
            exp_annotations:
              runbook: doc/problems.md#foreign_writer
              summary: Another cluster has written to the S3 prefix of db
              description: "`microctl status` shows what happened."
      - eval_time: 25h
        alertname: MicroclusterBucketHasForeignWriter
  - interval: 1m
    input_series:
      - series: microcluster_problems{job="db", instance="a", kind="corrupt"}
        values: 1x20
      - series: microcluster_problems{job="db", instance="b", kind="corrupt"}
        values: 1x20
      - series: microcluster_rebuilds_total{job="db", instance="a"}
        values: 2x20
      - series: microcluster_rebuilds_total{job="db", instance="b"}
        values: 0x5 1x14
    alert_rule_test:
      - eval_time: 10m
        alertname: MicroclusterHasProblem
        exp_alerts:
          - exp_labels: { severity: warning, job: db, kind: corrupt }
            exp_annotations:
              runbook: doc/problems.md#corrupt
              summary: The cluster db has a problem of the kind corrupt
              description: "`microctl status` shows the cause and the remedy, on the member that exports the problem."
      - eval_time: 10m
        alertname: MicroclusterMemberRebuilt
        exp_alerts:
          - exp_labels: { severity: warning, job: db, instance: b }
            exp_annotations:
              runbook: doc/repair.md#rebuilds
              summary: The database of b was rebuilt
              description: "`microctl events` shows the reason. Check the disk of that member."
  - interval: 1m
    input_series:
      - series: microcluster_problems{job="db", instance="a", kind="replicas_differ"}
        values: 1x20
    alert_rule_test:
      - eval_time: 10m
        alertname: MicroclusterHasProblem
      - eval_time: 10m
        alertname: MicroclusterReplicasDiffer
        exp_alerts:
          - exp_labels: { severity: critical, job: db }
            exp_annotations:
              runbook: doc/problems.md#replicas_differ
              summary: The members of db have different data
              description: "`microctl cluster verify` shows them, and `microctl cluster repair` makes them equal."
  # Service discovery drops all targets.
  - interval: 1m
    input_series:
      - series: up{job="db", instance="a"}
        values: 1x5 stale
      - series: microcluster_build_info{job="db", instance="a"}
        values: 1x5 stale
    promql_expr_test:
      - expr: ALERTS
        eval_time: 5m
      - expr: ALERTS
        eval_time: 30m
        exp_samples:
          - labels: ALERTS{alertname="MicroclusterDown", alertstate="firing", job="db", severity="critical"}
            value: 1
