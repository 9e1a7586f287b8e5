//! Lists the members with their live status, and tests the links to them.

use std::collections::BTreeMap;

use microcluster_client::{Member, MemberStatus, Name, ProbeResult};

use crate::db::{self, AsInternal, Consistency, NodeId, ProbeError, ResponseTimeout};
use crate::membership::local::LINEARIZE_TIMEOUT;
use crate::membership::observation::fan_out;
use crate::membership::observation::liveness::Liveness;
use crate::membership::tables::marks::Marks;
use crate::membership::tables::members::{self, MemberRow, RowRole};
use crate::membership::tables::{settings, versions};

/// Above this many members, only links to and from voters are probed, so that connections grow linearly.
const FULL_MESH_MAX: usize = 9;

impl Liveness {
    /// The members with their live status, by name. The rows are linearizable if a majority responds in time. Otherwise
    /// they come from the local replica, because operators need the list most during an outage.
    pub async fn members(&self) -> Result<Vec<Member>, db::Error> {
        let known = self.system_db.read(Consistency::Local, members::all).await?;
        // These run concurrently, so that the timeouts do not add up.
        let ((), mut statuses) = tokio::join!(self.catch_up(), self.probe_all(&known));
        let rows = self.system_db.read(Consistency::Local, members::all).await?;
        let (highest, responding) = (members::highest(&rows), members::responding(&rows));
        let new: Vec<MemberRow> = rows.iter().filter(|row| !statuses.contains_key(&row.id)).cloned().collect();
        statuses.extend(self.probe_all(&new).await);
        let (raft, cluster) = (self.system_db.status(), self.system_db.read(Consistency::Local, db::level).await?);
        let verdicts = self.system_db.internal().verdicts();
        let stalled = self.stored_stalled().await?;
        let notes = self.system_db.read(Consistency::Local, settings::all).await?.unwrap_or_default();
        let members = rows.into_iter().map(|row| {
            let status = match statuses.get(&row.id).copied().unwrap_or(MemberStatus::Unreachable) {
                MemberStatus::Online => versions::shown(&row.level(), &highest, &cluster),
                status => status,
            };
            let clock = verdicts.get(&row.id).and_then(|verdict| Some(verdict.clock_skew?.ahead_ms));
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

    /// One member with its live status. That needs all clocks, because skew is measured against the median.
    pub async fn member(&self, name: &Name) -> Result<Option<Member>, db::Error> {
        Ok(self.members().await?.into_iter().find(|member| member.name == *name))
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
        let status = async |row: &MemberRow| {
            Some(match self.local.probe(row, ResponseTimeout::REQUEST).await {
                Ok(_) => MemberStatus::Online,
                Err(ProbeError::NotTrusted(_)) => MemberStatus::NotTrusted,
                Err(ProbeError::OtherNode(_)) => MemberStatus::NotFound,
                Err(_) => MemberStatus::Unreachable,
            })
        };
        fan_out::each(rows, status).await
    }

    /// Probes the peers for a health record, on the connections that Raft and forwarded writes use.
    pub async fn links(&self) -> Result<BTreeMap<Name, ProbeResult>, db::Error> {
        let rows = self.system_db.read(Consistency::Local, members::all).await?;
        let voters = self.system_db.status().voters;
        let probes_all = rows.len() <= FULL_MESH_MAX || voters.contains(&self.local.id);
        let is_peer = |row: &&MemberRow| {
            row.id != self.local.id && row.role.is_full() && (probes_all || voters.contains(&row.id))
        };
        let link = async |row: &MemberRow| Some((row.identity.name.clone(), self.link(row).await));
        Ok(fan_out::each(rows.iter().filter(is_peer), link).await.into_values().collect())
    }

    /// Reports the faster of two probes, because the first may include a handshake.
    pub(super) async fn link(&self, row: &MemberRow) -> ProbeResult {
        let first = self.local.probe(row, ResponseTimeout::DIAGNOSIS).await;
        self.note_probe(row, first.as_ref().err()).await;
        let first = match first {
            Ok(response) => response.round_trip,
            Err(error) => return ProbeResult::failed(error.to_string()),
        };
        let second = self.local.probe(row, ResponseTimeout::DIAGNOSIS).await;
        ProbeResult::succeeded(second.map_or(first, |second| second.round_trip.min(first)))
    }
}
