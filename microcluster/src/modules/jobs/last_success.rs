//! The last success of a persistent job: the cluster time at which that run started.
//!
//! It is a row of `core_cluster_settings`, which members without persistent jobs replicate and ignore.

use microcluster_client::Timestamp;

use crate::db::{Consistency, Database, Error, Statement};
use crate::membership::tables::{schema, settings};

/// Linearizable, because the previous job runner may have stored a success after the takeover.
pub(super) async fn read(db: &Database, job: &str) -> Result<Option<Timestamp>, Error> {
    let sql = "SELECT value FROM core_cluster_settings WHERE name = ?1";
    let text = db.query_row(Consistency::Linearizable, sql, (row_name(job),), |row| row.get::<_, String>(0)).await?;
    Ok(text.and_then(|text| text.parse().ok()))
}

/// Stores a success, and clears the job's failure. The write is not fenced, so that a run that has finished during a
/// takeover is not repeated.
pub(super) async fn store(db: &Database, job: &str, started_at: Timestamp) -> Result<(), Error> {
    let success = Statement::new(settings::PUT).bind(row_name(job)).bind(started_at.to_string());
    let recovery = Statement::new("UPDATE core_cluster_jobs SET failing_since = NULL, error = NULL WHERE name = ?1");
    db.batch(vec![success, recovery.bind(job)]).await.map(drop)
}

/// The statements that give a new cluster the successes in a backup.
pub(crate) fn last_successes(backup: &rusqlite::Connection) -> rusqlite::Result<Vec<Statement>> {
    if !schema::has_table(backup, "core_cluster_settings")? {
        return Ok(Vec::new());
    }
    let mut query = backup.prepare("SELECT name, value FROM core_cluster_settings WHERE name GLOB ?1")?;
    let rows = query.query_map([row_name("*")], |row| <(String, String)>::try_from(row))?;
    rows.map(|row| row.map(|(name, started_at)| Statement::new(settings::PUT).bind(name).bind(started_at))).collect()
}

fn row_name(job: &str) -> String {
    format!("job_success {job}")
}
