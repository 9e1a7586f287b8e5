//! Detects a group's absent names. Runs on the job runner.
//!
//! A name is absent when no member has received its heartbeat for a whole period. A member that is unresponsive, has
//! restarted or has left may have received a heartbeat and lost it. The name therefore gets one more period, counted
//! from when such a member was first noticed or, after a leader change, from the start of this task.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use http::Method;

use super::heartbeats::{Memory, PresenceQuery, PresenceReport};
use crate::aligned_timers::due;
use crate::db::{AsInternal, Consistency, Database, NodeId, Statement};
use crate::error::{Error, Result};
use crate::state::State;
use crate::tasks::join_all;

/// The route at which members ask each other.
const ROUTE: &str = "/core/internal/presence";
/// How long a member may take to respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
/// The most names in one query.
const QUERY_NAMES_MAX: usize = 1_000;
/// How many handlers run at the same time.
const HANDLERS_MAX: usize = 16;
/// The interval at which all deadlines are checked together.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The application's handler for one absent name.
pub(crate) type Handler = dyn Fn(State, String) -> BoxFuture<'static, Result<()>> + Send + Sync;

struct Watcher<'a> {
    state: &'a State,
    db: Database,
    group: &'a str,
    /// When to ask for each name.
    deadlines: HashMap<String, Deadline>,
    /// Members that do not respond, since when.
    unresponsive: HashMap<NodeId, Instant>,
}

#[derive(Clone, Copy, Debug)]
struct Deadline {
    at: Instant,
    period: Duration,
}

/// Calls the handler for each name that is absent, until this member has to end its jobs. Returns the first error of
/// the handler. The absent name stays in the table, so the next call handles it again.
pub(crate) async fn watch(state: State, group: &str, handler: &Handler) -> Result<()> {
    let db = state.database()?.internal().core();
    let mut changes = db.watch(["core_cluster_presence"]);
    let cancellation = state.cancellation();
    let mut watcher = Watcher { state: &state, db, group, deadlines: HashMap::new(), unresponsive: HashMap::new() };
    // At first ask for all names, to learn from the members which are there.
    let mut is_first = true;
    loop {
        watcher.read_names(is_first).await?;
        is_first = false;
        let absent = watcher.absent().await;
        watcher.handle(absent, handler).await?;
        let next = watcher.deadlines.values().map(|deadline| deadline.at).min();
        let next = async {
            match next {
                Some(at) => tokio::time::sleep_until(at.into()).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            () = cancellation.cancelled() => return Ok(()),
            changed = changes.changed() => drop(changed?),
            () = next => {}
        }
        // One check for all that is due, and for many new names.
        tokio::select! {
            () = cancellation.cancelled() => return Ok(()),
            () = due(CHECK_INTERVAL) => {}
        }
    }
}

impl Watcher<'_> {
    /// Follows the table: a name that has come has its first period.
    async fn read_names(&mut self, is_due: bool) -> Result<()> {
        let sql = "SELECT name, period_ms FROM core_cluster_presence WHERE group_name = ?1";
        let rows = self.db.query(Consistency::Local, sql, (self.group,), |row| {
            Ok((row.get::<_, String>(0)?, Duration::from_millis(row.get::<_, i64>(1)?.unsigned_abs())))
        });
        let (mut before, now) = (std::mem::take(&mut self.deadlines), Instant::now());
        for (name, period) in rows.await? {
            let new = Deadline { at: if is_due { now } else { now + period }, period };
            let deadline = before.remove(&name).map_or(new, |known| Deadline { period, ..known });
            self.deadlines.insert(name, deadline);
        }
        Ok(())
    }

    /// Asks all members for the names that are due, and returns those that are absent.
    async fn absent(&mut self) -> Vec<String> {
        let now = Instant::now();
        let is_due = |(_, deadline): &(&String, &Deadline)| deadline.at <= now;
        let names: Vec<String> = self.deadlines.iter().filter(is_due).map(|(name, _)| name.clone()).collect();
        let mut absent = Vec::new();
        for names in names.chunks(QUERY_NAMES_MAX) {
            let query = PresenceQuery { group: self.group.to_owned(), names: names.to_vec() };
            let reports = self.ask(&query).await;
            let now = Instant::now();
            for name in names {
                let Some(deadline) = self.deadlines.get_mut(name) else { continue };
                match time_left(&reports, name, deadline.period) {
                    Some(left) => deadline.at = now + left,
                    None => absent.push(name.clone()),
                }
            }
        }
        absent
    }

    /// Asks this member and all others.
    async fn ask(&mut self, query: &PresenceQuery) -> Vec<PresenceReport> {
        let status = self.db.status();
        let connect = self.state.connect().ok();
        let others = status.nodes.iter().filter(|(id, _)| **id != status.node_id);
        let queries = others.map(|(id, peer)| {
            let member = connect.as_ref().and_then(|connect| connect.member(&peer.name).ok());
            async move {
                let Some(member) = member else { return (*id, Err("it is not in the member list".to_owned())) };
                let client = member.client.timeout(RESPONSE_TIMEOUT).notification();
                (*id, client.query::<PresenceReport>(Method::POST, ROUTE, query).await.map_err(|e| e.to_string()))
            }
        });
        let responses = join_all(queries).await;
        let now = Instant::now();
        let mut reports = Vec::new();
        if let Some(memory) = self.state.shared::<Memory>() {
            // The task that tracks the membership may not have run yet.
            memory.note_members(&self.db);
            reports.push(memory.report(query, now));
        }
        for (id, response) in responses {
            match response {
                Ok(report) => {
                    self.unresponsive.remove(&id);
                    reports.push(report);
                }
                Err(error) => {
                    tracing::debug!(member = id, %error, "cannot query a member for present names");
                    let since = *self.unresponsive.entry(id).or_insert(now);
                    let known_ms = u64::try_from(now.duration_since(since).as_millis()).unwrap_or(u64::MAX);
                    reports.push(PresenceReport { known_ms, ..PresenceReport::default() });
                }
            }
        }
        self.unresponsive.retain(|id, _| status.nodes.contains_key(id));
        reports
    }

    /// Calls the handler for each absent name, and removes the names for which it succeeds.
    async fn handle(&mut self, absent: Vec<String>, handler: &Handler) -> Result<()> {
        let calls = absent.into_iter().map(|name| async {
            let handled = handler(self.state.clone(), name.clone()).await;
            (name, handled)
        });
        let handled: Vec<(String, Result<()>)> =
            futures_util::stream::iter(calls).buffer_unordered(HANDLERS_MAX).collect().await;
        let sql = "DELETE FROM core_cluster_presence WHERE group_name = ?1 AND name = ?2";
        let gone = handled.iter().filter(|(_, handled)| handled.is_ok());
        let gone: Vec<Statement> =
            gone.map(|(name, _)| Statement::new(sql).bind(self.group).bind(name.as_str())).collect();
        if !gone.is_empty() {
            self.db.batch(gone).await?;
        }
        let failed = handled.into_iter().find_map(|(name, handled)| Some((name, handled.err()?)));
        match failed {
            None => Ok(()),
            Some((name, error)) => {
                Err(Error::internal(format!("the handler of the absent name {name:?} failed")).caused_by(error))
            }
        }
    }
}

/// For how long a name still counts as present. `None` if it is absent.
fn time_left(reports: &[PresenceReport], name: &str, period: Duration) -> Option<Duration> {
    let left = reports.iter().filter_map(|report| report.present.get(name)).max();
    let known = reports.iter().map(|report| report.known_ms).min().unwrap_or_default();
    let unknown = period.saturating_sub(Duration::from_millis(known));
    left.map(|left| Duration::from_millis(*left)).or((!unknown.is_zero()).then_some(unknown))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_absent_only_if_all_members_know_a_whole_period() {
        let says = |known_ms, left: Option<u64>| PresenceReport {
            known_ms,
            present: left.map(|left| ("a".to_owned(), left)).into_iter().collect(),
        };
        let left =
            |reports: &[PresenceReport]| time_left(reports, "a", Duration::from_secs(15)).map(|left| left.as_millis());
        assert_eq!(left(&[says(60_000, None), says(60_000, Some(4_000))]), Some(4_000), "one member has heard of it");
        assert_eq!(left(&[says(60_000, None), says(60_000, None)]), None);
        assert_eq!(left(&[says(60_000, None), says(0, None)]), Some(15_000), "a member has just died or started");
        assert_eq!(left(&[says(60_000, None), says(14_000, None)]), Some(1_000));
        assert_eq!(left(&[says(60_000, None), says(15_000, None)]), None);
        assert_eq!(left(&[says(60_000, Some(2_000)), says(0, None)]), Some(2_000));
    }
}
