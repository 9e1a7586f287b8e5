//! Compares the backup settings of the members, so that a difference is known before a failover.
//!
//! The leader polls the members that can replace it. The other members poll the leader, and test their own access.

use std::time::Duration;

use microcluster_client::{BucketSettings, BucketStatus, Name};
use tokio::time::Instant;

use super::Shipping;
use crate::db::Consistency;
use crate::error::Chain;
use crate::membership::observation::fan_out;
use crate::membership::tables::members::{self, MemberRow};
use crate::modules::backup::cluster_identity::ClusterIdentity;
use crate::node::Node;

/// How often a member polls the leader, and the leader polls while something is wrong.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
const POLL_TIMEOUT: Duration = Duration::from_secs(2);
/// How often a member tests its own access to the bucket.
const PROBE_INTERVAL: Duration = Duration::from_mins(10);

/// The result of polling the members.
pub(super) struct Comparison {
    /// Whether all of them responded, and have this member's key.
    pub has_one_key: bool,
    is_settled: bool,
}

impl Shipping {
    /// Polls the members that can become the leader, and records how they differ from this one.
    pub(super) async fn compare_members(&self, node: &Node) -> Comparison {
        let rows = match node.system_db.read(Consistency::Local, members::all).await {
            Ok(rows) => rows,
            Err(error) => {
                tracing::warn!(error = %Chain(&error), "cannot compare the backup settings of the members");
                // Another member may keep more backups, so retention deletes none until all have been compared.
                self.known.send_modify(|known| known.is_retention_disputed = true);
                return Comparison { has_one_key: false, is_settled: false };
            }
        };
        let others = || rows.iter().filter(|row| row.id != node.id && row.role.is_full() && !row.marks.never_votes);
        let report_of = async |row: &MemberRow| {
            let report = node.peers.client(row.identity.address).timeout(POLL_TIMEOUT).daemon_status().await.ok()?;
            Some((row.identity.name.clone(), report.bucket))
        };
        let reports: Vec<_> = fan_out::each(others(), report_of).await.into_values().collect();
        let (own, own_settings) = (self.status(node.now()), self.settings());
        let mismatches = reports.iter().filter_map(|(name, other)| mismatch(name, other.as_ref(), &node.name, &own));
        let mismatches: Vec<String> = mismatches.collect();
        let settings = || reports.iter().filter_map(|(_, bucket)| bucket.as_ref()?.settings.as_ref());
        let retention = |settings: &BucketSettings| (settings.full_interval_seconds, settings.fulls_kept);
        let comparison = Comparison {
            has_one_key: settings().filter(|other| other.key_id == own_settings.key_id).count() == others().count(),
            is_settled: mismatches.is_empty() && reports.len() == others().count(),
        };
        for mismatch in mismatches.iter().filter(|mismatch| !own.mismatches.contains(mismatch)) {
            tracing::warn!(mismatch, "a failover would change or stop the backups to S3");
        }
        self.known.send_modify(|known| {
            // An unresponsive member may be the one that differed.
            let is_complete = reports.len() == others().count();
            known.is_retention_disputed = settings().any(|other| retention(other) != retention(&own_settings))
                || (known.is_retention_disputed && !is_complete);
            (known.shared.mismatches, known.access_error) = (mismatches, None);
        });
        comparison
    }

    /// Repeats the comparison periodically, and when members join or leave. Never returns.
    pub(super) async fn monitor_settings(&self, node: &Node) {
        let (mut statuses, mut is_settled) = (node.system_db.status_watch(), false);
        loop {
            let nodes = statuses.borrow_and_update().nodes.len();
            let interval = if is_settled { self.check_interval() } else { self.poll_interval() };
            let changed = async {
                drop(statuses.wait_for(|status| status.nodes.len() != nodes).await);
                tokio::time::sleep(self.poll_interval()).await;
            };
            drop(tokio::time::timeout(interval, changed).await);
            is_settled = self.compare_members(node).await.is_settled;
        }
    }

    /// Mirrors the status of the leader. Never returns.
    pub(super) async fn follow(&self, node: &Node) {
        self.known.send_modify(|known| known.is_mirror = true);
        let (mut probe_due, mut has_probe_failed) = (Instant::now(), false);
        loop {
            // Each poll takes a new client, because certificates and addresses change. Without a response the last
            // status stays.
            if let Some(leader) = node.leader_client(&node.system_db.status())
                && let Ok(report) = leader.timeout(POLL_INTERVAL).daemon_status().await
            {
                let works = |bucket: &BucketStatus| bucket.error.is_none() && bucket.newest_full.is_some();
                let bucket = report.bucket.as_ref().filter(|bucket| bucket.address == self.bucket.to_string());
                if !bucket.is_some_and(works) {
                    self.known.send_modify(|known| known.access_error = None);
                } else if probe_due <= Instant::now() {
                    let error = self.probe(node).await.err();
                    probe_due = Instant::now() + if error.is_none() { PROBE_INTERVAL } else { Duration::ZERO };
                    // A single failure may be an outage that the leader has not noticed yet.
                    let is_repeated = std::mem::replace(&mut has_probe_failed, error.is_some());
                    self.known.send_modify(|known| known.access_error = error.filter(|_| is_repeated));
                }
                self.mirror(node, &report.name, report.bucket);
            }
            tokio::time::sleep(self.poll_interval()).await;
        }
    }

    fn mirror(&self, node: &Node, leader: &Name, status: Option<BucketStatus>) {
        self.known.send_modify(|known| known.is_mirror = status.is_some());
        let Some(mut status) = status else {
            let error = format!("the leader {leader} has no --backup-to; start all members with it");
            return self.known.send_modify(|known| known.errors = [Some(error), None]);
        };
        let (own, settings) = (self.status(node.now()), self.settings());
        let own = mismatch(&node.name, Some(&own), leader, &status).filter(|own| !status.mismatches.contains(own));
        status.mismatches.extend(own);
        self.known.send_modify(|known| {
            known.is_retention_disputed = status.settings.as_ref().is_some_and(|leader| {
                (leader.full_interval_seconds, leader.fulls_kept)
                    != (settings.full_interval_seconds, settings.fulls_kept)
            });
            status.gap = status.gap.take().or(known.shared.gap.take());
            (known.errors, known.is_last_range_growing) = ([status.error.take(), None], false);
            known.shared = status;
        });
    }

    /// Checks that this member's endpoint and credentials lead to the prefix that the leader writes to.
    async fn probe(&self, node: &Node) -> Result<(), String> {
        let owner = self.bucket.owner().await.map_err(|error| Chain(&error).to_string())?;
        match (owner, ClusterIdentity::local(node).await) {
            (Some(owner), identity) if identity.as_ref().is_none_or(|identity| owner.is(identity)) => Ok(()),
            _ => Err("its server does not have the backups of this cluster; check AWS_ENDPOINT_URL".to_owned()),
        }
    }

    fn poll_interval(&self) -> Duration {
        POLL_INTERVAL.min(self.check_interval())
    }
}

/// Describes how the backups would change if `member` replaced the leader.
fn mismatch(member: &Name, status: Option<&BucketStatus>, leader: &Name, leaders: &BucketStatus) -> Option<String> {
    let Some(status) = status else { return Some(format!("{member} has no --backup-to")) };
    let flags = |status: &BucketStatus| {
        let mut flags = vec![("--backup-to", status.address.clone())];
        if let Some(settings) = &status.settings {
            flags.extend([
                ("--backup-key", settings.key_id.as_ref().map_or_else(|| "none".to_owned(), |id| format!("ID {id}"))),
                ("--backup-every", format!("{:?}", Duration::from_secs(settings.full_interval_seconds))),
                ("--backup-keep", settings.fulls_kept.to_string()),
                ("--backup-log-every", format!("{:?}", Duration::from_millis(settings.log_interval_ms))),
            ]);
        }
        flags
    };
    let pairs = flags(status).into_iter().zip(flags(leaders)).filter(|(own, leaders)| own != leaders);
    let differences: Vec<_> =
        pairs.map(|((flag, own), (_, other))| format!("{flag} ({own} instead of {other})")).collect();
    if differences.is_empty() {
        return status.access_error.as_ref().map(|error| format!("{member} cannot use the bucket: {error}"));
    }
    Some(format!("{member} differs from the leader {leader} in {}", differences.join(", ")))
}
