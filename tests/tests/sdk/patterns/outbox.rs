use std::time::{Duration, UNIX_EPOCH};

use microcluster::db::{Consistency, Database};
use microcluster::{Builder, Error, Result, State};
use serde::Deserialize;
use tokio::time::{sleep, timeout};

const SCHEMA: &str = "
    CREATE TABLE orders (item TEXT PRIMARY KEY) STRICT;
    CREATE TABLE outbox (
        id INTEGER PRIMARY KEY AUTOINCREMENT, url TEXT NOT NULL, body TEXT NOT NULL,
        attempts INTEGER NOT NULL DEFAULT 0, due_at REAL NOT NULL DEFAULT 0, error TEXT) STRICT;
    CREATE INDEX outbox_by_url ON outbox (url)";
/// Only the oldest event of each receiver may be sent.
const NEXT: &str = "SELECT * FROM outbox WHERE id IN (SELECT min(id) FROM outbox GROUP BY url) ORDER BY due_at, id";
const POSTPONE: &str = "
    UPDATE outbox SET attempts = attempts + 1, due_at = unixepoch('subsec') + (1 << min(attempts, 10)), error = ?2
    WHERE id = ?1";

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
        tx.execute("INSERT INTO outbox (url, body) VALUES (?1, ?2)", [&url, &item])?;
        Ok(())
    });
    added.await
}

async fn deliver<F: Future<Output = Result<()>>>(state: State, post: impl Fn(Event) -> F) -> Result<()> {
    let (database, cancellation) = (state.database()?, state.cancellation());
    let mut outbox = database.watch_rows(["outbox"]);
    while !cancellation.is_cancelled() {
        let next: Option<Event> = database.query_row_as(Consistency::Linearizable, NEXT, ()).await?;
        let due_at = next.as_ref().map(|event| UNIX_EPOCH + Duration::from_secs_f64(event.due_at));
        let wait = due_at.map_or(Duration::MAX, |due_at| due_at.duration_since(database.now()).unwrap_or_default());
        if let Some(event) = next.filter(|_| wait.is_zero()) {
            let (id, sent) = (event.id, timeout(Duration::from_secs(5), post(event)).await);
            match sent.unwrap_or_else(|_| Err(Error::timeout("the receiver has not responded"))) {
                Ok(()) => database.execute("DELETE FROM outbox WHERE id = ?1", [id]).await?,
                Err(error) => database.execute(POSTPONE, (id, error.to_string())).await?,
            };
            continue;
        }
        tokio::select! {
            changed = outbox.changed() => drop(changed?),
            () = sleep(wait) => {}
            () = cancellation.cancelled() => {}
        }
    }
    Ok(())
}

/// `post` sends an event with your HTTP client, and succeeds for a 2xx status.
pub fn application<F>(builder: Builder, post: impl Fn(Event) -> F + Clone + Send + Sync + 'static) -> Builder
where
    F: Future<Output = Result<()>> + Send + 'static,
{
    builder.schema([SCHEMA]).leader_task("outbox", move |state| deliver(state, post.clone()))
}
