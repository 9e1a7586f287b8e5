//! Keeps a machine's own facts in the database, also after a restore. A member that is down does so when it returns.

use std::time::Duration;

use microcluster::db::{Consistency, Database};
use microcluster::{Builder, Error, Hooks, InitConfig, MACHINES_TABLE, Result, State};
use tokio::fs;

const KINDS: &str =
    "CREATE TABLE kinds (machine INTEGER PRIMARY KEY REFERENCES core_machines ON DELETE CASCADE, kind TEXT NOT NULL)";
const MACHINES: &str =
    "SELECT name, kind FROM kinds JOIN core_machines ON id = machine WHERE state = 'member' ORDER BY name";

struct Facts;

impl Hooks for Facts {
    /// Keeps the value of `init --config kind=…` outside the database, where no restore replaces it.
    async fn pre_init(&self, state: &State, _bootstrap: bool, config: &InitConfig) -> Result<()> {
        let kind = config.get("kind").map_or("server", String::as_str);
        Ok(fs::write(state.state_dir().join("kind"), kind).await?)
    }
}

/// Runs after a start, a join, a restore and each change of the tables.
async fn register(state: State) -> Result<()> {
    let name = state.name().ok_or_else(|| Error::unavailable("this daemon is not a member"))?.to_string();
    let own = (name, fs::read_to_string(state.state_dir().join("kind")).await?);
    let database = state.database()?;
    if !machines(&database).await?.contains(&own) {
        let sql = "REPLACE INTO kinds SELECT id, ?2 FROM core_machines WHERE name = ?1 AND state = 'member'";
        database.execute(sql, own).await?;
    }
    Ok(())
}

/// The names and kinds of the present members.
pub async fn machines(database: &Database) -> Result<Vec<(String, String)>> {
    Ok(database.query_as(Consistency::Local, MACHINES, ()).await?)
}

pub fn application(builder: Builder) -> Builder {
    let (tables, interval) = (["core_machines", "kinds"], Duration::from_hours(1));
    builder.schema([MACHINES_TABLE, KINDS]).hooks(Facts).member_job("register", tables, interval, register)
}
