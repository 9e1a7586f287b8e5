//! Runs an application's migrations without a cluster.

use rusqlite::Connection;

use crate::db::{AsInternal, SchemaUpdate};

/// An empty database with the schema of the application; `None` if only a cluster can have it.
pub(crate) fn schema_alone(schema: &[SchemaUpdate]) -> Option<Connection> {
    let connection = Connection::open_in_memory().ok()?;
    connection.set_limit(rusqlite::limits::Limit::SQLITE_LIMIT_ATTACHED, 0).ok()?;
    schema.iter().try_for_each(|update| connection.execute_batch(update.internal().text()?).ok())?;
    Some(connection)
}
