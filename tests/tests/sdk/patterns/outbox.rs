// An outbox, which delivers webhooks at least once and in order for each URL.
//
// - Send the `id` with each event. After a failover, a receiver can get an event again, even after later ones.
// - A failing receiver is retried with a backoff of up to 17 minutes, and `error` says why. Its events wait, but those
//   of other receivers do not. Delete its rows to give up.
// - The task sends to 256 receivers concurrently, and each gets its turn, whatever the backlogs of the others. A
//   receiver that hangs holds one of those places for 5 s per attempt. One receiver gets at most one event per commit.
// - The IDs keep rising through every kind of restore, if a new cluster's clock is right. `AUTOINCREMENT` alone would
//   repeat IDs there, and the receiver would ignore the new events. Receivers need 64 bits for an ID, or a JavaScript
//   number.

use std::time::{Duration, UNIX_EPOCH};

use microcluster::db::{Consistency, Database};
use microcluster::{Builder, Error, Result, State};
use serde::Deserialize;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// Only the oldest event of each receiver may be sent, so the triggers give only that one a `due_at`.
const SCHEMA: &str = "
    CREATE TABLE orders (item TEXT PRIMARY KEY) STRICT;
    CREATE TABLE outbox (
        id INTEGER PRIMARY KEY AUTOINCREMENT, url TEXT NOT NULL, body TEXT NOT NULL,
        attempts INTEGER NOT NULL DEFAULT 0, due_at REAL, error TEXT) STRICT;
    CREATE INDEX outbox_by_url ON outbox (url);
    CREATE INDEX outbox_by_due ON outbox (due_at) WHERE due_at IS NOT NULL;
    CREATE TRIGGER outbox_added AFTER INSERT ON outbox BEGIN
        UPDATE outbox SET due_at = unixepoch('subsec')
        WHERE id = (SELECT min(id) FROM outbox WHERE url = new.url) AND due_at IS NULL;
    END;
    CREATE TRIGGER outbox_removed AFTER DELETE ON outbox BEGIN
        UPDATE outbox SET due_at = unixepoch('subsec')
        WHERE id = (SELECT min(id) FROM outbox WHERE url = old.url) AND due_at IS NULL;
    END";
/// The parameter lists the events that are being sent.
const NEXT: &str = "
    SELECT * FROM outbox WHERE due_at IS NOT NULL AND id NOT IN (SELECT value FROM json_each(?1))
    ORDER BY due_at LIMIT 1";
/// An ID is at least the time in microseconds, so it also exceeds those that were issued after a backup.
const ADD: &str = "
    INSERT INTO outbox (id, url, body) VALUES (max(CAST(unixepoch('subsec') * 1e6 AS INTEGER),
        ifnull((SELECT seq FROM sqlite_sequence WHERE name = 'outbox'), 0) + 1), ?1, ?2)";
const POSTPONE: &str = "
    UPDATE outbox SET attempts = attempts + 1, due_at = unixepoch('subsec') + (1 << min(attempts, 10)), error = ?2
    WHERE id = ?1";
const SENDS_MAX: usize = 256;

#[derive(Clone, Deserialize)]
pub struct Event {
    pub id: i64,
    pub url: String,
    pub body: String,
    due_at: f64,
}

/// The order and its event commit together.
pub async fn order_add(database: &Database, item: String, url: String) -> Result<()> {
    let added = database.try_transaction(move |tx| {
        tx.execute("INSERT INTO orders VALUES (?1)", [&item])?;
        tx.execute(ADD, [&url, &item])?;
        Ok(())
    });
    added.await
}

async fn deliver<F>(state: State, post: impl Fn(Event) -> F) -> Result<()>
where
    F: Future<Output = Result<()>> + Send + 'static,
{
    let database = state.database()?;
    let cancellation = state.cancellation();
    let mut outbox = database.watch_rows(["outbox"]);
    let mut sends = JoinSet::new();
    let mut sending = Vec::new();
    while !cancellation.is_cancelled() {
        let skipped = [serde_json::json!(sending).to_string()];
        let next: Option<Event> = database.query_row_as(Consistency::Linearizable, NEXT, skipped).await?;
        let next = next.filter(|_| sending.len() < SENDS_MAX);
        let due_at = next.as_ref().map(|event| UNIX_EPOCH + Duration::from_secs_f64(event.due_at));
        let wait = due_at.map_or(Duration::MAX, |due_at| due_at.duration_since(database.now()).unwrap_or_default());
        if let Some(event) = next.filter(|_| wait.is_zero()) {
            sending.push(event.id);
            sends.spawn(send(database.clone(), event.id, post(event)));
            continue;
        }
        tokio::select! {
            Some(sent) = sends.join_next() => {
                let id = sent.map_err(|panic| Error::internal(panic.to_string()))??;
                sending.retain(|other| *other != id);
            }
            changed = outbox.changed() => drop(changed?),
            () = sleep(wait) => {}
            () = cancellation.cancelled() => {}
        }
    }
    sends.join_all().await.into_iter().try_for_each(|sent| sent.map(drop))
}

/// Deletes the event once its receiver has it, or schedules a retry.
async fn send(database: Database, id: i64, post: impl Future<Output = Result<()>>) -> Result<i64> {
    let sent = timeout(Duration::from_secs(5), post).await;
    match sent.unwrap_or_else(|_| Err(Error::timeout("the receiver has not responded"))) {
        Ok(()) => database.execute("DELETE FROM outbox WHERE id = ?1", [id]).await?,
        Err(error) => database.execute(POSTPONE, (id, error.to_string())).await?,
    };
    Ok(id)
}

/// `post` sends an event with your HTTP client, and succeeds for a 2xx status.
pub fn application<F>(builder: Builder, post: impl Fn(Event) -> F + Clone + Send + Sync + 'static) -> Builder
where
    F: Future<Output = Result<()>> + Send + 'static,
{
    builder.schema([SCHEMA]).leader_task("outbox", move |state| deliver(state, post.clone()))
}
