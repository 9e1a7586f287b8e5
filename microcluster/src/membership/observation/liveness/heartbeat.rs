//! Heartbeats: the leader pings all members, and records which ones respond.

use std::collections::{BTreeMap, BTreeSet};

use microcluster_client::{Name, Role};

use crate::db::{self, AsInternal, Consistency, Lag, Level, NodeId, PingError, ResponseTimeout, Statement};
use crate::membership::observation::fan_out;
use crate::membership::observation::liveness::Liveness;
use crate::membership::observation::liveness::heartbeat_record::{Responses, Round};
use crate::membership::observation::liveness::stalled_disk::LogProgress;
use crate::membership::tables::members::{self, MemberRow};

/// A member's role in the last two heartbeat rounds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RoleStatus {
    /// The role in the previous round. `None` for a new member, and in a leader's first round.
    pub before: Option<Role>,
    /// The current role. `None` for a removed member.
    pub after: Option<Role>,
}

/// The roles of all members by name.
pub(crate) type RoleChanges = BTreeMap<Name, RoleStatus>;

impl Liveness {
    /// Forgets the findings of this member's rounds, which are outdated when it leads again.
    pub fn forget_heartbeats(&self) {
        self.last_roles.lock().clear();
        self.wrong_clocks.lock().clear();
        self.lagging.lock().clear();
    }

    /// Pings all members at the same time and records what has changed. Returns the roles in the last round and now.
    pub async fn heartbeat(&self, round: Round) -> Result<RoleChanges, db::Error> {
        let rows = self.system_db.read(Consistency::Local, members::all).await?;
        let (stored, last) = (self.system_db.internal().stored(), self.system_db.status().last_log_index);
        let time_limit = self.local.lengthened(ResponseTimeout::LIVENESS);
        let applied_index = async |row: &MemberRow| {
            let pong = self.system_db.internal().ping(row.id, &row.identity.address.to_string(), time_limit).await;
            self.note_ping(row, pong.as_ref().err()).await;
            if matches!(pong, Err(PingError::NotTrusted { .. }))
                && row.role.is_full()
                && self.system_db.status().has_quorum
            {
                self.call_as_cluster(row).await;
            }
            Some(pong.ok()?.applied_index)
        };
        let applied = fan_out::each(&rows, applied_index).await;
        let alive: Vec<NodeId> = applied.keys().copied().collect();
        // Without a majority, the fault may be this member's own, so the round counts only against members that are
        // already unreachable.
        let (voters, unreachable) = (self.system_db.status().voters, self.unreachable());
        let has_majority = 2 * alive.iter().filter(|id| voters.contains(id)).count() > voters.len();
        let judged = rows.iter().map(|row| row.id).filter(|id| has_majority || unreachable.contains(id));
        self.record_pings(&judged.collect::<Vec<_>>(), &alive);
        let progress =
            |(id, stored): (&NodeId, &u64)| Some((*id, LogProgress { stored: *stored, applied: *applied.get(id)? }));
        let responding: Vec<MemberRow> = rows.iter().filter(|row| alive.contains(&row.id)).cloned().collect();
        let lag = async |row: &MemberRow| {
            self.system_db.internal().lag_of(row.id, &row.identity.address.to_string(), ResponseTimeout::LIVENESS).await
        };
        let lags = fan_out::each(&responding, lag).await;
        *self.lagging.lock() = lags.iter().filter_map(|(id, (_, lag))| lag.map(|_| *id)).collect();
        // A member also stores nothing while it applies a long write or receives a snapshot.
        let is_suspect = |id| matches!(lags.get(id), None | Some((false, _) | (_, Some(Lag::Stalled(_)))));
        let suspects = stored.iter().flatten().filter(|(id, _)| is_suspect(*id));
        // A joiner stores nothing before its snapshot, which the leader may be unable to write. Only its own report
        // of a stall counts.
        let is_joiner =
            |id: NodeId| !voters.contains(&id) && rows.iter().any(|row| row.id == id && row.role.is_joining());
        let reports_stall = |id: NodeId| matches!(lags.get(&id), Some((_, Some(Lag::Stalled(_)))));
        let suspects = suspects.filter(|(id, _)| !is_joiner(**id) || reports_stall(**id));
        self.record_progress(last, &suspects.filter_map(progress).collect());
        self.store_unreachable(&rows, &alive).await?;
        self.store_stalled(&rows).await?;
        self.compare_clocks(&responding, ResponseTimeout::LIVENESS).await;
        let is_unfit = |id: &NodeId| matches!(lags.get(id), Some((false, _)));
        let unfit = alive.iter().copied().filter(is_unfit).collect();
        let has_stall = alive.iter().copied().any(reports_stall);
        self.record_round(round, &rows, &Responses { alive, unfit, has_stall }).await?;
        let voters = self.system_db.status().voters;
        let now: BTreeMap<Name, Role> =
            rows.into_iter().map(|row| (row.identity.name.clone(), row.role(&voters))).collect();
        let before = std::mem::replace(&mut *self.last_roles.lock(), now.clone());
        Ok(changes(&before, &now))
    }

    /// Stores changes to the set of unresponsive members. Triggers turn them into events.
    async fn store_unreachable(&self, rows: &[MemberRow], alive: &[NodeId]) -> Result<(), db::Error> {
        let sql = "SELECT member FROM core_cluster_silent";
        let noted = self.system_db.query(Consistency::Local, sql, (), |row| row.get(0)).await?;
        let noted: BTreeSet<String> = noted.into_iter().collect();
        let unresponsive = self.unreachable();
        let changes = rows.iter().filter_map(|row| {
            let name = row.identity.name.as_str();
            let sql = match noted.contains(name) {
                false if unresponsive.contains(&row.id) => "INSERT OR IGNORE INTO core_cluster_silent VALUES (?1)",
                true if alive.contains(&row.id) => "DELETE FROM core_cluster_silent WHERE member = ?1",
                _ => return None,
            };
            Some(Statement::new(sql).bind(name))
        });
        let changes: Vec<Statement> = changes.collect();
        if changes.is_empty() { Ok(()) } else { self.system_db.batch(changes).await.map(drop) }
    }

    /// Stores changes to the set of members with stalled disks. A trigger turns them into events.
    async fn store_stalled(&self, rows: &[MemberRow]) -> Result<(), db::Error> {
        let (noted, stalled) = (self.stored_stalled().await?, self.stalled());
        let stalled = rows.iter().filter(|row| stalled.contains(&row.id)).map(|row| row.identity.name.to_string());
        let stalled: BTreeSet<String> = stalled.collect();
        let new =
            stalled.difference(&noted).map(|name| ("INSERT OR IGNORE INTO core_cluster_hanging VALUES (?1)", name));
        let over = noted.difference(&stalled).map(|name| ("DELETE FROM core_cluster_hanging WHERE member = ?1", name));
        let changes: Vec<Statement> =
            new.chain(over).map(|(sql, name)| Statement::new(sql).bind(name.as_str())).collect();
        if changes.is_empty() { Ok(()) } else { self.system_db.batch(changes).await.map(drop) }
    }

    /// The names of the members with stalled disks, as the leader has recorded them.
    pub(super) async fn stored_stalled(&self) -> Result<BTreeSet<String>, db::Error> {
        if !self.system_db.internal().has_version(Level::FLOOR) {
            return Ok(BTreeSet::new());
        }
        let sql = "SELECT member FROM core_cluster_hanging";
        Ok(self.system_db.query(Consistency::Local, sql, (), |row| row.get(0)).await?.into_iter().collect())
    }
}

fn changes(before: &BTreeMap<Name, Role>, now: &BTreeMap<Name, Role>) -> RoleChanges {
    let names: BTreeSet<&Name> = before.keys().chain(now.keys()).collect();
    let status = |name| RoleStatus { before: before.get(name).copied(), after: now.get(name).copied() };
    names.into_iter().map(|name| (name.clone(), status(name))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_round_reports_new_removed_and_changed_members() {
        let roles = |pairs: &[(&str, Role)]| -> BTreeMap<Name, Role> {
            pairs.iter().map(|(name, role)| (name.parse().unwrap(), *role)).collect()
        };
        let before = roles(&[("c1", Role::Voter), ("c2", Role::StandBy), ("c3", Role::Voter)]);
        let now = roles(&[("c1", Role::Voter), ("c2", Role::Voter), ("c4", Role::StandBy)]);
        let reported: Vec<_> = changes(&before, &now)
            .into_iter()
            .map(|(name, status)| (name.to_string(), status.before, status.after))
            .collect();
        let expected = [
            ("c1".to_owned(), Some(Role::Voter), Some(Role::Voter)),
            ("c2".to_owned(), Some(Role::StandBy), Some(Role::Voter)),
            ("c3".to_owned(), Some(Role::Voter), None),
            ("c4".to_owned(), None, Some(Role::StandBy)),
        ];
        assert_eq!(reported, expected);
    }
}
