//! Deduplicates retries: the replicated state stores each request's outcome, so a retry returns the original outcome
//! and is not applied again.
//!
//! This implements the client sessions of section 6.3 of Ongaro's Raft dissertation (2014). An origin numbers its
//! requests. Each request carries the number below which the origin has received all responses, and the session
//! discards those outcomes.
//!
//! An origin is a member, or in old entries a client that numbered its writes itself ([`NumberedWrite`]).
//!
//! A session expires when both [`SESSION_MS_MAX`] and [`SESSION_ENTRIES_MIN`] entries have passed since its last
//! request. The timestamps come from several members' clocks, and one incorrect clock must not expire sessions with
//! requests in flight.

use std::collections::{BTreeMap, BTreeSet};

use rusqlite::Connection;
use serde::{Deserialize, Serialize};

use crate::entry::{Failure, Outcome, QueryResult, Request, RequestId};
use crate::state::execution::executor::Executor;
use crate::state::execution::replay::NumberedWrite;

/// A session lasts at least this long after its last request.
pub(crate) const SESSION_MS_MAX: i64 = 600_000;
/// A session lasts for at least this many log entries after its last request: more than the cluster writes while a
/// retry is possible.
const SESSION_ENTRIES_MIN: u64 = 100_000;
/// The size limit of results that are kept for a retry.
const KEPT_BYTES_MAX: usize = 4096;
/// Enough for an encoded session with a few outcomes.
const SESSION_BYTES_USUAL: usize = 64;
pub(crate) const NUMBER_USED: &str =
    "this client has used this number for other statements; give a new write a higher number";

/// The sessions' table; `state` is an [`OriginOutcomes`].
pub(crate) const TABLE: &str =
    "CREATE TABLE IF NOT EXISTS microcluster_sessions(origin INTEGER PRIMARY KEY, state BLOB NOT NULL) STRICT";

const SAVE: &str = "INSERT OR REPLACE INTO microcluster_sessions(origin, state) VALUES (?1, ?2)";
const FORGET: &str = "DELETE FROM microcluster_sessions WHERE origin = ?1";

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct OriginOutcomes {
    completed_below: u64,
    last_request_ms: i64,
    /// The log index of the last request.
    last_request_index: u64,
    outcomes: BTreeMap<u64, Outcome>,
}

/// All sessions, in memory; [`Deduplication::save`] brings what changed into the open transaction.
#[derive(Debug, Default)]
pub(crate) struct Deduplication {
    sessions: BTreeMap<u64, OriginOutcomes>,
    changed: BTreeSet<u64>,
}

impl Deduplication {
    /// Reads the sessions from their table.
    pub fn load(connection: &Connection) -> rusqlite::Result<Deduplication> {
        let mut sessions = BTreeMap::new();
        let mut statement = connection.prepare("SELECT origin, state FROM microcluster_sessions")?;
        let mut rows = statement.query([])?;
        while let Some(row) = rows.next()? {
            let state: Vec<u8> = row.get(1)?;
            let session = postcard::from_bytes(&state).map_err(|error| {
                rusqlite::Error::FromSqlConversionFailure(1, rusqlite::types::Type::Blob, error.into())
            })?;
            sessions.insert(row.get::<_, i64>(0)?.cast_unsigned(), session);
        }
        Ok(Deduplication { sessions, changed: BTreeSet::new() })
    }

    /// The time of the last request in the log. The highest time could come from a wrong clock.
    pub fn last_request_ms(&self) -> Option<i64> {
        self.sessions.values().max_by_key(|session| session.last_request_index).map(|session| session.last_request_ms)
    }

    /// The outcome of an earlier attempt, if there was one.
    pub fn earlier_outcome(&self, id: RequestId) -> Option<Outcome> {
        let session = self.sessions.get(&id.origin)?;
        if id.sequence < session.completed_below {
            return Some(Outcome::Failed(Failure::Stale));
        }
        let is_number_used =
            NumberedWrite::of(id).is_some_and(|write| write.completed_below() == session.completed_below);
        session.outcomes.get(&id.sequence).cloned().or_else(|| {
            let rejection = || Failure::Refused { message: NUMBER_USED.to_owned() };
            is_number_used.then(|| Outcome::Failed(rejection()))
        })
    }

    /// Like [`Deduplication::earlier_outcome`], if the origin's last request is recent at `now_ms`.
    pub fn recent_outcome(&self, id: RequestId, now_ms: i64) -> Option<Outcome> {
        let session = self.sessions.get(&id.origin)?;
        if now_ms.saturating_sub(session.last_request_ms) > SESSION_MS_MAX { None } else { self.earlier_outcome(id) }
    }

    /// Keeps the outcome of a request that was applied with the log entry `index`.
    pub fn remember(&mut self, request: &Request, index: u64, outcome: &Outcome) {
        if !self.sessions.contains_key(&request.id.origin) {
            self.forget_unresponsive(request.time_ms, index);
        }
        let session = self.sessions.entry(request.id.origin).or_default();
        session.last_request_ms = session.last_request_ms.max(request.time_ms);
        session.last_request_index = index;
        session.outcomes.insert(request.id.sequence, kept(outcome));
        if request.completed_below > session.completed_below {
            session.completed_below = request.completed_below;
            // `split_off` would allocate a new node for each request.
            while session.outcomes.first_key_value().is_some_and(|(first, _)| *first < request.completed_below) {
                session.outcomes.pop_first();
            }
        }
        self.changed.insert(request.id.origin);
    }

    /// Writes what changed since the last call into the open transaction.
    pub fn save(&mut self, executor: &Executor) -> rusqlite::Result<()> {
        while let Some(origin) = self.changed.pop_first() {
            match self.sessions.get(&origin) {
                Some(session) => {
                    let mut state = Vec::with_capacity(SESSION_BYTES_USUAL);
                    postcard::to_extend(session, &mut state)
                        .map_err(|error| rusqlite::Error::ToSqlConversionFailure(error.into()))?;
                    executor.engine_execute(SAVE, (origin.cast_signed(), state))?;
                }
                None => {
                    executor.engine_execute(FORGET, [origin.cast_signed()])?;
                }
            }
        }
        Ok(())
    }

    fn forget_unresponsive(&mut self, now_ms: i64, now_index: u64) {
        let changed = &mut self.changed;
        self.sessions.retain(|origin, session| {
            let keep = now_ms.saturating_sub(session.last_request_ms) <= SESSION_MS_MAX
                || now_index.saturating_sub(session.last_request_index) <= SESSION_ENTRIES_MIN;
            if !keep {
                changed.insert(*origin);
            }
            keep
        });
    }
}

/// The outcome as a retry gets it.
pub(crate) fn kept(outcome: &Outcome) -> Outcome {
    match outcome {
        Outcome::Done(results) if results.iter().map(QueryResult::size).sum::<usize>() > KEPT_BYTES_MAX => {
            Outcome::Failed(Failure::ResultLost)
        }
        Outcome::Committed(_) => Outcome::Done(Vec::new()),
        outcome => outcome.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entry::{Body, Scope};

    fn request(origin: u64, sequence: u64, completed_below: u64, time_ms: i64) -> Request {
        let id = RequestId { origin, sequence };
        Request {
            id,
            completed_below,
            time_ms,
            seed: 0,
            only_in_term: None,
            scope: Scope::User,
            write: Body::Script(String::new()).into(),
        }
    }

    fn done(rows_affected: u64) -> Outcome {
        Outcome::Done(vec![QueryResult::Changed { rows_affected }])
    }

    #[test]
    fn a_retry_gets_the_first_outcome_until_it_was_acknowledged() {
        let mut sessions = Deduplication::default();
        sessions.remember(&request(1, 5, 5, 0), 1, &done(7));
        assert_eq!(sessions.earlier_outcome(RequestId { origin: 1, sequence: 5 }), Some(done(7)));
        assert_eq!(sessions.earlier_outcome(RequestId { origin: 1, sequence: 6 }), None);
        sessions.remember(&request(1, 6, 6, 0), 2, &done(8));
        assert_eq!(
            sessions.earlier_outcome(RequestId { origin: 1, sequence: 5 }),
            Some(Outcome::Failed(Failure::Stale))
        );
    }

    #[test]
    fn saved_sessions_are_loaded_again_and_silent_ones_are_forgotten() {
        let dir = tempfile::tempdir().unwrap();
        let executor = Executor::open(&dir.path().join("state.db")).unwrap();
        executor.engine().execute_batch(TABLE).unwrap();
        let mut sessions = Deduplication::default();
        sessions.remember(&request(1, 1, 1, 1_000), 10, &done(1));
        sessions.remember(&request(u64::MAX, 1, 1, 2_000), 11, &done(2));
        sessions.save(&executor).unwrap();
        let mut loaded = Deduplication::load(executor.engine()).unwrap();
        assert_eq!(loaded.sessions, sessions.sessions);
        let mut origins_after = |request: Request, index| {
            loaded.remember(&request, index, &done(3));
            loaded.save(&executor).unwrap();
            Deduplication::load(executor.engine()).unwrap().sessions.into_keys().collect::<BTreeSet<_>>()
        };
        let clock_ahead = request(3, 1, 1, 1_500 + SESSION_MS_MAX);
        assert_eq!(origins_after(clock_ahead, 12), BTreeSet::from([1, 3, u64::MAX]), "one wrong clock ends no session");
        let late = request(4, 1, 1, 1_600 + SESSION_MS_MAX);
        assert_eq!(origins_after(late, 12 + SESSION_ENTRIES_MIN), BTreeSet::from([3, 4, u64::MAX]));
    }

    #[test]
    fn a_retry_reports_a_result_that_was_too_large_to_keep() {
        let mut sessions = Deduplication::default();
        let rows = vec![vec![crate::entry::Value::Blob(vec![0; KEPT_BYTES_MAX])]];
        sessions.remember(&request(1, 1, 1, 0), 1, &Outcome::Done(vec![QueryResult::Rows { columns: vec![], rows }]));
        assert_eq!(
            sessions.earlier_outcome(RequestId { origin: 1, sequence: 1 }),
            Some(Outcome::Failed(Failure::ResultLost))
        );
    }
}
