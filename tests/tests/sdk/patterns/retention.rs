//! Deletes old rows in small batches. An interval of a minute suits most tables.

use std::time::{Duration, UNIX_EPOCH};

use microcluster::db::Consistency;
use microcluster::{Builder, Result, State};

const SCHEMA: &str = "
    CREATE TABLE results (at INTEGER NOT NULL DEFAULT (unixepoch()), value TEXT) STRICT;
    CREATE INDEX results_by_time ON results (at)";
const OLD: &str = "SELECT rowid FROM results WHERE at < ?1 LIMIT 1000";
const RETENTION_SECONDS: i64 = 7 * 86_400;

async fn expire(state: State) -> Result<()> {
    let (database, cancellation) = (state.database()?, state.cancellation());
    let now = database.now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs().cast_signed();
    let limit = [now - RETENTION_SECONDS];
    while !cancellation.is_cancelled()
        && database.query_row_as::<i64>(Consistency::Linearizable, OLD, limit).await?.is_some()
    {
        database.execute(&format!("DELETE FROM results WHERE rowid IN ({OLD})"), limit).await?;
    }
    Ok(())
}

pub fn application(builder: Builder, interval: Duration) -> Builder {
    builder.schema([SCHEMA]).job("retention", interval, expire)
}
