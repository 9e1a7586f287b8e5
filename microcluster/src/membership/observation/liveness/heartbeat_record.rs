//! The replicated record of the heartbeats. The leader logs a round only if something needs the entry, so that an idle
//! cluster writes nothing.
//!
//! The stored time of a member is therefore exact only once it is absent. For a [responding](members::responding)
//! member, it is the time of the last logged round.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use microcluster_client::Timestamp;

use crate::db::{self, AsInternal, Consistency, DiskSpace, NodeId, Report, Response, Statement};
use crate::membership::observation::liveness::Liveness;
use crate::membership::tables::members::{self, MemberRow};
use crate::membership::tables::settings;

/// How long a periodic round waits for its write. A transaction may hold the write lock for a minute.
const RECORD_TIMEOUT: Duration = Duration::from_secs(2);

/// The kind of a heartbeat round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Round {
    /// Logs only a change.
    Periodic,
    /// Periodic, in a cluster that ships its log. Always logs an entry, because point-in-time recovery finds the steps
    /// of the clock by the times of the entries.
    Shipped,
    /// Always logs an entry, and waits for it.
    Requested,
}

/// The responses to one round.
pub(super) type Responses = BTreeMap<NodeId, Response>;

impl Liveness {
    /// Logs the responses of a round, if that is needed.
    pub(super) async fn record_round(
        &self,
        round: Round,
        rows: &[MemberRow],
        responses: &Responses,
    ) -> Result<(), db::Error> {
        let alive: &Vec<NodeId> = &responses.keys().copied().collect();
        let is_unfit = |id: &NodeId| responses[id].report.as_ref().is_some_and(|report| !report.is_fit);
        let findings: (u64, BTreeSet<NodeId>) =
            (self.system_db.status().term, alive.iter().copied().filter(is_unfit).collect());
        // Without disk space for the log, the write would block Raft.
        let has_space = *self.system_db.internal().space().borrow() > DiskSpace::None;
        if !has_space || alive.is_empty() {
            return Ok(());
        }
        let is_known = self.rounds.lock().recorded == findings;
        if round == Round::Periodic && is_known && !self.needs_entry(rows, responses).await? {
            return Ok(());
        }
        self.discount_outage(rows, alive).await?;
        let mut write = std::pin::pin!(self.system_db.batch(self.statements(rows, alive)));
        if round == Round::Requested {
            write.await?;
        } else if let Ok(written) = tokio::time::timeout(RECORD_TIMEOUT, db::periodic(&mut write)).await {
            written?;
        } else if self.system_db.status().has_quorum {
            return Ok(());
        } else {
            write.await?;
        }
        self.rounds.lock().recorded = findings;
        Ok(())
    }

    /// When a member that is unresponsive now last responded to this one. `None` if it has not since this one started.
    pub(super) fn last_response(&self, id: NodeId) -> Option<Timestamp> {
        let silence = self.system_db.internal().verdicts().get(&id)?.silence?;
        self.system_db.now().checked_sub(silence).map(Timestamp::from)
    }

    async fn needs_entry(&self, rows: &[MemberRow], responses: &Responses) -> Result<bool, db::Error> {
        let alive: BTreeSet<NodeId> = responses.keys().copied().collect();
        // A disk counts as stalled only if there is an entry that it fails to store.
        let has_stall = responses.values().any(|response| response.report.as_ref().is_some_and(Report::is_stalled));
        if has_stall || members::responding(rows) != alive {
            return Ok(true);
        }
        if alive.len() == rows.len() {
            return Ok(false);
        }
        // The next leader needs the time of the last round to tell a member's absence from an outage of the cluster.
        let stored = self.system_db.read(Consistency::Local, settings::all).await?.unwrap_or_default();
        Ok(settings::upgrade_without_after(&stored).is_some())
    }

    /// Stores the present time for the members that have responded, and the last response of those that are newly
    /// absent.
    fn statements(&self, rows: &[MemberRow], alive: &[NodeId]) -> Vec<Statement> {
        let store = |ids: &[NodeId], time: Timestamp| {
            let ids: Vec<String> = ids.iter().map(ToString::to_string).collect();
            let sql = format!("UPDATE core_cluster_members SET last_heartbeat = ?1 WHERE id IN ({})", ids.join(", "));
            Statement::new(sql).bind(time.to_string())
        };
        let now = self.local.now();
        let mut statements = vec![store(alive, now)];
        let responding = members::responding(rows);
        for row in rows.iter().filter(|row| responding.contains(&row.id) && !alive.contains(&row.id)) {
            let last_response = self.last_response(row.id);
            // An unknown time stays as it is, which also marks the members that have missed a recovery. A time in the
            // future would keep the member among the responding ones.
            statements.push(store(&[row.id], last_response.unwrap_or(row.last_heartbeat).min(now)));
            if last_response.is_none() {
                let note = Statement::new(settings::PUT).bind(settings::absence_note(row.id));
                statements.push(note.bind(now.unix_seconds().to_string()));
            }
        }
        statements
    }

    /// In a leader's first round, excludes the time since the last round from each member's absence. An upgrade skips
    /// members that have been absent for too long.
    async fn discount_outage(&self, rows: &[MemberRow], alive: &[NodeId]) -> Result<(), db::Error> {
        let term = self.system_db.status().term;
        if self.rounds.lock().discounted_term == term {
            return Ok(());
        }
        let stored = self.system_db.read(Consistency::Local, settings::all).await?.unwrap_or_default();
        let (now, last_round) = (self.local.now(), rows.iter().map(|row| row.last_heartbeat).max());
        let outage = last_round.and_then(|last| now.since(last)).unwrap_or_default();
        let notes = rows.iter().filter(|row| !alive.contains(&row.id)).map(|row| {
            let since = settings::absent_since(&stored, row.id, row.last_heartbeat).unix_seconds();
            let since = since.saturating_add_unsigned(outage.as_secs()).min(now.unix_seconds());
            Statement::new(settings::PUT).bind(settings::absence_note(row.id)).bind(since.to_string())
        });
        let notes: Vec<Statement> = notes.collect();
        if !notes.is_empty() && settings::upgrade_without_after(&stored).is_some() {
            self.system_db.batch(notes).await?;
        }
        self.rounds.lock().discounted_term = term;
        Ok(())
    }
}
