//! Records the application's counters in the database. Recovery from quorum loss runs without the
//! application and must advance them, because the lost members may have issued higher numbers than this
//! member's log shows. A repair advances them too, because it discards replicas. The same task runs the pending jumps
//! that no migration has run.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::SystemTime;

use rusqlite::Connection;
use serde::{Deserialize, Serialize};

use crate::db::{self, AsInternal, Autoincrement, Consistency, Counter, Database, Statement, Transaction};
use crate::membership::tables::pending_jumps::{self, PendingJump};
use crate::membership::tables::schema;
use crate::membership::upgrade::{Replica, Standing, Upgrades};
use crate::supervisor::Task;

/// A row of `core_cluster_counters`.
#[derive(Serialize, Deserialize)]
struct Recorded {
    #[serde(flatten)]
    counter: Counter,
    #[serde(default)]
    follows_time: bool,
}

/// Records the counters once the cluster is upgraded, and again when this member becomes the leader.
pub(crate) async fn record_recovery_counters(
    system_db: Database,
    upgrades: Arc<Upgrades>,
    counters: Vec<Counter>,
    task: Arc<Task>,
) {
    let mut status = system_db.status_watch();
    let mut jumps = system_db.watch_rows([pending_jumps::TABLE]);
    // A watch on no tables wakes only for schema changes.
    let mut schema = system_db.watch_rows([""; 0]);
    loop {
        upgrades.wait_for(Replica::Upgraded).await;
        let is_leader = status.borrow_and_update().is_leader();
        let maintain = async {
            record(&system_db, &counters).await?;
            run_due_jumps(&system_db, &upgrades, &counters).await
        };
        let awaits_tables = task.note(if is_leader { maintain.await } else { Ok(false) }) == Some(true);
        tokio::select! {
            changed = status.changed() => if changed.is_err() { return },
            changed = jumps.changed(), if is_leader => if changed.is_err() { return },
            changed = schema.changed(), if awaits_tables => if changed.is_err() { return },
            () = task.retry_due() => {}
        }
    }
}

async fn record(system_db: &Database, counters: &[Counter]) -> Result<(), db::Error> {
    let row =
        |counter: &Counter| Recorded { counter: counter.clone(), follows_time: counter.internal().follows_time() };
    // Serializing strings to JSON cannot fail.
    let rows: BTreeSet<String> = counters.iter().filter_map(|it| serde_json::to_string(&row(it)).ok()).collect();
    let noted = system_db.query(Consistency::Local, SELECT, (), |row| row.get::<_, String>(0)).await?;
    if noted.into_iter().collect::<BTreeSet<_>>() == rows {
        return Ok(());
    }
    let note = move |tx: &Transaction<'_>| {
        tx.execute("DELETE FROM core_cluster_counters", ())?;
        let insert = "INSERT INTO core_cluster_counters VALUES (?1)";
        rows.iter().try_for_each(|counter| tx.execute(insert, [counter.as_str()]).map(drop))
    };
    system_db.local_transaction(note).await
}

/// Runs the pending jumps whose tables exist, such as those that the application creates outside its migrations.
/// Removes the others if the application no longer has their counters. Returns whether any still waits.
async fn run_due_jumps(system_db: &Database, upgrades: &Upgrades, counters: &[Counter]) -> Result<bool, db::Error> {
    let pending = system_db.read(Consistency::Local, |db| {
        Ok(PendingJump::all(db)?.into_iter().map(|jump| (jump.is_due(db), jump)).collect::<Vec<_>>())
    });
    let pending = pending.await?;
    // The restore that has recorded them may still need its migrations.
    if !pending.is_empty() && upgrades.refresh().await? != Standing::Current {
        return Ok(true);
    }
    let mut result = Ok(());
    let mut is_any_waiting = false;
    for (is_due, jump) in pending {
        if !is_due && counters.iter().any(|counter| jump.is_of(counter)) {
            is_any_waiting = true;
            continue;
        }
        let script = if is_due { jump.script() } else { pending_jumps::remove(&jump.counter) };
        result = result.and(system_db.execute_batch(&script).await);
    }
    result.map(|()| is_any_waiting)
}

const SELECT: &str = "SELECT counter FROM core_cluster_counters";

/// Advances all recorded counters of a recovered state, and AUTOINCREMENT in the application's tables.
pub(crate) fn jump_ahead(db: &Connection) -> rusqlite::Result<()> {
    let pending = PendingJump::all(db)?;
    for PendingJump { counter, least } in far_jumps(db, &pending)? {
        // If the table is missing after a restore, the lost members may have created it, so the jump waits for it.
        if pending.iter().any(|jump| jump.is_of(&counter)) {
            db.execute_batch(&pending_jumps::record(&counter, &least.to_string()))?;
        } else {
            counter.internal().jump_to(&least.to_string()).iter().try_for_each(|sql| db.execute_batch(sql))?;
        }
    }
    Autoincrement::jump_in(db, Autoincrement::FAR)
}

/// The statements that do the same in a running cluster. They leave the counters to the leader's task, so that an
/// application's failing statement cannot block the caller's write.
pub(crate) fn jump_statements(db: &Connection) -> rusqlite::Result<Vec<Statement>> {
    if !schema::has_table(db, pending_jumps::TABLE)? {
        return Ok(Vec::new());
    }
    let jumps = far_jumps(db, &PendingJump::all(db)?)?;
    let records =
        jumps.iter().map(|jump| Statement::new(pending_jumps::record(&jump.counter, &jump.least.to_string())));
    Ok(records.chain(Autoincrement::jumps(db, Autoincrement::FAR)?).collect())
}

/// For each recorded counter that has issued numbers, one that is above all those of a lost replica.
fn far_jumps(db: &Connection, pending: &[PendingJump]) -> rusqlite::Result<Vec<PendingJump>> {
    if !schema::has_table(db, "core_cluster_counters")? {
        return Ok(Vec::new());
    }
    let noted = db.prepare(SELECT)?.query_map((), |row| row.get(0))?.collect::<rusqlite::Result<Vec<String>>>()?;
    let mut jumps = Vec::new();
    for recorded in noted.iter().filter_map(|text| serde_json::from_str::<Recorded>(text).ok()) {
        let counter = recorded.counter.into_internal().following_time(recorded.follows_time);
        let newest = counter.internal().newest_in(db)?.max(pending_jumps::newest(pending, &counter));
        let least = newest.map(|newest| counter.internal().far_above(newest, SystemTime::now()));
        jumps.extend(least.map(|least| PendingJump { counter, least }));
    }
    Ok(jumps)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_counters_jump_ahead() {
        let db = Connection::open_in_memory().unwrap();
        db.execute_batch(
            "CREATE TABLE core_cluster_counters (counter TEXT PRIMARY KEY);
             CREATE TABLE core_cluster_pending_jumps (counter TEXT PRIMARY KEY, least INTEGER NOT NULL);
             CREATE TABLE feed (number INTEGER PRIMARY KEY);
             CREATE TABLE history (number INTEGER PRIMARY KEY, at INTEGER);
             INSERT INTO history VALUES (7, 1);
             CREATE TABLE empty (number INTEGER PRIMARY KEY);
             CREATE TABLE orders (id INTEGER PRIMARY KEY AUTOINCREMENT, x);
             INSERT INTO orders (x) VALUES (1), (2);
             CREATE TABLE core_order (id INTEGER PRIMARY KEY AUTOINCREMENT);
             CREATE TABLE core_cluster_members (id INTEGER PRIMARY KEY AUTOINCREMENT);
             INSERT INTO core_cluster_members VALUES (3);",
        )
        .unwrap();
        for table in ["history", "empty", "feed", "missing", "awaited"] {
            let insert = format!("INSERT INTO {table} (number) VALUES (?1)");
            let counter = Counter::new(format!("SELECT max(number) FROM {table}"), [insert]);
            if table == "awaited" {
                db.execute_batch(&pending_jumps::record(&counter, "6")).unwrap();
            }
            let text = match table {
                "feed" => serde_json::to_string(&Recorded { counter, follows_time: true }),
                // As 0.1.17 has recorded it.
                _ => serde_json::to_string(&counter),
            };
            db.execute("INSERT INTO core_cluster_counters VALUES (?1)", [text.unwrap()]).unwrap();
        }
        jump_ahead(&db).unwrap();
        let number = |sql: &str| db.query_row(sql, [], |row| row.get::<_, i64>(0)).unwrap();
        assert_eq!(number("SELECT max(number) FROM history"), 1_000_000_007);
        assert_eq!(number("SELECT number FROM empty"), 1_000_000_000);
        assert!(number("SELECT number FROM feed") > 1 << 50);
        assert_eq!(number("SELECT sum(least) FROM core_cluster_pending_jumps"), 1_000_000_005);
        assert_eq!(number("INSERT INTO orders (x) VALUES (3) RETURNING id"), 1_000_003);
        assert_eq!(number("INSERT INTO core_order DEFAULT VALUES RETURNING id"), 1_000_001);
        assert_eq!(number("INSERT INTO core_cluster_members DEFAULT VALUES RETURNING id"), 4);
        jump_ahead(&Connection::open_in_memory().unwrap()).unwrap();
    }
}
