//! The metrics of a member: Raft, storage, members, tokens and certificates.

use std::collections::BTreeMap;

use microcluster_client::{DiskStatus, Timestamp};
use microcluster_db::internal::LockMetrics;

use crate::certificates::Validity;
use crate::db::activity::ActivityKind;
use crate::db::{self, AsInternal, Consistency, Disk, DiskSpace, Status};
use crate::membership::tables::{members, tokens};
use crate::node::Node;
use crate::support::metrics::{Metrics, number};
use crate::tasks::blocking;

/// Adds this member's metrics. Only the leader contacts other members, for the fault tolerance.
pub async fn measure(node: &Node, into: &Metrics) {
    let status = node.system_db.status();
    measure_database(node, &status, into).await;
    if let Err(error) = measure_tables(node, &status, into).await {
        tracing::warn!(%error, "cannot collect the member and token metrics");
    }
}

impl Node {
    /// The space on this member's disk, as its metrics have it.
    pub async fn disk_status(&self) -> DiskStatus {
        self.measure_disk().await.0
    }

    async fn measure_disk(&self) -> (DiskStatus, Disk) {
        let dir = self.dir.database();
        let measured = blocking("disk space", move || Disk::of(&dir)).await.unwrap_or_default();
        let mut disk = DiskStatus::default();
        (disk.free_bytes, disk.size_bytes) = (measured.free_bytes, measured.size_bytes);
        (disk.free_inodes, disk.inodes) = (measured.free_inodes, measured.inodes);
        (disk.is_full, disk.is_full_for_log) = match *self.system_db.internal().space().borrow() {
            DiskSpace::Enough | DiskSpace::FreePages => (false, false),
            DiskSpace::Reserve => (true, false),
            DiskSpace::None => (true, true),
        };
        (disk, measured)
    }
}

async fn measure_database(node: &Node, status: &Status, into: &Metrics) {
    let ((disk, files), system_db) = (node.measure_disk().await, &node.system_db);
    let stats = system_db.internal().stats();
    let gauge = |name: &str, help: &str, value: u64| into.gauge(name, help).set(number(value));
    gauge("microcluster_raft_term", "Current Raft term, which increases with each election", status.term);
    gauge("microcluster_raft_is_leader", "1 if this member is the leader", status.is_leader().into());
    let help = "1 if this member knows a leader that has a quorum";
    gauge("microcluster_raft_has_quorum", help, status.has_quorum.into());
    gauge("microcluster_raft_last_log_index", "Index of the last log entry", status.last_log_index);
    let help = "Index of the last log entry applied to the database";
    gauge("microcluster_raft_applied_index", help, status.applied_index);
    gauge("microcluster_raft_commit_index", "Index of the last log entry known to be committed", stats.commit_index);
    for (id, lag) in &stats.lag {
        if let Some(peer) = status.nodes.get(id) {
            let help = "Log entries by which a follower lags behind this leader";
            into.gauge("microcluster_raft_follower_lag_entries", help).with("member", &peer.name).set(number(*lag));
        }
    }
    let elections = into.counter("microcluster_raft_elections_total", "Elections started by this member");
    elections.add(number(stats.candidacies));
    let help = "Elections that this member started because it had lost its leader, and not for a leadership transfer";
    into.counter("microcluster_raft_unplanned_elections_total", help).add(number(stats.unplanned_candidacies));
    let help = "How long the current write or transaction on this member has been running";
    let writes = stats.running.iter().filter(|running| running.kind != ActivityKind::Read);
    let longest = writes.map(|running| running.elapsed).max().unwrap_or_default();
    into.gauge("microcluster_write_running_seconds", help).set(longest.as_secs_f64());
    let help = "Writes and transactions on this member that ran for more than two seconds";
    into.counter("microcluster_slow_writes_total", help).add(number(stats.slow_writes));
    let help = "Transactions of this member that committed other results than their clients saw";
    into.counter("microcluster_result_mismatches_total", help).add(number(stats.result_mismatches));
    let help = "Connections that returned to their pool with an open transaction or a changed pragma";
    into.counter("microcluster_connection_resets_total", help).add(number(stats.session_resets));
    measure_write_lock(&stats.write_lock, into);
    let help = "Transactions that wait for the write lock on this member, and on the leader also all plain writes";
    gauge("microcluster_write_lock_queue_length", help, stats.waiting_writes as u64);
    let help = "Time to sync log entries to stable storage";
    into.show_histogram("microcluster_log_sync_seconds", help, &stats.sync_times);
    gauge("microcluster_log_bytes", "Size of the Raft log", stats.log_bytes);
    gauge("microcluster_state_bytes", "Size of the database file and its write-ahead log", files.state_bytes);
    gauge("microcluster_wal_bytes", "Size of the database's write-ahead log", files.wal_bytes);
    let help =
        "1 if this member cannot apply a committed write, for lack of disk space or memory or after an I/O error";
    gauge("microcluster_apply_blocked", help, system_db.internal().shortage().borrow().is_some().into());
    let help = "Kinds of background file operations that are failing; `microctl status` names them";
    gauge("microcluster_storage_errors", help, system_db.internal().disk().failures().len() as u64);
    gauge("microcluster_disk_free_bytes", "Free disk space available to the daemon", disk.free_bytes);
    let help = "1 if the disk is too full for client writes, 2 if it is also too full for log entries";
    gauge("microcluster_disk_full", help, u64::from(disk.is_full) + u64::from(disk.is_full_for_log));
    gauge("microcluster_disk_size_bytes", "Size of the file system that holds the database", disk.size_bytes);
}

fn measure_write_lock(lock: &LockMetrics, into: &Metrics) {
    let help = "Time that this member's transactions, and on the leader all plain writes, waited for the write lock";
    into.show_histogram("microcluster_write_lock_wait_seconds", help, &lock.waits);
    let help = "Time for which this leader granted the write lock, including the commit";
    into.show_histogram("microcluster_write_lock_hold_seconds", help, &lock.turns);
    let help = "Transactions or plain writes that shared a commit of this leader";
    into.show_histogram("microcluster_transactions_per_commit", help, &lock.requests_per_commit);
    let help = "Times that an open transaction had to wait for the commit of its predecessors";
    for (cause, count) in lock.flushes() {
        into.counter("microcluster_transaction_flushes_total", help).with("cause", cause).add(number(count));
    }
    let help = "Transactions of this member that were rolled back while they held the write lock";
    for (cause, count) in lock.rollbacks() {
        into.counter("microcluster_transaction_rollbacks_total", help).with("cause", cause).add(number(count));
    }
}

async fn measure_tables(node: &Node, status: &Status, into: &Metrics) -> Result<(), db::Error> {
    let (rows, tokens) =
        node.system_db.read(Consistency::Local, |tables| Ok((members::all(tables)?, tokens::all(tables)?))).await?;
    let mut roles: BTreeMap<String, u64> = BTreeMap::new();
    for row in &rows {
        *roles.entry(row.role(&status.voters).to_string()).or_default() += 1;
    }
    for (role, count) in roles {
        into.gauge("microcluster_members", "Members by role").with("role", role).set(number(count));
    }
    if status.is_leader() {
        let unresponsive = into.gauge("microcluster_members_unreachable", "Members that do not respond to this leader");
        unresponsive.set(number(node.liveness.unreachable().len() as u64));
        let help = "Members that respond to this leader but whose disk is stalled";
        into.gauge("microcluster_members_hanging", help).set(number(node.liveness.stalled().len() as u64));
    }
    if let Some(tolerance) = node.membership.fault_tolerance(&BTreeMap::new()).await? {
        let help = "On the leader: how many more members can fail without a loss of the quorum";
        into.gauge("microcluster_tolerated_member_failures", help).set(number(tolerance.members));
        let help = "On the leader: 1 if the failure domain can fail without a loss of the quorum, otherwise 0";
        for domain in tolerance.domains.iter().chain(&tolerance.critical_domains).chain(&tolerance.uncertain_domains) {
            let gauge = into.gauge("microcluster_tolerates_domain_failure", help).with("domain", domain.to_string());
            gauge.set(number(tolerance.domains.contains(domain).into()));
        }
    }
    let valid = tokens.iter().filter(|token| !token.is_expired(node.now())).count();
    into.gauge("microcluster_join_tokens", "Usable join tokens").set(number(valid as u64));
    if status.is_leader() {
        let help = "On the leader: user certificates and tokens that expire soon or have expired, with no replacement";
        into.gauge("microcluster_credentials_ending", help)
            .set(number(node.users.expiring_credentials().await? as u64));
    }
    Ok(())
}

/// Adds the validity period of a certificate.
pub(crate) fn measure_certificate(into: &Metrics, Validity { expiry, valid_from, .. }: &Validity) {
    let gauge = |name: &str, help: &str, time: Timestamp| {
        #[allow(clippy::cast_precision_loss)]
        into.gauge(name, help).with("certificate", &expiry.name).set(time.unix_seconds() as f64);
    };
    let help =
        "Expiry time of a certificate or, if that is earlier, of a CA in its chain, in seconds since the Unix epoch";
    gauge("microcluster_certificate_expiry_timestamp_seconds", help, expiry.expires_at);
    let help = "Time from which a certificate is valid, in seconds since the Unix epoch";
    gauge("microcluster_certificate_start_timestamp_seconds", help, *valid_from);
}
