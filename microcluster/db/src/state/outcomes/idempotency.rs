//! Stores the outcomes of writes with an [`IdempotencyKey`] in `core_cluster_idempotency_keys`.
//!
//! Nothing is kept in memory. A write costs one lookup and one insert, and removes up to two expired rows, so the
//! table shrinks back after a burst. A repetition stores its outcome again, like a new write.

#[cfg(test)]
mod documented_limits;

use rusqlite::OptionalExtension;

use super::deduplication::{NUMBER_USED, SESSION_MS_MAX, kept};
use crate::entry::{Failure, IdempotencyKey, Outcome};
use crate::state::execution::executor::Executor;

/// This many of the newest keys do not expire, so that a step of the cluster time does not affect running retries.
const KEPT_MIN: i64 = 10_000;

const FIND: &str = "SELECT number, statements, outcome FROM core_cluster_idempotency_keys WHERE name = ?1";
/// A replaced row gets a new id, so the ids are in the order of the writes.
const SAVE: &str = "REPLACE INTO core_cluster_idempotency_keys (name, number, statements, at, outcome)
    VALUES (?1, ?2, ?3, ?4, ?5)";
const EXPIRE: &str = "DELETE FROM core_cluster_idempotency_keys
    WHERE id IN (SELECT id FROM core_cluster_idempotency_keys WHERE id <= ?1 ORDER BY id LIMIT 2)
    AND abs(?2 - at) > ?3";

/// The outcome of a write that must not run, because its key was used before.
pub(crate) fn earlier_outcome(executor: &Executor, key: &IdempotencyKey) -> rusqlite::Result<Option<Outcome>> {
    let found = executor.engine_query_row(FIND, [key.name], |row| {
        let (number, statements): (Option<i64>, i64) = (row.get(0)?, row.get(1)?);
        Ok(Some(Outcome::Failed(match key.number {
            newer if newer > number => return Ok(None),
            older if older < number => Failure::Stale,
            _ if key.statements == statements => return decode(&row.get::<_, Vec<u8>>(2)?).map(Some),
            Some(_) => Failure::Refused { message: NUMBER_USED.to_owned() },
            None => Failure::KeyReused,
        })))
    });
    Ok(found.optional()?.flatten())
}

/// Whether the table has the outcome of this very write, and not only of another with the same name.
pub(crate) fn is_repetition(executor: &Executor, key: &IdempotencyKey) -> rusqlite::Result<bool> {
    let stored = executor.engine_query_row(FIND, [key.name], |row| Ok((row.get(0)?, row.get(1)?)));
    Ok(stored.optional()? == Some((key.number, key.statements)))
}

/// Stores the outcome of a write at `time_ms`, in the open transaction.
pub(crate) fn remember(
    executor: &Executor,
    key: &IdempotencyKey,
    time_ms: i64,
    outcome: &Outcome,
) -> rusqlite::Result<()> {
    // The write did not run, so a retry may.
    if *outcome == Outcome::Failed(Failure::Conflict) {
        return Ok(());
    }
    let outcome =
        postcard::to_vec(&kept(outcome)).map_err(|error| rusqlite::Error::ToSqlConversionFailure(error.into()))?;
    executor.engine_execute(SAVE, (key.name, key.number, key.statements, time_ms, outcome))?;
    executor.engine_execute(EXPIRE, (executor.last_insert_rowid() - KEPT_MIN, time_ms, SESSION_MS_MAX)).map(drop)
}

fn decode(bytes: &[u8]) -> rusqlite::Result<Outcome> {
    postcard::from_bytes(bytes)
        .map_err(|error| rusqlite::Error::FromSqlConversionFailure(2, rusqlite::types::Type::Blob, error.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(name: i64) -> IdempotencyKey {
        IdempotencyKey { name: i128::from(name).to_be_bytes(), number: None, statements: 0, shared_id: None }
    }

    #[test]
    fn only_old_keys_beyond_the_newest_expire_and_at_most_two_for_each_write() {
        let executor = Executor::open(":memory:".as_ref()).unwrap();
        let table = "CREATE TABLE core_cluster_idempotency_keys
            (id INTEGER PRIMARY KEY, name UNIQUE, number, statements, at, outcome); BEGIN";
        executor.engine().execute_batch(table).unwrap();
        let write = |name, time_ms| remember(&executor, &key(name), time_ms, &Outcome::Done(Vec::new())).unwrap();
        let known = || (0..8).filter(|name| earlier_outcome(&executor, &key(*name)).unwrap().is_some()).count();
        (0..KEPT_MIN + 2).for_each(|name| write(name, 0));
        write(-1, SESSION_MS_MAX);
        assert_eq!(known(), 8, "all are recent");
        for (name, expected) in [(-2, 6), (-3, 4), (-4, 2), (-5, 1)] {
            write(name, SESSION_MS_MAX + 1);
            assert_eq!(known(), expected);
        }
    }
}
