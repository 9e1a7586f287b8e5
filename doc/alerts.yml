# Prometheus alerting rules, one for each condition that needs an operator. `job` is the job name in your scrape
# configuration (see monitoring.md). tests/incidents/README.md lists the incidents on which the rules are tested.
# The annotation `runbook` is the path of the alert's entry in the handbook.
#
# An incident fires one alert for its cause, and at most one for its effect. A rule yields to an earlier one through
# the series ALERTS, so keep their order. `changes(…) > 4` finds a condition that keeps returning, but never lasts.
groups:
  - name: microcluster
    rules:
      # A failed scrape marks a member's other series as stale, so these two rules look back in time. A target that
      # service discovery drops does not even have `up`.
      - alert: MicroclusterDown
        expr: group by (job) (last_over_time(microcluster_build_info[7d])) unless on (job) up == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          runbook: doc/monitoring.md#prometheus-metrics
          summary: Prometheus cannot scrape any member of the cluster {{ $labels.job }}
          description: >-
            All members are down, or Prometheus has an expired token or an outdated trust.pem. Its Targets page
            shows the cause.
      - alert: MicroclusterMemberDown
        expr: >-
          (up == 0 or changes(up[15m]) > 4 unless on (job, instance) changes(process_start_time_seconds[15m]) > 0)
          and on (job) group by (job) (last_over_time(microcluster_build_info[7d]))
          unless on (job) ALERTS{alertname="MicroclusterDown"}
        for: 2m
        labels:
          severity: warning
        annotations:
          runbook: doc/problems.md#unresponsive
          summary: "{{ $labels.instance }} is down"
          description: Start the daemon, or remove the member with `microctl cluster remove NAME --force`.
      - alert: MicroclusterMemberCrashed
        expr: >-
          max_over_time(microcluster_started_after_crash[15m]) == 1 and changes(process_start_time_seconds[15m]) > 0
          unless on (job, instance) max_over_time(ALERTS{alertname="MicroclusterMemberDown", alertstate="firing"}[20m])
        labels:
          severity: warning
        annotations:
          runbook: doc/monitoring.md#logs
          summary: "{{ $labels.instance }} has restarted after a crash"
          description: Check the daemon's log, and the kernel's log for an out-of-memory kill.
      - alert: MicroclusterNoQuorum
        expr: max by (job) (microcluster_raft_has_quorum) == 0
        for: 30s
        labels:
          severity: critical
        annotations:
          runbook: doc/problems.md#no_quorum
          summary: The cluster {{ $labels.job }} has no quorum and rejects writes
          description: A majority of the voters is unreachable. Start the members that are down.
      - alert: MicroclusterMemberUnreachable
        expr: >-
          (microcluster_members_unreachable > 0)
          - on (job) group_left count by (job) (up == 0) > 0
          or microcluster_members_unreachable > 0 unless on (job) up == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          runbook: doc/troubleshooting.md#a-member-is-unreachable
          summary: The leader cannot reach {{ $value }} members
          description: Prometheus does not see them down, so check the network. `microctl cluster list` shows them.
      - alert: MicroclusterDiskHangs
        # The second part finds a recent sync that took more than 5 s.
        expr: >-
          max without (kind) (microcluster_problems{kind="disk_hangs"}) > 0
          or on (job) group without (le) (
            increase(microcluster_log_sync_seconds_bucket{le="+Inf"}[5m])
            - ignoring (le) increase(microcluster_log_sync_seconds_bucket{le=~"5|5.0"}[5m]) > 0.5
          )
        for: 30s
        labels:
          severity: warning
        annotations:
          runbook: doc/problems.md#disk_hangs
          summary: "Members with a stalled disk: {{ $value }}"
          description: They respond, but cannot write to disk. `microctl status` lists them.
      - alert: MicroclusterLeaderChangesOften
        expr: round(sum by (job) (increase(microcluster_raft_unplanned_elections_total[15m]))) > 3
        for: 5m
        labels:
          severity: warning
        annotations:
          runbook: doc/high-availability.md#failover
          summary: The cluster {{ $labels.job }} has frequent leader elections
          description: The network or a disk is slow. Compare the disk sync latency of all members.
      - alert: MicroclusterSlowDisk
        expr: >-
          histogram_quantile(0.99, sum by (job, instance, le) (rate(microcluster_log_sync_seconds_bucket[5m]))) > 0.25
        for: 10m
        labels:
          severity: warning
        annotations:
          runbook: doc/high-availability.md#slow-members
          summary: The disk of {{ $labels.instance }} is slow
          description: The p99 disk sync latency is {{ $value | humanizeDuration }}, which delays writes.
      - alert: MicroclusterWritesWait
        expr: >-
          histogram_quantile(0.9, sum by (job, le) (rate(microcluster_write_lock_wait_seconds_bucket[5m]))) > 1
        for: 10m
        labels:
          severity: warning
        annotations:
          runbook: doc/troubleshooting.md#writes-are-slow
          summary: Writes in the cluster {{ $labels.job }} wait for the write lock
          description: One in ten waits for more than a second. `microctl sql --running` shows the holder.
      - alert: MicroclusterDiskFull
        expr: >-
          microcluster_disk_free_bytes < clamp(microcluster_disk_size_bytes * 0.05, 1e9, 5e9)
          or max without (kind) (microcluster_problems{kind="disk_nearly_full"}) > 0
          or max without (kind) (increase(microcluster_incidents_total{kind="disk_full"}[5m])) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          runbook: doc/repair.md#full-disks
          summary: The disk of {{ $labels.instance }} is almost full, or has just been full
          description: Free disk space or inodes. Below 64 MiB, the member rejects writes.
      - alert: MicroclusterApplyBlocked
        expr: >-
          (microcluster_apply_blocked > 0
          or max without (kind) (increase(microcluster_incidents_total{kind="apply_blocked"}[5m])) > 0)
          unless on (job, instance) (microcluster_disk_full > 0
          or increase(microcluster_incidents_total{kind="disk_full"}[6m]) > 0)
        for: 30s
        labels:
          severity: critical
        annotations:
          runbook: doc/repair.md#a-member-cannot-apply-a-write
          summary: "{{ $labels.instance }} cannot apply a committed write"
          description: It lacks disk space or memory, or meets I/O errors. `microctl status` says what it needs.
      - alert: MicroclusterFollowerBehind
        expr: >-
          microcluster_raft_follower_lag_entries > 10000
          unless on (job) ALERTS{alertname=~"Microcluster(MemberDown|MemberUnreachable|.*Disk.*|ApplyBlocked)"}
          unless on (job) microcluster_problems{kind=~"joining|membership_change|rebuilding"}
        for: 5m
        labels:
          severity: warning
        annotations:
          runbook: doc/problems.md#behind
          summary: "{{ $labels.member }} is {{ $value }} log entries behind the leader"
          description: Check its disk and its network.
      - alert: MicroclusterQuorumInterrupted
        expr: >-
          count by (job) (increase(microcluster_incidents_total{kind="no_quorum"}[10m]) > 0)
          unless on (job) max_over_time(
            ALERTS{alertname=~"Microcluster(Down|NoQuorum|MemberUnreachable|DiskHangs)", alertstate="firing"}[15m]
          )
        for: 1m
        labels:
          severity: warning
        annotations:
          runbook: doc/high-availability.md#network-partitions-and-split-brain
          summary: "Members of {{ $labels.job }} that briefly had no quorum: {{ $value }}"
          description: They could not write for more than 5 s. Check the network, and `microctl events`.
      - alert: MicroclusterFaultToleranceLost
        # Compares with the last week, so a cluster that is small by design fires nothing.
        expr: >-
          (max by (job) (microcluster_tolerated_member_failures) == 0
          and max by (job) (max_over_time(microcluster_tolerated_member_failures[7d])) > 0
          or min by (job) (microcluster_tolerates_domain_failure) == 0
          and sum by (job) (microcluster_tolerates_domain_failure)
          < max_over_time(sum by (job) (microcluster_tolerates_domain_failure)[7d:5m]))
          unless on (job) microcluster_problems{kind=~"no_writes|too_many_full_disks|none_applies"}
          unless on (job) ALERTS{alertname="MicroclusterNoQuorum"}
        for: 10m
        labels:
          severity: warning
        annotations:
          runbook: doc/monitoring.md#fault-tolerance
          summary: One more failure of a member or a failure domain can stop the cluster {{ $labels.job }}
          description: Repair or replace the missing voter. `microctl status` says what can fail.
      - alert: MicroclusterReplicasDiffer
        expr: max by (job) (microcluster_problems{kind="replicas_differ"}) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          runbook: doc/problems.md#replicas_differ
          summary: The members of {{ $labels.job }} have different data
          description: "`microctl cluster verify` shows them, and `microctl cluster repair` makes them equal."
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
          runbook: doc/problems.md#certificate
          summary: The certificate {{ $labels.certificate }} of {{ $labels.instance }} expires soon
          description: "It expires in {{ $value | humanizeDuration }}. See `microctl certificates --help`."
      - alert: MicroclusterAccessEnds
        expr: max by (job) (microcluster_credentials_ending) > 0
        for: 1h
        labels:
          severity: warning
        annotations:
          runbook: doc/problems.md#access
          summary: "Users of {{ $labels.job }} with expiring or expired credentials: {{ $value }}"
          description: "`microctl status` lists them. Prometheus's own token may be affected."
      - alert: MicroclusterBackupFails
        expr: microcluster_backup_failed > 0
        for: 30m
        labels:
          severity: warning
        annotations:
          runbook: doc/problems.md#backup
          summary: "{{ $labels.instance }} has a failed or overdue backup"
          description: "`microctl status` shows the cause."
      - alert: MicroclusterBucketFails
        expr: max by (job) (microcluster_bucket_failed > 0 or changes(microcluster_bucket_failed[15m]) > 4)
        for: 5m
        labels:
          severity: warning
        annotations:
          runbook: doc/problems.md#bucket
          summary: Backup uploads of {{ $labels.job }} to S3 are failing
          description: "`microctl status` shows the cause."
      - alert: MicroclusterBucketHasGap
        expr: max by (job) (microcluster_bucket_gap_timestamp_seconds > 0) > time() - 3600
        labels:
          severity: warning
        annotations:
          runbook: doc/problems.md#gap
          summary: The log of {{ $labels.job }} in S3 has a gap
          description: "`microctl backup list` shows the restorable time ranges."
      - alert: MicroclusterBucketLostObjects
        expr: max by (job) (microcluster_bucket_loss_timestamp_seconds > 0) > time() - 86400
        labels:
          severity: critical
        annotations:
          runbook: doc/problems.md#bucket_loss
          summary: Backups of {{ $labels.job }} have disappeared from S3
          description: "`microctl status` shows which ones."
      - alert: MicroclusterBucketHasForeignWriter
        expr: max by (job) (microcluster_bucket_foreign_writer_timestamp_seconds > 0) > time() - 86400
        labels:
          severity: critical
        annotations:
          runbook: doc/problems.md#foreign_writer
          summary: Another cluster has written to the S3 prefix of {{ $labels.job }}
          description: "`microctl status` shows what happened."
      - alert: MicroclusterBucketSettingsDiffer
        expr: max by (job) (microcluster_bucket_settings_differ) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          runbook: doc/problems.md#bucket_mismatch
          summary: A failover would change or stop the S3 backups of {{ $labels.job }}
          description: "`microctl status` shows the member and its settings."
      - alert: MicroclusterIssuerFails
        expr: microcluster_issuer_failed > 0 or changes(microcluster_issuer_failed[15m]) > 4
        for: 5m
        labels:
          severity: warning
        annotations:
          runbook: doc/problems.md#issuer
          summary: "{{ $labels.instance }} cannot fetch the keys of the OIDC issuer {{ $labels.issuer }}"
          description: "`microctl status` shows the cause."
      - alert: MicroclusterCheckFails
        # Other alerts name the causes for which the built-in checks fail.
        expr: >-
          (microcluster_check_ok == 0 or changes(microcluster_check_ok[15m]) > 4)
          unless on (check) microcluster_check_ok{check=~"running|started|member|quorum"}
        for: 5m
        labels:
          severity: warning
        annotations:
          runbook: doc/problems.md#check
          summary: The health check {{ $labels.check }} of {{ $labels.instance }} is failing
          description: "`microctl status` shows the cause."
      - alert: MicroclusterRefusesRequests
        expr: sum by (job, instance) (rate(microcluster_http_requests_total{code="429"}[5m])) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          runbook: doc/limits.md#backpressure
          summary: "{{ $labels.instance }} rejects requests with 429 because it is overloaded"
          description: Spread the clients over more members, or raise `--requests`.
      - alert: MicroclusterHasProblem
        expr: |-
          max by (job, kind) (
            (
              microcluster_problems{
                # These kinds have alerts of their own.
                kind!~"disk_full|disk_nearly_full|disk_hangs|shortage|replicas_differ|check|certificate|access|issuer",
                kind!~"backup|bucket|bucket_mismatch|bucket_loss|foreign_writer|gap|possible_voters",
                # Planned work may take an hour.
                kind!~"upgrade|waits|joining|membership_change"
              }
              or microcluster_problems{kind=~"upgrade|waits|joining|membership_change"}
              and on (job, kind) microcluster_problems offset 30m and on (job, kind) microcluster_problems offset 55m
              # These kinds also count if they keep returning.
              or max_over_time(microcluster_problems{kind=~"job|task|hook|storage|clock|link|closed_server"}[3m])
              and max_over_time(microcluster_problems[3m] offset 5m)
            )
            # The effects of a cause that has an alert.
            unless (
              microcluster_problems{kind=~"unresponsive.*|no_quorum|cut_off|one_way|not_reached|unconfirmed"}
              and on (job) ALERTS{alertname=~"Microcluster(MemberDown|MemberUnreachable|NoQuorum|DiskHangs)"}
              or microcluster_problems{kind=~"lagging|behind|slow_apply"}
              and on (job) ALERTS{alertname=~"Microcluster(SlowDisk|DiskHangs|FollowerBehind)"}
              or max_over_time(microcluster_problems{kind=~"task|job|not_started|incomplete_diagnosis"}[3m])
              and on (job, instance) min_over_time(microcluster_raft_has_quorum[3m]) == 0
              or max_over_time(microcluster_problems{kind=~"task|job"}[3m])
              and on (job) max_over_time(microcluster_problems{kind=~"no_writes|too_many_full_disks|none_applies"}[3m])
              or microcluster_problems{kind="waits"} and on (job) microcluster_problems{kind="upgrade"}
            )
          ) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          runbook: doc/problems.md#{{ $labels.kind }}
          summary: The cluster {{ $labels.job }} has a problem of the kind {{ $labels.kind }}
          description: "`microctl status` shows the cause and the remedy, on the member that exports the problem."
      - alert: MicroclusterMemberRebuilt
        expr: increase(microcluster_rebuilds_total[1d]) > 0
        labels:
          severity: warning
        annotations:
          runbook: doc/repair.md#rebuilds
          summary: The database of {{ $labels.instance }} was rebuilt
          description: "`microctl events` shows the reason. Check the disk of that member."
