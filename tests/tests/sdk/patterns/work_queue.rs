//! A work queue, from which workers claim tasks with a long poll.
//!
//! - `attempts` is the lease's fencing token. Once another worker has claimed the task, the previous one gets 409.
//! - A POST handler continues after its client has disconnected. Without `Disconnect`, the poll of a worker that has
//!   crashed would still claim the next task, and no other worker would get that task until its lease expired.
//! - Tasks run in the order in which they became due, so neither retries nor new tasks starve. A member's idle workers
//!   take turns, and start on a burst of tasks one commit at a time.
//! - A failed task is retried after 1, 2, 4 and 8 s. After five attempts, it stays in the table as a dead letter; set
//!   `attempts` to 0 to run it again.
//! - A worker polls again after `null`, and switches to another member after an error. A producer sends an idempotency
//!   key, so that its retry adds no second task.
//! - Each waiting worker occupies one of the member's concurrent requests.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use microcluster::db::{Consistency, Database};
use microcluster::{Builder, Disconnect, Endpoint, Error, Json, Once, Path, Resources, Result, Server, Shared, State};
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep_until, timeout};

const SCHEMA: &str = "
    CREATE TABLE tasks (
        id INTEGER PRIMARY KEY AUTOINCREMENT, payload TEXT NOT NULL,
        attempts INTEGER NOT NULL DEFAULT 0, due_at REAL NOT NULL DEFAULT (unixepoch('subsec'))) STRICT;
    CREATE INDEX tasks_by_due ON tasks (due_at) WHERE attempts < 5";
const CLAIM: &str = "
    UPDATE tasks SET attempts = attempts + 1, due_at = unixepoch('subsec') + ?1
    WHERE id = (SELECT id FROM tasks WHERE attempts < 5 AND due_at <= unixepoch('subsec') ORDER BY due_at LIMIT 1)
    RETURNING id, attempts, payload";
/// Shorter than the timeouts of the clients and load balancers.
const POLL_TIME: Duration = Duration::from_secs(20);

#[derive(Debug, Serialize, Deserialize)]
pub struct Task {
    pub id: i64,
    pub attempts: i64,
    pub payload: String,
}

/// The turn to watch the table, so that a new task wakes one idle worker per member.
#[derive(Default)]
struct Turn(Mutex<()>);

async fn task_add(once: Once, Json(payload): Json<String>) -> Result<Json<Option<i64>>> {
    let sql = "INSERT INTO tasks (payload) VALUES (?1) RETURNING id";
    Ok(Json(once.transaction(move |tx| Ok(tx.execute_row_as(sql, [&payload])?)).await?))
}

/// A long poll. Returns a task with a lease of `seconds`, or `null`.
async fn task_claim(
    state: State,
    client: Disconnect,
    Shared(turn): Shared<Turn>,
    Json(seconds): Json<u16>,
) -> Result<Json<Option<Task>>> {
    let database = state.database()?;
    let deadline = Instant::now() + POLL_TIME;
    let mut watching = None;
    loop {
        // Read first, because even a claim that finds nothing is a synced write.
        let wait = time_until_due(&database).await?;
        if wait.is_zero()
            && !client.is_disconnected()
            && let Some(task) = database.execute_row_as(CLAIM, [seconds]).await?
        {
            return Ok(Json(Some(task)));
        }
        let next_try = async {
            let Some((_, tasks)) = &mut watching else {
                watching = Some((turn.0.lock().await, database.watch_rows(["tasks"])));
                return Ok(());
            };
            // A lease that expires changes no row.
            timeout(wait.max(Duration::from_millis(100)), tasks.changed()).await.map_or(Ok(()), |it| it.map(drop))
        };
        tokio::select! {
            waited = next_try => waited?,
            () = sleep_until(deadline) => return Ok(Json(None)),
            () = client.disconnected() => return Ok(Json(None)),
            () = state.cancelled() => return Ok(Json(None)),
        }
    }
}

async fn time_until_due(database: &Database) -> Result<Duration> {
    let sql = "SELECT due_at FROM tasks WHERE attempts < 5 ORDER BY due_at LIMIT 1";
    let due_at = database.query_row_as(Consistency::Linearizable, sql, ()).await?;
    let until = |due_at| (UNIX_EPOCH + Duration::from_secs_f64(due_at)).duration_since(database.now());
    Ok(due_at.map_or(POLL_TIME, |due_at| until(due_at).unwrap_or_default()))
}

/// Deletes a finished task, or schedules the retry of a failed one.
async fn task_finish(state: State, Path(lease): Path<(i64, i64)>, Json(is_done): Json<bool>) -> Result<()> {
    let sql = match is_done {
        true => "DELETE FROM tasks WHERE id = ?1 AND attempts = ?2",
        false => "UPDATE tasks SET due_at = unixepoch('subsec') + (1 << attempts - 1) WHERE id = ?1 AND attempts = ?2",
    };
    match state.database()?.execute(sql, lease).await? {
        0 => Err(Error::conflict("the task is already finished, or another worker has claimed it")),
        _ => Ok(()),
    }
}

pub fn application(builder: Builder) -> Builder {
    let resources = Resources::at("1.0")
        .endpoint(Endpoint::new("tasks").post(task_add))
        .endpoint(Endpoint::new("claims").post(task_claim))
        .endpoint(Endpoint::new("claims/{id}/{attempts}").put(task_finish));
    let server = Server::core_api().serve_unix().resources(resources);
    builder.schema([SCHEMA]).shared(Arc::new(Turn::default())).server("queue", server)
}
