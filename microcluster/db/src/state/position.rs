//! The last applied log position, which is stored in the state file.

use std::sync::Arc;

use rusqlite::{Connection, OptionalExtension};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::error::ApplyError;
use super::execution::executor::Executor;
use super::layout::FORMAT;
use crate::entry::{LogId, PostcardReadError, StoredMembership};

/// The position of the state in the log. The table is in the state file, so it changes in the same transactions.
pub(super) const TABLE: &str = "CREATE TABLE IF NOT EXISTS microcluster_raft(
    id INTEGER PRIMARY KEY CHECK (id = 0),
    format INTEGER NOT NULL,
    applied_index INTEGER NOT NULL,
    last_applied BLOB NOT NULL,
    membership BLOB NOT NULL
) STRICT";

/// An encoded `Option<LogId>`: a tag, and three numbers of up to ten bytes.
const LOG_ID_BYTES_MAX: usize = 31;

const PUT_POSITION: &str = "INSERT OR REPLACE INTO microcluster_raft(id, format, applied_index, \
     last_applied, membership) \
     VALUES (0, ?1, ?2, ?3, ?4)";

/// The position of the state in the log.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Position {
    pub last_applied: Option<LogId>,
    /// Shared, because the position is copied and compared for each entry.
    pub membership: Arc<StoredMembership>,
}

/// Reads the position of the state behind `connection`.
pub(crate) fn read_position(connection: &Connection) -> Result<Position, ApplyError> {
    let row = connection
        .query_row("SELECT format, last_applied, membership FROM microcluster_raft", [], |row| {
            Ok((row.get::<_, i64>(0)?, row.get::<_, Vec<u8>>(1)?, row.get::<_, Vec<u8>>(2)?))
        })
        .optional()?;
    match row {
        None => Ok(Position::default()),
        Some((FORMAT, last_applied, membership)) => {
            Ok(Position { last_applied: decode(&last_applied)?, membership: Arc::new(decode(&membership)?) })
        }
        Some((found, ..)) => Err(ApplyError::Format { found }),
    }
}

/// The log index up to which the state behind `connection` is applied.
pub(crate) fn read_applied_index(connection: &Connection) -> rusqlite::Result<u64> {
    let index = connection
        .prepare_cached("SELECT applied_index FROM microcluster_raft")?
        .query_row([], |row| row.get::<_, i64>(0))
        .optional()?;
    Ok(index.unwrap_or(0).cast_unsigned())
}

/// Writes `position` into the state behind `connection`, in its open transaction.
pub(crate) fn put_position(connection: &Connection, position: &Position) -> Result<(), ApplyError> {
    let index = position.last_applied.map_or(0, |log_id| log_id.index);
    connection.execute(
        PUT_POSITION,
        (FORMAT, index.cast_signed(), encode(&position.last_applied)?, encode(&*position.membership)?),
    )?;
    Ok(())
}

/// Writes the new position in the open transaction, and the membership only if it has changed.
pub(super) fn write_position(executor: &Executor, before: &Position, position: &Position) -> Result<(), ApplyError> {
    let index = position.last_applied.map_or(0, |log_id| log_id.index);
    debug_assert!(executor.is_in_transaction(), "the position is committed together with the state");
    if Arc::ptr_eq(&position.membership, &before.membership) {
        let updated = executor.engine_execute(
            "UPDATE microcluster_raft SET applied_index = ?1, last_applied = ?2",
            (
                index.cast_signed(),
                &*postcard::to_slice(&position.last_applied, &mut [0; LOG_ID_BYTES_MAX]).map_err(unencodable)?,
            ),
        )?;
        if updated == 1 {
            return Ok(());
        }
    }
    executor.engine_execute(
        PUT_POSITION,
        (FORMAT, index.cast_signed(), encode(&position.last_applied)?, encode(&*position.membership)?),
    )?;
    Ok(())
}

fn encode<T: Serialize>(value: &T) -> rusqlite::Result<Vec<u8>> {
    postcard::to_vec(value).map_err(unencodable)
}

fn unencodable(error: impl std::error::Error + Send + Sync + 'static) -> rusqlite::Error {
    rusqlite::Error::ToSqlConversionFailure(error.into())
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, PostcardReadError> {
    postcard::from_bytes(bytes)
}
