//! Restarts a service on one member at a time.
//!
//! To start a rolling restart, insert a row for each member. If a step fails, the later ones wait, `status` reports the
//! failure, and the task retries it. Delete the step's row to skip it.
//!
//! After a timeout or a failover, the task sends its request again, but the member does not restart twice. The one
//! exception is a member that stops or loses the quorum after its restart, but before it has marked the step as done.

use std::sync::Arc;
use std::time::Duration;

use microcluster::axum::http::Method;
use microcluster::db::Consistency;
use microcluster::{Builder, Endpoint, Error, Resources, Response, Result, Server, Shared, State, action};
use tokio::process::Command;
use tokio::sync::Mutex;

async fn roll(state: State) -> Result<()> {
    let database = state.database()?;
    let mut changes = database.watch_rows(["restarts"]);
    loop {
        let sql = "SELECT member FROM restarts ORDER BY rowid LIMIT 1";
        while let Some(member) = database.query_as::<String>(Consistency::Linearizable, sql, ()).await?.pop() {
            // `status` reports a step that takes longer. The default is 30 s.
            let client = state.connect()?.member(&member)?.client.timeout(Duration::from_mins(10));
            client.query::<()>(Method::POST, "/1.0/restart", ()).await?;
            database.execute("DELETE FROM restarts WHERE member = ?1", (member,)).await?;
        }
        tokio::select! {
            () = state.cancelled() => return Ok(()),
            changed = changes.changed() => drop(changed?),
        }
    }
}

struct RestartLock(Mutex<()>);

/// A repeated request waits for the running restart, and then finds its step done.
async fn restart(state: State, Shared(lock): Shared<RestartLock>) -> Result<Response> {
    let _guard = lock.0.lock().await;
    let (database, name) = (state.database()?, state.name().map(|name| name.to_string()));
    let sql = "SELECT member FROM restarts WHERE member = ?1 AND NOT is_done";
    if let Some(member) = database.query_as::<String>(Consistency::Linearizable, sql, (name,)).await?.pop() {
        // The script exits once the service is healthy again.
        let status = Command::new("sh").arg("restart.sh").current_dir(state.state_dir()).status().await?;
        if !status.success() {
            return Err(Error::internal(format!("the restart on {member} failed: {status}")));
        }
        database.execute("UPDATE restarts SET is_done = TRUE WHERE member = ?1", (member,)).await?;
    }
    Ok(Response::empty())
}

pub fn application(builder: Builder) -> Builder {
    let resources = Resources::at("1.0").endpoint(Endpoint::new("restart").post(action(restart).side_effects()));
    builder
        .schema(["CREATE TABLE restarts (member TEXT PRIMARY KEY, is_done INTEGER NOT NULL DEFAULT FALSE) STRICT"])
        .shared(Arc::new(RestartLock(Mutex::new(()))))
        .server("restarts", Server::core_api().resources(resources))
        .leader_task("rolling-restart", roll)
}
