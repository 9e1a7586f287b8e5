//! Lists the members with their live status.

use std::collections::BTreeMap;

use microcluster_client::{Member, MemberStatus, Name};

use crate::db::{self, AsInternal, Consistency, NodeId, PingError, ResponseTimeout};
use crate::membership::local::LINEARIZE_TIMEOUT;
use crate::membership::observation::fan_out;
use crate::membership::observation::liveness::Liveness;
use crate::membership::tables::marks::Marks;
use crate::membership::tables::members::{self, MemberRow, RowRole};
use crate::membership::tables::{settings, versions};

impl Liveness {
    /// The members with their live status, by name. The rows are linearizable if a majority responds in time. Otherwise
    /// they come from the local replica, because operators need the list most during an outage.
    pub async fn members(&self) -> Result<Vec<Member>, db::Error> {
        self.members_among(|_| true).await
    }

    async fn members_among(&self, wanted: impl Fn(&MemberRow) -> bool) -> Result<Vec<Member>, db::Error> {
        let all = self.system_db.read(Consistency::Local, members::all).await?;
        let known: Vec<MemberRow> = all.iter().filter(|row| wanted(row)).cloned().collect();
        // These run concurrently, so that the timeouts do not add up. Even the status of one member needs all clocks,
        // because skew is measured against the median.
        let ((), mut statuses, clocks) = tokio::join!(
            self.catch_up(),
            self.probe_all(&known),
            self.clock_differences(&all, ResponseTimeout::REQUEST)
        );
        let mut rows = self.system_db.read(Consistency::Local, members::all).await?;
        let (highest, responding) = (members::highest(&rows), members::responding(&rows));
        rows.retain(wanted);
        let new: Vec<MemberRow> = rows.iter().filter(|row| !statuses.contains_key(&row.id)).cloned().collect();
        statuses.extend(self.probe_all(&new).await);
        let (raft, cluster) = (self.system_db.status(), self.system_db.read(Consistency::Local, db::level).await?);
        let stalled = self.stored_stalled().await?;
        let notes = self.system_db.read(Consistency::Local, settings::all).await?.unwrap_or_default();
        let members = rows.into_iter().map(|row| {
            let status = match statuses.get(&row.id).copied().unwrap_or(MemberStatus::Unreachable) {
                MemberStatus::Online => versions::shown(&row.level(), &highest, &cluster),
                status => status,
            };
            let clock = clocks.get(&row.id).map(|difference| difference.ahead_ms);
            let (row_id, Marks { labels, never_votes, never_leads, .. }) = (row.id, row.marks.clone());
            let (host, is_rebuilding) = (row.host.clone(), row.role == RowRole::Rebuilding);
            let domain = Some(row.failure_domain).filter(|domain| *domain != 0);
            let is_left_behind = row.level().is_behind(&cluster);
            let mut report = row.public(&raft, status);
            (report.is_left_behind, report.never_leads) = (is_left_behind, never_leads);
            (report.host, report.is_rebuilding, report.failure_domain) = (host, is_rebuilding, domain);
            (report.clock_ahead_ms, report.labels, report.never_votes) = (clock, labels, never_votes);
            if status.is_online() {
                report.last_heartbeat = self.local.now();
            } else if responding.contains(&row_id) {
                // No absence is recorded, so the stored time only says when the cluster last logged a round.
                report.last_heartbeat = self.last_response(row_id).unwrap_or_else(|| self.local.now());
            } else if !report.last_heartbeat.is_zero() {
                report.last_heartbeat = settings::absent_since(&notes, row_id, report.last_heartbeat);
            }
            report.disk_hangs = stalled.contains(report.name.as_str());
            report.reaches_others = report.status == MemberStatus::Unreachable && self.has_heard_from(row_id);
            report.lacks_data = report.status == MemberStatus::Unreachable && self.awaits_rebuild(&report.name);
            report
        });
        Ok(members.collect())
    }

    /// The voters in this member's log whose rows it has yet to apply.
    pub async fn unlisted_voters(&self) -> Result<Vec<Name>, db::Error> {
        let raft = self.system_db.status();
        let rows = self.system_db.read(Consistency::Local, members::all).await?;
        let names = raft.voters.iter().filter_map(|id| raft.nodes.get(id)?.name.parse::<Name>().ok());
        Ok(names.filter(|name| rows.iter().all(|row| row.identity.name != *name)).collect())
    }

    /// One member with its live status.
    pub async fn member(&self, name: &Name) -> Result<Option<Member>, db::Error> {
        Ok(self.members_among(|row| row.identity.name == *name).await?.pop())
    }

    /// Waits until this replica has all committed entries, if a majority responds in time.
    async fn catch_up(&self) {
        if self.system_db.status().has_quorum
            && let Ok(Err(e)) = tokio::time::timeout(LINEARIZE_TIMEOUT, self.system_db.linearize()).await
        {
            tracing::debug!(error = %e, "listing the members from the local replica");
        }
    }

    pub async fn probe_all(&self, rows: &[MemberRow]) -> BTreeMap<NodeId, MemberStatus> {
        fan_out::each(rows, async |row| Some(self.probe(row).await)).await
    }

    async fn probe(&self, row: &MemberRow) -> MemberStatus {
        if row.id == self.local.id {
            return MemberStatus::Online;
        }
        match self.system_db.internal().ping(row.id, &row.identity.address.to_string(), ResponseTimeout::REQUEST).await
        {
            // Another daemon may have the address now.
            Ok(peer) if peer.node_id != row.id => MemberStatus::NotFound,
            Ok(_) => MemberStatus::Online,
            Err(PingError::NotTrusted { .. }) => MemberStatus::NotTrusted,
            Err(PingError::OtherNode { .. }) => MemberStatus::NotFound,
            Err(_) => MemberStatus::Unreachable,
        }
    }
}
