# Prometheus alerting rules, one for each condition that needs an operator. `job` is the job name in your scrape
# configuration (see monitoring.md). Tested by alerts-test.yml.
groups:
  - name: microcluster
    rules:
      # A failed scrape marks a member's other series as stale, so these two rules look back in time.
      - alert: MicroclusterDown
        expr: max by (job) (up) == 0 and on (job) group by (job) (last_over_time(microcluster_build_info[7d]))
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Prometheus cannot scrape any member of the cluster {{ $labels.job }}
          description: >-
            All members are down, or Prometheus has an expired token or an outdated cluster.crt. Its Targets page
            shows the cause.
      - alert: MicroclusterMemberDown
        expr: up == 0 and on (job) group by (job) (last_over_time(microcluster_build_info[7d]))
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is down"
          description: Start the daemon, or remove the member with `microctl cluster remove NAME --force`.
      - alert: MicroclusterNoQuorum
        expr: max by (job) (microcluster_raft_has_quorum) == 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: The cluster {{ $labels.job }} has no quorum and rejects writes
          description: A majority of the voters is unreachable. Start the members that are down.
      - alert: MicroclusterMemberUnreachable
        expr: microcluster_members_unreachable > 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: The leader cannot reach {{ $value }} members
          description: "`microctl cluster list` shows them."
      - alert: MicroclusterDiskHangs
        expr: microcluster_members_hanging > 0
        for: 30s
        labels:
          severity: warning
        annotations:
          summary: "Members with a stalled disk: {{ $value }}"
          description: They respond, but cannot write to disk. `microctl status` lists them.
      - alert: MicroclusterLeaderChangesOften
        expr: max by (job) (changes(microcluster_raft_term[15m])) > 3
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The cluster {{ $labels.job }} has frequent leader elections
          description: The network or a disk is slow. Compare the disk sync latency of all members.
      - alert: MicroclusterFollowerBehind
        expr: microcluster_raft_follower_lag_entries > 10000
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.member }} is {{ $value }} log entries behind the leader"
          description: Check its disk and its network.
      - alert: MicroclusterSlowDisk
        expr: >-
          histogram_quantile(0.99, sum by (job, instance, le) (rate(microcluster_log_sync_seconds_bucket[5m]))) > 0.25
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The disk of {{ $labels.instance }} is slow
          description: The p99 disk sync latency is {{ $value | humanizeDuration }}, which delays writes.
      - alert: MicroclusterWritesWait
        expr: >-
          histogram_quantile(0.9, sum by (job, le) (rate(microcluster_write_lock_wait_seconds_bucket[5m]))) > 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Writes in the cluster {{ $labels.job }} wait for the write lock
          description: One in ten waits for more than a second. `microctl sql --running` shows the holder.
      - alert: MicroclusterDiskFull
        expr: microcluster_disk_free_bytes < clamp(microcluster_disk_size_bytes * 0.05, 1e9, 5e9)
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: The disk of {{ $labels.instance }} is almost full
          description: Free disk space. Below 64 MiB, the member rejects writes.
      - alert: MicroclusterApplyBlocked
        expr: microcluster_apply_blocked > 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} cannot apply a committed write"
          description: It lacks disk space or memory, or meets I/O errors. `microctl status` says what it needs.
      - alert: MicroclusterCertificateEnds
        # A short-lived certificate is due in the last quarter of its lifetime.
        expr: >-
          microcluster_certificate_expiry_timestamp_seconds - time() < 30 * 86400
          unless microcluster_certificate_expiry_timestamp_seconds - time()
          >= (microcluster_certificate_expiry_timestamp_seconds - microcluster_certificate_start_timestamp_seconds) / 4
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: The certificate {{ $labels.certificate }} of {{ $labels.instance }} expires soon
          description: "It expires in {{ $value | humanizeDuration }}. See `microctl certificates --help`."
      - alert: MicroclusterAccessEnds
        expr: max by (job) (microcluster_credentials_ending) > 0
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "Users of {{ $labels.job }} with expiring or expired credentials: {{ $value }}"
          description: "`microctl status` lists them. Prometheus's own token may be affected."
      - alert: MicroclusterBackupFails
        expr: microcluster_backup_failed > 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has a failed or overdue backup"
          description: "`microctl status` shows the cause."
      - alert: MicroclusterBucketFails
        expr: max by (job) (microcluster_bucket_failed) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Backup uploads of {{ $labels.job }} to S3 are failing
          description: "`microctl status` shows the cause."
      - alert: MicroclusterBucketHasGap
        expr: max by (job) (microcluster_bucket_gap_timestamp_seconds > 0) > time() - 3600
        labels:
          severity: warning
        annotations:
          summary: The log of {{ $labels.job }} in S3 has a gap
          description: "`microctl backup list` shows the restorable time ranges."
      - alert: MicroclusterBucketLostObjects
        expr: max by (job) (microcluster_bucket_loss_timestamp_seconds > 0) > time() - 86400
        labels:
          severity: critical
        annotations:
          summary: Backups of {{ $labels.job }} have disappeared from S3
          description: "`microctl status` shows which ones."
      - alert: MicroclusterBucketHasForeignWriter
        expr: max by (job) (microcluster_bucket_foreign_writer_timestamp_seconds > 0) > time() - 86400
        labels:
          severity: critical
        annotations:
          summary: Another cluster has written to the S3 prefix of {{ $labels.job }}
          description: "`microctl status` shows what happened."
      - alert: MicroclusterBucketSettingsDiffer
        expr: max by (job) (microcluster_bucket_settings_differ) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: A failover would change or stop the S3 backups of {{ $labels.job }}
          description: "`microctl status` shows the member and its settings."
      - alert: MicroclusterIssuerFails
        expr: microcluster_issuer_failed > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot fetch the keys of the OIDC issuer {{ $labels.issuer }}"
          description: "`microctl status` shows the cause."
      - alert: MicroclusterCheckFails
        expr: microcluster_check_ok == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The health check {{ $labels.check }} of {{ $labels.instance }} is failing
          description: "`microctl status` shows the cause."
      - alert: MicroclusterRefusesRequests
        expr: sum by (job, instance) (rate(microcluster_http_requests_total{code="429"}[5m])) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} rejects requests with 429 because it is overloaded"
          description: Spread the clients over more members, or raise `--requests`.
      - alert: MicroclusterHasProblem
        expr: max by (job, kind) (microcluster_problems) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The cluster {{ $labels.job }} has a problem of the kind {{ $labels.kind }}
          description: "`microctl status` shows the cause and the remedy, on the member that exports the problem."
      - alert: MicroclusterMemberRebuilt
        expr: increase(microcluster_rebuilds_total[1d]) > 0
        labels:
          severity: warning
        annotations:
          summary: The database of {{ $labels.instance }} was rebuilt
          description: "`microctl events` shows the reason. Check the disk of that member."
