//! Detects a group's absent names. Runs on the job runner.
//!
//! The leader's report decides. The other members can only add heartbeats that they could not deliver.
//!
//! Below [`Level::LEADER_PRESENCE`], each member keeps its own heartbeats, so all reports must cover a period. If one
//! does not, the runner marks the name as *suspect* by negating its period in the table, which makes the next heartbeat
//! a write that clears the mark. A name that stays suspect for a whole period is absent. 0.1.16 can remove suspects.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use http::Method;

use super::heartbeats::{PresenceQuery, PresenceReport, ROUTE};
use crate::aligned_timers::due;
use crate::db::{AsInternal, Consistency, Database, Level, Statement};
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
    suspect_since: Option<Instant>,
}

/// Calls the handler for each name that is absent, until this member has to end its jobs. Returns the first error of
/// the handler. The absent name stays in the table, so the next call handles it again.
pub(crate) async fn watch(state: State, group: &str, handler: &Handler) -> Result<()> {
    let db = state.database()?.internal().core();
    let mut changes = db.watch_rows(["core_cluster_presence"]);
    let cancellation = state.cancellation();
    let mut watcher = Watcher { state: &state, db, group, deadlines: HashMap::new() };
    // At first ask for all names, to learn from the members which are there.
    let mut is_first = true;
    loop {
        let read_at = Instant::now();
        watcher.read_names(is_first).await?;
        is_first = false;
        let absent = watcher.absent(read_at).await?;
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
        // A stale replica could still have a mark that a heartbeat has cleared.
        let has_suspects = self.deadlines.values().any(|deadline| deadline.suspect_since.is_some());
        let consistency = if has_suspects { Consistency::Linearizable } else { Consistency::Local };
        let rows: Vec<(String, i64)> =
            self.db.query(consistency, sql, (self.group,), |row| Ok((row.get(0)?, row.get(1)?))).await?;
        let (mut before, now) = (std::mem::take(&mut self.deadlines), Instant::now());
        for (name, period_ms) in rows {
            let (known, period) = (before.remove(&name), Duration::from_millis(period_ms.unsigned_abs()));
            let at = known.map_or(if is_due { now } else { now + period }, |known| known.at);
            let suspect_since = (period_ms < 0).then(|| known.and_then(|known| known.suspect_since).unwrap_or(now));
            self.deadlines.insert(name, Deadline { at, period, suspect_since });
        }
        Ok(())
    }

    /// Asks all members for the names that are due, and returns those that are absent. The marks of suspects are known
    /// to have lasted until `read_at`.
    async fn absent(&mut self, read_at: Instant) -> Result<Vec<String>> {
        let now = Instant::now();
        let is_due = |(_, deadline): &(&String, &Deadline)| deadline.at <= now;
        let names: Vec<String> = self.deadlines.iter().filter(is_due).map(|(name, _)| name.clone()).collect();
        let mut absent = Vec::new();
        for names in names.chunks(QUERY_NAMES_MAX) {
            let query = PresenceQuery { group: self.group.to_owned(), names: names.to_vec(), beat_period_ms: None };
            let has_suspects = !self.db.internal().has_version(Level::LEADER_PRESENCE);
            let reports = self.ask(&query).await;
            let (now, mut suspects) = (Instant::now(), Vec::new());
            for name in names {
                let Some(deadline) = self.deadlines.get_mut(name) else { continue };
                let suspect_for = deadline.suspect_since.map(|since| read_at.saturating_duration_since(since));
                match verdict(&reports, name, deadline.period, has_suspects.then(|| suspect_for.unwrap_or_default())) {
                    PresenceVerdict::Unknown(left) if has_suspects && suspect_for.is_none() => {
                        suspects.push((name.as_str(), left))
                    }
                    PresenceVerdict::Present(left) | PresenceVerdict::Unknown(left) => deadline.at = now + left,
                    PresenceVerdict::Absent => absent.push(name.clone()),
                }
            }
            self.mark_as_suspect(&suspects).await?;
        }
        Ok(absent)
    }

    /// Marks each name, and schedules its next check after the given time.
    async fn mark_as_suspect(&mut self, suspects: &[(&str, Duration)]) -> Result<()> {
        if suspects.is_empty() {
            return Ok(());
        }
        let sql = "UPDATE core_cluster_presence SET period_ms = -abs(period_ms) WHERE group_name = ?1 AND name = ?2";
        let marks: Vec<_> = suspects.iter().map(|(name, _)| Statement::new(sql).bind(self.group).bind(*name)).collect();
        self.db.batch(marks).await?;
        let now = Instant::now();
        for (name, left) in suspects {
            if let Some(deadline) = self.deadlines.get_mut(*name) {
                *deadline = Deadline { at: now + *left, suspect_since: Some(now), ..*deadline };
            }
        }
        Ok(())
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
        let mut reports = vec![self.state.components().heartbeats.respond(&self.db, query).await];
        for (id, response) in responses {
            reports.push(response.unwrap_or_else(|error| {
                tracing::debug!(member = id, %error, "cannot query a member for present names");
                PresenceReport::default()
            }));
        }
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

/// The result of a check, with the time until the name can be absent.
#[derive(Debug, PartialEq, Eq)]
enum PresenceVerdict {
    Present(Duration),
    /// No member has reported a heartbeat, but the evidence covers less than a period.
    Unknown(Duration),
    Absent,
}

/// `suspect_for` is `None` if the leader receives all heartbeats.
fn verdict(reports: &[PresenceReport], name: &str, period: Duration, suspect_for: Option<Duration>) -> PresenceVerdict {
    if let Some(left_ms) = reports.iter().filter_map(|report| report.present.get(name)).max() {
        return PresenceVerdict::Present(Duration::from_millis(*left_ms));
    }
    let known = |report: &PresenceReport| Duration::from_millis(report.known_ms);
    let covered = match suspect_for {
        Some(_) => reports.iter().map(known).min().max(suspect_for),
        None => reports.iter().filter(|report| report.is_complete).map(known).min(),
    };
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
            verdict(&[PresenceReport::default(), leader], "a", Duration::from_secs(15), None)
        };
        assert_eq!(with(15_000, true), Absent);
        assert_eq!(with(5_000, true), Unknown(Duration::from_secs(10)));
        assert_eq!(with(60_000, false), Unknown(CHECK_INTERVAL));
    }

    #[test]
    fn a_name_is_absent_only_if_all_reports_or_its_mark_cover_a_whole_period() {
        let says = |known_ms, left: Option<u64>| PresenceReport {
            known_ms,
            is_complete: false,
            present: left.map(|left| ("a".to_owned(), left)).into_iter().collect(),
        };
        let seconds = Duration::from_secs;
        for (reports, suspect_for, expected) in [
            ([says(60_000, None), says(60_000, Some(4_000))], 0, Present(seconds(4))),
            ([says(60_000, None), says(60_000, None)], 0, Absent),
            ([says(60_000, None), says(0, None)], 0, Unknown(seconds(15))),
            ([says(60_000, None), says(14_000, None)], 0, Unknown(seconds(1))),
            ([says(60_000, None), says(15_000, None)], 0, Absent),
            ([says(60_000, None), says(0, None)], 14, Unknown(seconds(1))),
            ([says(60_000, None), says(0, None)], 15, Absent),
            ([says(60_000, Some(2_000)), says(0, None)], 15, Present(seconds(2))),
        ] {
            assert_eq!(verdict(&reports, "a", seconds(15), Some(seconds(suspect_for))), expected, "{reports:?}");
        }
    }
}
