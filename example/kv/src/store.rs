//! The store: keys, values and their revisions, as transactions on the database.

use microcluster::db::{self, Consistency, Database, Transaction};
use microcluster::{Error, Metrics, Result, State};

/// The most bytes of a value.
pub const VALUE_BYTES_MAX: usize = 64 << 10;
/// The most bytes of a key.
const KEY_BYTES_MAX: usize = 1024;

/// Writes a value, or deletes the key, and returns the revision of the change. With `expected`, only if the key has
/// that revision; 0 means that the key does not exist.
pub async fn change(database: &Database, key: String, value: Option<String>, expected: Option<i64>) -> Result<i64> {
    if key.is_empty() || key.len() > KEY_BYTES_MAX {
        return Err(Error::bad_request(format!("a key has 1 to {KEY_BYTES_MAX} bytes")));
    }
    if value.as_ref().is_some_and(|value| value.len() > VALUE_BYTES_MAX) {
        return Err(Error::too_large(format!("a value has at most {VALUE_BYTES_MAX} bytes")));
    }
    // The revision cannot change between the read and the write. The closure can run more than once, so it only borrows
    // its values.
    let change = database.try_transaction(move |tx| {
        let sql = "SELECT coalesce(max(revision), 0) FROM kv WHERE key = ?1";
        let revision: i64 = tx.query_row(sql, [&key], |row| row.get(0))?;
        if expected.is_some_and(|expected| expected != revision) {
            return Err(Error::conflict(format!("the key {key:?} has the revision {revision}")));
        }
        if value.is_none() && revision == 0 {
            return Err(unknown(&key));
        }
        Ok(write(tx, &key, value.as_deref())?)
    });
    change.await
}

/// Writes a value, or deletes the key, without a condition. The revision is the number of the change in the feed.
pub fn write(tx: &Transaction<'_>, key: &str, value: Option<&str>) -> Result<i64, db::Error> {
    let revision = tx.query_row("SELECT max(number) + 1 FROM feed_kv", (), |row| row.get(0))?;
    match value {
        Some(value) => {
            let sql = "INSERT INTO kv VALUES (?1, ?2, ?3) ON CONFLICT (key) DO UPDATE \
                       SET value = excluded.value, revision = excluded.revision";
            tx.execute(sql, (key, value, revision))?;
        }
        None => {
            tx.execute("DELETE FROM kv WHERE key = ?1", [key])?;
        }
    }
    Ok(revision)
}

/// Counts the keys on the replica of this member, so that it also works without a quorum.
pub async fn measure(state: State, metrics: Metrics) -> Result<()> {
    let sql = "SELECT count(*) FROM kv";
    let keys = state.database()?.query_as(Consistency::Local, sql, ()).await?.pop();
    metrics.gauge("kv_keys", "Keys in the store").set(keys.unwrap_or_default());
    Ok(())
}

/// The error for a key that does not exist.
pub fn unknown(key: &str) -> Error {
    Error::not_found(format!("there is no key {key:?}"))
}
