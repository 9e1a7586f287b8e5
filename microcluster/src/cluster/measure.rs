//! The metrics of a member: Raft, storage, members, tokens and certificates.

use std::collections::BTreeMap;

use microcluster_client::{CertificateExpiry, Timestamp};

use crate::cluster::join::tokens;
use crate::cluster::members;
use crate::cluster::node::Node;
use crate::db::{self, Consistency, DiskRoom, Status};
use crate::metrics::{Metrics, number};

impl Node {
    /// Adds what this member knows, without asking another one.
    pub async fn measure(&self, into: &Metrics) {
        let status = self.db.status();
        self.measure_database(&status, into).await;
        if let Err(error) = self.measure_tables(&status, into).await {
            tracing::warn!(%error, "the metrics lack members and tokens");
        }
        for CertificateExpiry { name, expires_at } in self.expiry().await {
            measure_certificate(into, &name, expires_at);
        }
    }

    async fn measure_database(&self, status: &Status, into: &Metrics) {
        let figures = self.db.figures().await;
        let gauge = |name: &str, help: &str, value: u64| into.gauge(name, help).set(number(value));
        gauge("microcluster_raft_term", "Term of Raft, which grows with each election", status.term);
        gauge("microcluster_raft_is_leader", "1 if this member leads", status.is_leader().into());
        gauge(
            "microcluster_raft_has_quorum",
            "1 if this member knows a leader with a majority",
            status.has_quorum.into(),
        );
        gauge("microcluster_raft_last_log_index", "Last entry of the log", status.last_log_index);
        gauge("microcluster_raft_applied_index", "Last entry that the database has applied", status.applied_index);
        if let Some(index) = figures.commit_index {
            gauge("microcluster_raft_commit_index", "Last entry that a majority has, as far as known", index);
        }
        for (id, lag) in &figures.lag {
            if let Some(peer) = status.nodes.get(id) {
                let lags = into.gauge(
                    "microcluster_raft_follower_lag_entries",
                    "Log entries that a follower of this leader lacks",
                );
                lags.with("member", &peer.name).set(number(*lag));
            }
        }
        let elections = into.counter("microcluster_raft_elections_total", "Elections that this member began");
        elections.add(number(figures.candidacies));
        into.show_histogram(
            "microcluster_log_sync_seconds",
            "Time to bring log entries onto stable storage",
            &figures.sync_times,
        );
        gauge("microcluster_log_bytes", "Size of the Raft log", figures.log_bytes);
        gauge(
            "microcluster_state_bytes",
            "Size of the database file and its write-ahead log",
            figures.disk.state_bytes,
        );
        gauge("microcluster_disk_free_bytes", "Space that the daemon may still use", figures.disk.free_bytes);
        let full = match *self.db.room().borrow() {
            DiskRoom::Enough => 0,
            DiskRoom::Reserve => 1,
            DiskRoom::None => 2,
        };
        let help = "1 if the disk has no room for writes of clients, 2 if it has none for log entries either";
        gauge("microcluster_disk_full", help, full);
        gauge("microcluster_disk_size_bytes", "Size of the file system of the database", figures.disk.size_bytes);
    }

    async fn measure_tables(&self, status: &Status, into: &Metrics) -> Result<(), db::Error> {
        let (rows, tokens) =
            self.db.read(Consistency::Local, |tables| Ok((members::all(tables)?, tokens::all(tables)?))).await?;
        let mut roles: BTreeMap<String, u64> = BTreeMap::new();
        for row in &rows {
            *roles.entry(row.role(&status.voters).to_string()).or_default() += 1;
        }
        for (role, count) in roles {
            into.gauge("microcluster_members", "Members by their role").with("role", role).set(number(count));
        }
        if status.is_leader() {
            let silent = into.gauge("microcluster_members_unreachable", "Members that do not answer this leader");
            silent.set(number(self.unreachable().len() as u64));
            let help = "Members that answer this leader, but store nothing";
            into.gauge("microcluster_members_hanging", help).set(number(self.hanging().len() as u64));
        }
        let valid = tokens.iter().filter(|token| !token.is_expired(self.now())).count();
        into.gauge("microcluster_join_tokens", "Join tokens that can be used").set(number(valid as u64));
        let help = "Certificates and tokens of users that end soon, or have ended, without a later one";
        into.gauge("microcluster_credentials_ending", help).set(number(self.credentials_ending().await? as u64));
        Ok(())
    }
}

/// Adds when a certificate ends.
pub(crate) fn measure_certificate(into: &Metrics, name: &str, expires_at: Timestamp) {
    let help = "When a certificate ends, in seconds since 1970";
    let ends = into.gauge("microcluster_certificate_expiry_timestamp_seconds", help);
    #[allow(clippy::cast_precision_loss)]
    ends.with("certificate", name).set(expires_at.unix_seconds() as f64);
}
