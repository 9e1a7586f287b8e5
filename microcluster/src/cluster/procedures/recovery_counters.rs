//! Records the application's counters in the database. Recovery from quorum loss runs without the
//! application and must advance them, because the lost members may have issued higher numbers than this
//! member's log shows.

use std::collections::BTreeSet;
use std::sync::Arc;

use rusqlite::Connection;

use crate::cluster::procedures::upgrade::Upgrades;
use crate::cluster::tables::schema;
use crate::db::{self, AsInternal, Consistency, Counter, Database, Statement, Transaction};
use crate::supervisor::Task;

/// How far AUTOINCREMENT is advanced. Less than other counters, because applications display these numbers.
const ROWS: i64 = 1_000_000;

/// Records the counters once the cluster is upgraded, and again when this member becomes the leader.
pub(crate) async fn record_recovery_counters(
    system_db: Database,
    upgrades: Arc<Upgrades>,
    counters: Vec<Counter>,
    task: Arc<Task>,
) {
    // Serializing strings to JSON cannot fail.
    let counters: BTreeSet<String> =
        counters.iter().filter_map(|counter| serde_json::to_string(counter).ok()).collect();
    let mut status = system_db.status_watch();
    loop {
        upgrades.wait_until_upgraded().await;
        let is_leader = status.borrow_and_update().is_leader();
        task.note(if is_leader { record(&system_db, &counters).await } else { Ok(()) });
        tokio::select! {
            changed = status.changed() => if changed.is_err() { return },
            () = task.retry_due() => {}
        }
    }
}

async fn record(system_db: &Database, counters: &BTreeSet<String>) -> Result<(), db::Error> {
    let noted = system_db.query(Consistency::Local, SELECT, (), |row| row.get::<_, String>(0)).await?;
    if noted.into_iter().collect::<BTreeSet<_>>() == *counters {
        return Ok(());
    }
    let counters = counters.clone();
    let note = move |tx: &Transaction<'_>| {
        tx.execute("DELETE FROM core_cluster_counters", ())?;
        let insert = "INSERT INTO core_cluster_counters VALUES (?1)";
        counters.iter().try_for_each(|counter| tx.execute(insert, [counter.as_str()]).map(drop))
    };
    system_db.local_transaction(note).await
}

const SELECT: &str = "SELECT counter FROM core_cluster_counters";

/// Advances all recorded counters of a recovered state, and AUTOINCREMENT in the application's tables.
pub(crate) fn jump_ahead(db: &Connection) -> rusqlite::Result<()> {
    if schema::has_table(db, "core_cluster_counters")? {
        let noted = db.prepare(SELECT)?.query_map((), |row| row.get(0))?.collect::<rusqlite::Result<Vec<String>>>()?;
        for counter in noted.iter().filter_map(|text| serde_json::from_str::<Counter>(text).ok()) {
            for Statement { sql, parameters } in counter.internal().skip_ahead(db)? {
                db.execute(&sql, rusqlite::params_from_iter(parameters))?;
            }
        }
    }
    if schema::has_table(db, "sqlite_sequence")? {
        let sql = "UPDATE sqlite_sequence SET seq = seq + ?1 WHERE name NOT LIKE 'core\\_%' ESCAPE '\\' AND seq < ?2";
        db.execute(sql, [ROWS, i64::MAX - ROWS])?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_counters_jump_ahead() {
        let db = Connection::open_in_memory().unwrap();
        db.execute_batch(
            "CREATE TABLE core_cluster_counters (counter TEXT PRIMARY KEY);
             CREATE TABLE history (number INTEGER PRIMARY KEY, at INTEGER);
             INSERT INTO history VALUES (7, 1);
             CREATE TABLE empty (number INTEGER PRIMARY KEY);
             CREATE TABLE orders (id INTEGER PRIMARY KEY AUTOINCREMENT, x);
             INSERT INTO orders (x) VALUES (1), (2);
             CREATE TABLE core_members (id INTEGER PRIMARY KEY AUTOINCREMENT);
             INSERT INTO core_members VALUES (3);",
        )
        .unwrap();
        for table in ["history", "empty", "missing"] {
            let insert = format!("INSERT INTO {table} (number) VALUES (?1)");
            let counter = Counter::new(format!("SELECT max(number) FROM {table}"), [insert]);
            let text = serde_json::to_string(&counter).unwrap();
            db.execute("INSERT INTO core_cluster_counters VALUES (?1)", [text]).unwrap();
        }
        jump_ahead(&db).unwrap();
        let number = |sql: &str| db.query_row(sql, [], |row| row.get::<_, i64>(0)).unwrap();
        assert_eq!(number("SELECT max(number) FROM history"), 1_000_000_007);
        assert_eq!(number("SELECT count(*) FROM empty"), 0);
        assert_eq!(number("INSERT INTO orders (x) VALUES (3) RETURNING id"), 1_000_003);
        assert_eq!(number("INSERT INTO core_members DEFAULT VALUES RETURNING id"), 4);
        jump_ahead(&Connection::open_in_memory().unwrap()).unwrap();
    }
}
