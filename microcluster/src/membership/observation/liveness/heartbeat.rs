//! Heartbeats: the leader probes all members, and publishes what has changed.

use std::collections::{BTreeMap, BTreeSet};

use microcluster_client::{Name, Role};

use crate::db::{self, AsInternal, Consistency, Heartbeat, Level, NodeId, ProbeError, ResponseTimeout, Statement};
use crate::membership::observation::fan_out;
use crate::membership::observation::liveness::Liveness;
use crate::membership::observation::liveness::heartbeat_record::{Responses, Round};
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

/// What a leader remembers of its rounds, so that it publishes only changes.
#[derive(Default)]
pub(super) struct Rounds {
    roles: BTreeMap<Name, Role>,
    /// The members whose clock skew it has logged.
    wrong_clocks: BTreeSet<NodeId>,
    /// The last term in which it has excluded an outage from the members' absences.
    pub discounted_term: u64,
    /// The term and the unfit members of the last round that it has written to the log.
    pub recorded: (u64, BTreeSet<NodeId>),
}

impl Liveness {
    /// Forgets the findings of this member's rounds, which are outdated when it leads again.
    pub fn forget_heartbeats(&self) {
        *self.rounds.lock() = Rounds::default();
    }

    /// Probes all members concurrently and records what has changed. Returns the roles in the last round and now.
    pub async fn heartbeat(&self, round: Round) -> Result<RoleChanges, db::Error> {
        let rows = self.system_db.read(Consistency::Local, members::all).await?;
        let heartbeat = Heartbeat {
            members: rows.iter().map(|row| (row.id, row.identity.address.to_string())).collect(),
            joiners: rows.iter().filter(|row| row.role.is_joining()).map(|row| row.id).collect(),
            time_limit: self.local.lengthened(ResponseTimeout::LIVENESS),
        };
        let before = self.unreachable();
        let results = self.system_db.internal().heartbeat(&heartbeat).await;
        let unreachable = self.unreachable();
        if unreachable != before {
            tracing::info!(?unreachable, "the set of unreachable members has changed");
            self.local.wake_reconciler();
        }
        self.log_clock_skew(&rows);
        let follow_up = async |row: &MemberRow| {
            let error = results.get(&row.id)?.as_ref().err();
            self.note_probe(row, error).await;
            let is_rejected = matches!(error, Some(ProbeError::NotTrusted(_)));
            let is_old = row.versions.schema_internal < Level::EXACT_GUARDS;
            if is_rejected && is_old && row.role.is_full() && self.system_db.status().has_quorum {
                self.call_as_cluster(row).await;
            }
            Some(())
        };
        fan_out::each(&rows, follow_up).await;
        let responses: Responses = results.into_iter().filter_map(|(id, result)| Some((id, result.ok()?))).collect();
        self.store_verdicts(&rows, &responses).await?;
        self.record_round(round, &rows, &responses).await?;
        let voters = self.system_db.status().voters;
        let now: BTreeMap<Name, Role> =
            rows.into_iter().map(|row| (row.identity.name.clone(), row.role(&voters))).collect();
        let before = std::mem::replace(&mut self.rounds.lock().roles, now.clone());
        Ok(changes(&before, &now))
    }

    /// Logs once when the clock of a member is wrong, and once when it is right again.
    fn log_clock_skew(&self, rows: &[MemberRow]) {
        let verdicts = self.system_db.internal().verdicts();
        let known = &mut self.rounds.lock().wrong_clocks;
        known.retain(|id| verdicts.contains_key(id));
        for row in rows {
            let Some(verdict) = verdicts.get(&row.id).filter(|it| it.responds == Some(true)) else { continue };
            let name = &row.identity.name;
            match verdict.clock_skew {
                Some(difference) if known.insert(row.id) => tracing::warn!(
                    ahead_ms = difference.ahead_ms,
                    "the clock of {name} is {difference} the clocks of the other members: synchronise it, for \
                     example with NTP"
                ),
                None if known.remove(&row.id) => tracing::warn!("the clock of {name} is correct again"),
                _ => {}
            }
        }
    }

    /// Stores changes to the sets of unreachable and stalled members. Triggers turn them into events.
    async fn store_verdicts(&self, rows: &[MemberRow], responses: &Responses) -> Result<(), db::Error> {
        let sql = "SELECT member FROM core_cluster_silent";
        let silent: Vec<String> = self.system_db.query(Consistency::Local, sql, (), |row| row.get(0)).await?;
        let (unreachable, mut changes) = (self.unreachable(), Vec::new());
        for row in rows {
            let name = row.identity.name.to_string();
            let sql = match silent.contains(&name) {
                false if unreachable.contains(&row.id) => "INSERT OR IGNORE INTO core_cluster_silent VALUES (?1)",
                true if responses.contains_key(&row.id) => "DELETE FROM core_cluster_silent WHERE member = ?1",
                _ => continue,
            };
            changes.push(Statement::new(sql).bind(name.as_str()));
        }
        let (noted, stalled) = (self.stored_stalled().await?, self.stalled());
        let stalled = rows.iter().filter(|row| stalled.contains(&row.id)).map(|row| row.identity.name.to_string());
        let stalled: BTreeSet<String> = stalled.collect();
        if stalled != noted {
            tracing::warn!(members = ?stalled, "the set of members with stalled disks has changed");
            self.local.wake_reconciler();
        }
        for name in stalled.symmetric_difference(&noted) {
            let sql = match stalled.contains(name) {
                true => "INSERT OR IGNORE INTO core_cluster_hanging VALUES (?1)",
                false => "DELETE FROM core_cluster_hanging WHERE member = ?1",
            };
            changes.push(Statement::new(sql).bind(name.as_str()));
        }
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
