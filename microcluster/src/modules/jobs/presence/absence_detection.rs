//! Detects a group's absent names. Runs on the job runner.
//!
//! The leader's report decides. The other members can only add heartbeats that they could not deliver.
//!
//! While the handler runs, the name's row has a negative period. A heartbeat rewrites such a row, so the name stays,
//! and its next absence is reported too.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use http::Method;

use super::heartbeats::{PresenceQuery, PresenceReport, ROUTE, RecentHeartbeats};
use crate::aligned_timers::due;
use crate::db::{AsInternal, Consistency, Database, Statement};
use crate::error::{Error, Result};
use crate::state::State;
use crate::tasks::join_all;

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
    heartbeats: &'a RecentHeartbeats,
    state: &'a State,
    db: Database,
    group: &'a str,
    /// When to ask for each name.
    deadlines: HashMap<String, Deadline>,
}

#[derive(Clone, Copy, Debug)]
struct Deadline {
    at: Instant,
    period: Duration,
}

/// Calls the handler for each name that is absent, until this member has to end its jobs. Returns the first error of
/// the handler. The absent name stays in the table, so the next call handles it again.
pub(crate) async fn watch(heartbeats: &RecentHeartbeats, state: State, group: &str, handler: &Handler) -> Result<()> {
    let db = state.database()?.internal().core();
    let mut changes = db.watch_rows(["core_cluster_presence"]);
    let cancellation = state.cancellation();
    let mut watcher = Watcher { heartbeats, state: &state, db, group, deadlines: HashMap::new() };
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
        let rows: Vec<(String, i64)> =
            self.db.query(Consistency::Local, sql, (self.group,), |row| Ok((row.get(0)?, row.get(1)?))).await?;
        let (mut before, now) = (std::mem::take(&mut self.deadlines), Instant::now());
        for (name, period_ms) in rows {
            let (known, period) = (before.remove(&name), Duration::from_millis(period_ms.unsigned_abs()));
            let at = known.map_or(if is_due { now } else { now + period }, |known| known.at);
            self.deadlines.insert(name, Deadline { at, period });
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
            let query = PresenceQuery { group: self.group.to_owned(), names: names.to_vec(), beat_period_ms: None };
            let reports = self.ask(&query).await;
            let now = Instant::now();
            for name in names {
                let Some(deadline) = self.deadlines.get_mut(name) else { continue };
                match verdict(&reports, name, deadline.period) {
                    PresenceVerdict::Present(left) | PresenceVerdict::Unknown(left) => deadline.at = now + left,
                    PresenceVerdict::Absent => absent.push(name.clone()),
                }
            }
        }
        absent
    }

    /// Asks this member and all others. A member that does not respond counts as one that remembers nothing.
    async fn ask(&self, query: &PresenceQuery) -> Vec<PresenceReport> {
        let status = self.db.status();
        let timeout = self.db.internal().extend_timeout(RESPONSE_TIMEOUT);
        let connect = self.state.connect().ok();
        let others = status.nodes.iter().filter(|(id, _)| **id != status.node_id);
        let queries = others.map(|(id, peer)| {
            let member = connect.as_ref().and_then(|connect| connect.member(&peer.name).ok());
            async move {
                let Some(member) = member else { return (*id, Err("it is not in the member list".to_owned())) };
                let client = member.client.timeout(timeout).notification();
                (*id, client.query::<PresenceReport>(Method::POST, ROUTE, query).await.map_err(|e| e.to_string()))
            }
        });
        let responses = join_all(queries).await;
        let mut reports = vec![self.heartbeats.respond(&self.db, query).await];
        for (id, response) in responses {
            reports.push(response.unwrap_or_else(|error| {
                tracing::debug!(member = id, %error, "cannot query a member for present names");
                PresenceReport::default()
            }));
        }
        reports
    }

    /// Calls the handler for each absent name, and removes the names for which it succeeds, unless they have returned.
    async fn handle(&mut self, absent: Vec<String>, handler: &Handler) -> Result<()> {
        let sql = "UPDATE core_cluster_presence SET period_ms = -abs(period_ms) WHERE group_name = ?1 AND name = ?2";
        self.execute_for(sql, absent.iter()).await?;
        let limit = self.state.settings().hook_timeout;
        let calls = absent.into_iter().map(|name| async {
            let handled = tokio::time::timeout(limit, handler(self.state.clone(), name.clone())).await;
            let too_long = |_| Err(Error::internal(format!("it took over {limit:?}; raise Builder::hook_timeout")));
            (name, handled.unwrap_or_else(too_long))
        });
        let handled: Vec<(String, Result<()>)> =
            futures_util::stream::iter(calls).buffer_unordered(HANDLERS_MAX).collect().await;
        let sql = "DELETE FROM core_cluster_presence WHERE group_name = ?1 AND name = ?2 AND period_ms < 0";
        let gone: Vec<&String> = handled.iter().filter(|(_, handled)| handled.is_ok()).map(|(name, _)| name).collect();
        self.execute_for(sql, gone.into_iter()).await?;
        let failed = handled.into_iter().find_map(|(name, handled)| Some((name, handled.err()?)));
        match failed {
            None => Ok(()),
            Some((name, error)) => {
                Err(Error::internal(format!("the handler of the absent name {name:?} failed")).caused_by(error))
            }
        }
    }

    /// Runs a statement for each name of the group, in one write.
    async fn execute_for(&self, sql: &str, names: impl Iterator<Item = &String>) -> Result<()> {
        let statements: Vec<_> = names.map(|name| Statement::new(sql).bind(self.group).bind(name.as_str())).collect();
        if !statements.is_empty() {
            self.db.batch(statements).await?;
        }
        Ok(())
    }
}

/// The result of a check, with the time until the name can be absent.
#[derive(Debug, PartialEq, Eq)]
enum PresenceVerdict {
    Present(Duration),
    /// No member has reported a heartbeat, but the evidence covers less than a period.
    Unknown(Duration),
    Absent,
}

fn verdict(reports: &[PresenceReport], name: &str, period: Duration) -> PresenceVerdict {
    if let Some(left_ms) = reports.iter().filter_map(|report| report.present.get(name)).max() {
        return PresenceVerdict::Present(Duration::from_millis(*left_ms));
    }
    let known = |report: &PresenceReport| Duration::from_millis(report.known_ms);
    let covered = reports.iter().filter(|report| report.is_complete).map(known).min();
    let left = covered.map_or(CHECK_INTERVAL, |covered| period.saturating_sub(covered));
    if left.is_zero() { PresenceVerdict::Absent } else { PresenceVerdict::Unknown(left) }
}

#[cfg(test)]
mod tests {
    use super::PresenceVerdict::{Absent, Present, Unknown};
    use super::*;

    #[test]
    fn only_the_uptime_of_a_confirmed_leader_counts() {
        let with = |known_ms, is_complete| {
            let leader = PresenceReport { known_ms, is_complete, ..PresenceReport::default() };
            verdict(&[PresenceReport::default(), leader], "a", Duration::from_secs(15))
        };
        assert_eq!(with(15_000, true), Absent);
        assert_eq!(with(5_000, true), Unknown(Duration::from_secs(10)));
        assert_eq!(with(60_000, false), Unknown(CHECK_INTERVAL));
    }

    #[test]
    fn a_heartbeat_that_any_member_has_received_counts() {
        let leader = PresenceReport { known_ms: 60_000, is_complete: true, ..PresenceReport::default() };
        let other = PresenceReport { present: [("a".to_owned(), 4_000)].into(), ..PresenceReport::default() };
        assert_eq!(verdict(&[leader, other], "a", Duration::from_secs(15)), Present(Duration::from_secs(4)));
    }
}
