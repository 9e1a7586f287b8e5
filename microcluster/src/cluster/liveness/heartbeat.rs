//! Heartbeats: the leader pings all members, records which ones respond, and runs the `on_heartbeat` hook.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use microcluster_client::{Name, Role};
use tokio::runtime::Handle;

use crate::cluster::fan_out;
use crate::cluster::hook_calls::{HookCalls, HookError, RoleChanges, RoleStatus};
use crate::cluster::liveness::stalled_disk::Progress;
use crate::cluster::liveness::{ALIVE, Liveness};
use crate::cluster::members::{self, MemberRow};
use crate::db::methods::*;
use crate::db::{self, Consistency, DiskSpace, Lag, Level, NodeId, Statement};
use crate::tasks::Tasks;

/// How long a periodic round waits for its write. A transaction may hold the write lock for a minute.
const RECORD_TIMEOUT: Duration = Duration::from_secs(2);

/// Why a heartbeat round failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HeartbeatError {
    #[error("this member is not the leader: only the leader runs heartbeat rounds")]
    NotLeader,
    #[error("cannot record the heartbeats")]
    Database(#[from] db::Error),
    #[error(transparent)]
    Hook(#[from] HookError),
}

/// Runs a round once per interval while this member leads, until the tasks are stopped. The hook runs on `app`.
pub(crate) async fn keep_heartbeat(
    liveness: Arc<Liveness>,
    hooks: Arc<HookCalls>,
    interval: Duration,
    tasks: Tasks,
    app: Handle,
) {
    let is_hook_running = Arc::new(AtomicBool::new(false));
    loop {
        tokio::select! {
            () = tasks.stopping() => return,
            () = tokio::time::sleep(interval) => {}
        }
        if !liveness.system_db.status().is_leader() || !liveness.system_db.has_version(Level::FLOOR) {
            // These findings are outdated when this member leads again.
            liveness.last_roles.lock().clear();
            liveness.wrong_clocks.lock().clear();
            liveness.lagging.lock().clear();
            continue;
        }
        let roles = match liveness.heartbeat(true).await {
            Ok(roles) => roles,
            Err(e) => {
                tracing::warn!(error = %e, "cannot record the heartbeats");
                continue;
            }
        };
        // Rounds do not wait for a slow hook. While the hook runs, further rounds skip it.
        if !is_hook_running.swap(true, Ordering::AcqRel) {
            let (hooks, is_hook_running) = (hooks.clone(), is_hook_running.clone());
            tasks.spawn_on(&app, "on_heartbeat", async move {
                if let Err(e) = hooks.runner.heartbeat(roles).await {
                    tracing::warn!(error = %e, "a hook failed");
                }
                is_hook_running.store(false, Ordering::Release);
            });
        }
    }
}

impl Liveness {
    /// Runs a round on request, and waits for its hook.
    pub async fn run_heartbeat(&self, hooks: &HookCalls) -> Result<(), HeartbeatError> {
        if !self.system_db.status().is_leader() {
            return Err(HeartbeatError::NotLeader);
        }
        let roles = self.heartbeat(false).await?;
        Ok(hooks.runner.heartbeat(roles).await?)
    }

    /// Pings all members at the same time and records the answers in one statement. Returns the roles in the last round
    /// and now.
    async fn heartbeat(&self, is_periodic: bool) -> Result<RoleChanges, db::Error> {
        let rows = self.system_db.read(Consistency::Local, members::all).await?;
        let (stored, last) = (self.system_db.stored(), self.system_db.status().last_log_index);
        let applied_index = async |row: &MemberRow| {
            Some(self.system_db.is_there(row.id, &row.identity.address.to_string(), ALIVE).await.ok()?.applied_index)
        };
        let applied = fan_out::each(&rows, applied_index).await;
        let alive: Vec<NodeId> = applied.keys().copied().collect();
        self.record_pings(&rows.iter().map(|row| row.id).collect::<Vec<_>>(), &alive);
        let progress =
            |(id, stored): (&NodeId, &u64)| Some((*id, Progress { stored: *stored, applied: *applied.get(id)? }));
        let answering: Vec<MemberRow> = rows.iter().filter(|row| alive.contains(&row.id)).cloned().collect();
        let lag = async |row: &MemberRow| self.system_db.lag_of(row.id, &row.identity.address.to_string(), ALIVE).await;
        let lags = fan_out::each(&answering, lag).await;
        *self.lagging.lock() = lags.iter().filter_map(|(id, (_, lag))| lag.map(|_| *id)).collect();
        // A member also stores nothing while it applies a long write or receives a snapshot.
        let is_suspect = |id| matches!(lags.get(id), None | Some((false, _) | (_, Some(Lag::Stalled(_)))));
        let suspects = stored.iter().flatten().filter(|(id, _)| is_suspect(*id));
        self.record_progress(last, &suspects.filter_map(progress).collect());
        self.store_unreachable(&rows, &alive).await?;
        self.store_stalled(&rows).await?;
        self.compare_clocks(&answering, ALIVE).await;
        // Without disk space for the log, the write would block Raft.
        let has_space = *self.system_db.space().borrow() > DiskSpace::None;
        if has_space && !alive.is_empty() {
            let ids: Vec<String> = alive.iter().map(ToString::to_string).collect();
            let sql = format!("UPDATE core_cluster_members SET last_heartbeat = ?1 WHERE id IN ({})", ids.join(", "));
            let mut write = std::pin::pin!(self.system_db.execute(&sql, [self.local.now().to_string()]));
            if !is_periodic {
                write.await?;
            } else if let Ok(written) = tokio::time::timeout(RECORD_TIMEOUT, db::periodic(&mut write)).await {
                written?;
            } else if !self.system_db.status().has_quorum {
                write.await?;
            }
        }
        let voters = self.system_db.status().voters;
        let now: BTreeMap<Name, Role> =
            rows.into_iter().map(|row| (row.identity.name.clone(), row.role(&voters))).collect();
        let before = std::mem::replace(&mut *self.last_roles.lock(), now.clone());
        Ok(changes(&before, &now))
    }

    /// Notes which members are silent, as far as that is new. Triggers make events of it.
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

    /// Notes which members answer but store nothing, as far as that is new. A trigger makes events of it.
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

    /// The names of the members that answer but store nothing, as the leader has noted them.
    pub(super) async fn stored_stalled(&self) -> Result<BTreeSet<String>, db::Error> {
        if !self.system_db.has_version(Level::FLOOR) {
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
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn a_round_reports_new_removed_and_changed_members() {
        let roles = |pairs: &[(&str, Role)]| -> BTreeMap<Name, Role> {
            pairs.iter().map(|(name, role)| (name.parse().unwrap(), *role)).collect()
        };
        let before = roles(&[("c1", Role::Voter), ("c2", Role::StandBy), ("c3", Role::Voter)]);
        let now = roles(&[("c1", Role::Voter), ("c2", Role::Voter), ("c4", Role::StandBy)]);
        let told: Vec<_> = changes(&before, &now)
            .into_iter()
            .map(|(name, status)| (name.to_string(), status.before, status.after))
            .collect();
        let expected = [
            ("c1".to_owned(), Some(Role::Voter), Some(Role::Voter)),
            ("c2".to_owned(), Some(Role::StandBy), Some(Role::Voter)),
            ("c3".to_owned(), Some(Role::Voter), None),
            ("c4".to_owned(), None, Some(Role::StandBy)),
        ];
        assert_eq!(told, expected);
    }
}
