# Alerts for Prometheus: one for each thing that somebody has to act on. `job` is the name of the job in your scrape
# configuration: see monitoring.md. Tested by alerts-test.yml.
groups:
  - name: microcluster
    rules:
      # A failed scrape ends all other series of a member, so these two look back.
      - alert: MicroclusterDown
        expr: max by (job) (up) == 0 and on (job) group by (job) (last_over_time(microcluster_build_info[7d]))
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: No member of the cluster {{ $labels.job }} answers Prometheus
          description: >-
            All members are down, or they refuse Prometheus: its token has ended, or it has an old cluster.crt. The page
            Targets of Prometheus says which.
      - alert: MicroclusterMemberDown
        expr: up == 0 and on (job) group by (job) (last_over_time(microcluster_build_info[7d]))
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: Start the daemon, or remove the member with `microctl cluster remove NAME --force`.
      - alert: MicroclusterNoQuorum
        expr: max by (job) (microcluster_raft_has_quorum) == 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: The cluster {{ $labels.job }} takes no writes
          description: No member reaches a majority of the voters. Start the members that are down.
      - alert: MicroclusterMemberUnreachable
        expr: microcluster_members_unreachable > 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: The leader does not reach {{ $value }} members
          description: "`microctl cluster list` names them."
      - alert: MicroclusterDiskHangs
        expr: microcluster_members_hanging > 0
        for: 30s
        labels:
          severity: warning
        annotations:
          summary: "Members whose disks hang: {{ $value }}"
          description: They answer, but store nothing. `microctl status` names them.
      - alert: MicroclusterLeaderChangesOften
        expr: max by (job) (changes(microcluster_raft_term[15m])) > 3
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The cluster {{ $labels.job }} elects a leader again and again
          description: A network or a disk is slow. Compare the times of the syncs on all members.
      - alert: MicroclusterFollowerBehind
        expr: microcluster_raft_follower_lag_entries > 10000
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.member }} lacks {{ $value }} log entries"
          description: Look at its disk and its network.
      - alert: MicroclusterSlowDisk
        expr: >-
          histogram_quantile(0.99, sum by (job, instance, le) (rate(microcluster_log_sync_seconds_bucket[5m]))) > 0.25
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The disk of {{ $labels.instance }} is slow
          description: One of a hundred syncs takes longer than {{ $value | humanizeDuration }}. Writes wait for them.
      - alert: MicroclusterDiskFull
        expr: microcluster_disk_free_bytes < clamp(microcluster_disk_size_bytes * 0.05, 1e9, 5e9)
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: The disk of {{ $labels.instance }} is almost full
          description: Free some space. With less than 64 MiB a member takes no writes.
      - alert: MicroclusterCertificateEnds
        expr: microcluster_certificate_expiry_timestamp_seconds - time() < 30 * 86400
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: The certificate {{ $labels.certificate }} of {{ $labels.instance }} ends soon
          description: "{{ $value | humanizeDuration }} are left. See `microctl certificates --help`."
      - alert: MicroclusterAccessEnds
        expr: max by (job) (microcluster_credentials_ending) > 0
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "Users of {{ $labels.job }} whose access ends soon, or has ended: {{ $value }}"
          description: "`microctl status` names them. One of them may be Prometheus."
      - alert: MicroclusterBackupFails
        expr: microcluster_backup_failed > 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has no new backup"
          description: "`microctl status` says why."
      - alert: MicroclusterBucketFails
        expr: max by (job) (microcluster_bucket_failed) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The backups of {{ $labels.job }} do not reach S3
          description: "`microctl status` says why."
      - alert: MicroclusterBucketHasGap
        expr: max by (job) (microcluster_bucket_gap_timestamp_seconds > 0) > time() - 3600
        labels:
          severity: warning
        annotations:
          summary: The log of {{ $labels.job }} in S3 has a gap
          description: "`microctl backup list` shows the moments that can be restored."
      - alert: MicroclusterIssuerFails
        expr: microcluster_issuer_failed > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot read the keys of the issuer {{ $labels.issuer }}"
          description: "`microctl status` says why."
      - alert: MicroclusterCheckFails
        expr: microcluster_check_ok == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The check {{ $labels.check }} of {{ $labels.instance }} fails
          description: "`microctl status` says why."
      - alert: MicroclusterRefusesRequests
        expr: sum by (job, instance) (rate(microcluster_http_requests_total{code="429"}[5m])) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has too many requests at the same time"
          description: Spread the clients over more members, or raise `--requests`.
