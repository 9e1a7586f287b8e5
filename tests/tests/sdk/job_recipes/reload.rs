use std::time::Duration;

use microcluster::db::Consistency;
use microcluster::{Builder, Error, PreviousRun, Result, State};
use tokio::fs;
use tokio::process::Command;

async fn apply(state: State) -> Result<()> {
    let sql = "SELECT name FROM hosts ORDER BY name";
    let text = state.database()?.query_as::<String>(Consistency::Local, sql, ()).await?.join("\n");
    let file = state.state_dir().join("hosts.conf");
    let is_unchanged = fs::read_to_string(&file).await.is_ok_and(|old| old == text);
    if is_unchanged && state.previous_run() == PreviousRun::Succeeded {
        return Ok(());
    }
    fs::write(file, text).await?;
    let status = Command::new("sh").arg("reload.sh").current_dir(state.state_dir()).kill_on_drop(true).status().await?;
    if status.success() { Ok(()) } else { Err(Error::internal(format!("the reload failed: {status}"))) }
}

pub fn application(builder: Builder, interval: Duration) -> Builder {
    let schema = ["CREATE TABLE hosts (name TEXT PRIMARY KEY) STRICT"];
    builder.schema(schema).member_job("hosts", ["hosts"], interval, apply)
}
