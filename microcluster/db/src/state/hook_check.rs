//! Checks that the hooks into SQLite work. Without them, requests would have no limits, and replicas could diverge.

use std::time::Duration;

use super::execution::determinism::clock;
use super::execution::executor::Executor;
use super::work_unit::{Stopped, WorkUnit, is_allocator_installed};

/// Fails with the cause and its remedy.
pub fn check_hooks() -> Result<(), String> {
    if !is_allocator_installed() {
        return Err("SQLite does not use microcluster's allocator; link the bundled SQLite statically, and neither \
                    initialise it before main nor replace its allocator with sqlite3_config"
            .to_owned());
    }
    let hook = match missing_hook() {
        Ok(None) => return Ok(()),
        Ok(Some(hook)) => hook,
        Err(error) => return Err(format!("SQLite cannot run a statement: {error}")),
    };
    Err(format!(
        "SQLite does not call microcluster's {hook}; use the bundled SQLite without LIBSQLITE3_FLAGS that omit \
         features, and do not call sqlite3_test_control"
    ))
}

fn missing_hook() -> rusqlite::Result<Option<&'static str>> {
    let executor = Executor::open(":memory:".as_ref())?;
    let number = |sql| executor.engine().query_row(sql, [], |row| row.get::<_, i64>(0));
    clock::begin_statement(7_000);
    if number("SELECT unixepoch('now')")? != 7 {
        return Ok(Some("clock"));
    }
    number("SELECT unixepoch(0, 'unixepoch', 'localtime')")?;
    if !clock::is_zone_read() {
        return Ok(Some("time zone function"));
    }
    let work_unit = WorkUnit::new(Duration::MAX);
    work_unit.stop(Stopped::Cancelled);
    let long = "WITH RECURSIVE n(x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM n LIMIT 10000) SELECT count(*) FROM n";
    Ok(work_unit.enter(|| number(long)).is_ok().then_some("progress handler"))
}
