//! Keeps one row for each member correct, also after a restore. A member that is down corrects its row when it returns.

use std::time::Duration;

use microcluster::db::{Consistency, Database};
use microcluster::{Builder, Error, Hooks, InitConfig, Result, State};
use tokio::fs;

/// The join hides the rows that a restore brings back for machines that have left, or have yet to join.
const MACHINES: &str = "SELECT name, kind FROM machines JOIN core_cluster_members USING (name) ORDER BY name";

struct Facts;

impl Hooks for Facts {
    /// Keeps the value of `init --config kind=…` outside the database, where no restore replaces it.
    async fn pre_init(&self, state: &State, _bootstrap: bool, config: &InitConfig) -> Result<()> {
        let kind = config.get("kind").map_or("server", String::as_str);
        Ok(fs::write(state.state_dir().join("kind"), kind).await?)
    }

    async fn post_remove(&self, state: &State, _force: bool) -> Result<()> {
        if let Some(departure) = state.departure() {
            let sql = "DELETE FROM machines WHERE name = ?1 AND name NOT IN (SELECT name FROM core_cluster_members)";
            state.database()?.execute(sql, [departure.member.name.to_string()]).await?;
        }
        Ok(())
    }
}

/// Runs after a start, a join, a restore and each change of the table.
async fn register(state: State) -> Result<()> {
    let name = state.name().ok_or_else(|| Error::unavailable("this daemon is not a member"))?.to_string();
    let own = (name, fs::read_to_string(state.state_dir().join("kind")).await?);
    let database = state.database()?;
    if !machines(&database).await?.contains(&own) {
        database.execute("INSERT INTO machines VALUES (?1, ?2) ON CONFLICT DO UPDATE SET kind = ?2", own).await?;
    }
    Ok(())
}

/// The names and kinds of the present members.
pub async fn machines(database: &Database) -> Result<Vec<(String, String)>> {
    Ok(database.query_as(Consistency::Local, MACHINES, ()).await?)
}

pub fn application(builder: Builder) -> Builder {
    builder
        .schema(["CREATE TABLE machines (name TEXT PRIMARY KEY, kind TEXT NOT NULL) STRICT"])
        .hooks(Facts)
        .member_job("register", ["machines"], Duration::from_secs(3600), register)
}
