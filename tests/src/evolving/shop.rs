//! The part of `evolving-daemon` that uses all other features: keyed, tracked and exclusive requests, every kind of
//! job, a feed, a counter, and a collation for reads.

use std::fs::File;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use http::Method;
use microcluster::db::{self, Consistency};
use microcluster::{Access, Builder, Endpoint, Json, Once, Resources, Result, Server, Shared, State, action, feed};

/// With this variable, the daemon serves the shop. It names a directory that all members share.
pub const DIR_VARIABLE: &str = "SHOP_DIR";
/// With this variable, the program is `microctl` with the shop's collation, and the functions in the variable's list.
pub const TOOL_VARIABLE: &str = "SHOP_TOOL";

/// Each write adds a key to `rows`, which has no constraint that would hide a duplicate. Each job copies the number in
/// `pings` to `echoes`, or to the file [`ECHO_FILE`].
pub const SCHEMA: &str = "CREATE TABLE rows (key INTEGER NOT NULL, value INTEGER NOT NULL);
    CREATE VIEW sorted AS SELECT key FROM rows ORDER BY CAST(key AS TEXT) COLLATE by_length;
    CREATE TABLE reports (key INTEGER);
    CREATE TABLE tickets (number INTEGER PRIMARY KEY);
    CREATE TABLE pings (number INTEGER NOT NULL); INSERT INTO pings VALUES (0);
    CREATE TABLE echoes (job TEXT PRIMARY KEY, number INTEGER NOT NULL)";
/// Needs the collation, which only reads may use.
pub const UNREPEATABLE_WRITE: &str = "INSERT INTO reports SELECT key FROM sorted LIMIT 1";
/// The jobs that write to `echoes`.
pub const ECHOING_JOBS: usize = 3;
/// The member job writes this file in the state directory.
pub const ECHO_FILE: &str = "echo";
/// Appears in the shared directory once two exclusive handlers have overlapped.
pub const OVERLAP_FILE: &str = "overlap";

const INSERT: &str = "INSERT INTO rows VALUES (?1, ?1)";
/// Long enough for concurrent requests to meet.
const AUDIT_DURATION: Duration = Duration::from_millis(60);
const PEER_TIMEOUT: Duration = Duration::from_secs(2);

/// The shared directory. Handlers leave empty files there, which a full disk does not prevent.
pub struct Shop(PathBuf);

impl Shop {
    /// Prepares the shop, if the daemon is to serve it.
    pub fn from_environment() -> Result<Option<Shop>, db::Error> {
        std::env::var_os(DIR_VARIABLE).map(|dir| register_collation().map(|()| Shop(dir.into()))).transpose()
    }
}

/// The file that says that the handler of a delivery has started.
#[must_use]
pub fn delivery_file(key: i64) -> String {
    format!("delivery-{key}")
}

/// Registers the collation of the view `sorted`, without declaring it for writes.
pub fn register_collation() -> Result<(), db::Error> {
    db::register_functions(|connection| {
        connection.create_collation("by_length", |a, b| (a.len(), a).cmp(&(b.len(), b)))
    })
}

/// Adds the routes and jobs to a daemon whose first migration has [`SCHEMA`].
pub fn application(builder: Builder, shop: Shop) -> Builder {
    let routes = Resources::at("shop")
        .access(Access::User)
        .endpoint(Endpoint::new("orders").post(order_add))
        .endpoint(Endpoint::new("deliveries").post(action(delivery_add).tracked()))
        .endpoint(Endpoint::new("audits").post(action(audit_add).exclusive("audit")))
        .endpoint(Endpoint::new("rounds").post(action(round_add).tracked()))
        .endpoint(Endpoint::new("watch").get(feed("rows")));
    builder
        .shared(Arc::new(shop))
        .feed("rows", ["rows"])
        .counter(db::Counter::new("SELECT max(number) FROM tickets", ["INSERT INTO tickets VALUES (?1)"]))
        .job("periodic", Duration::from_secs(1), async |state| echo(&state, "periodic").await)
        .persistent_job("persistent", Duration::from_secs(2), async |state| echo(&state, "persistent").await)
        .leader_task("watching", echo_changes)
        .member_job("file", ["pings"], Duration::from_mins(1), echo_to_file)
        .server("shop", Server::core_api().serve_unix().resources(routes))
}

async fn order_add(once: Once, Json((key, _)): Json<(i64, u64)>) -> Result<Json<()>> {
    Ok(Json(once.transaction(move |tx| Ok(tx.execute(INSERT, [key]).map(drop)?)).await?))
}

async fn delivery_add(state: State, Shared(shop): Shared<Shop>, Json(body): Json<(i64, u64)>) -> Result<Json<()>> {
    let (key, duration_ms) = body;
    File::create(shop.0.join(delivery_file(key)))?;
    tokio::time::sleep(Duration::from_millis(duration_ms)).await;
    insert(&state, key).await
}

/// Holds a file lock, which the kernel releases if the daemon crashes. The key 0 adds no row.
async fn audit_add(state: State, Shared(shop): Shared<Shop>, Json((key, _)): Json<(i64, u64)>) -> Result<Json<()>> {
    let lock = File::create(shop.0.join("audit"))?;
    if lock.try_lock().is_err() {
        File::create(shop.0.join(OVERLAP_FILE))?;
    }
    tokio::time::sleep(AUDIT_DURATION).await;
    if key == 0 { Ok(Json(())) } else { insert(&state, key).await }
}

/// Asks all members for an audit concurrently, without holding their lock.
async fn round_add(state: State, Json((key, _)): Json<(i64, u64)>) -> Result<Json<()>> {
    let mut clients = Vec::new();
    for member in state.trusted_members() {
        clients.push(state.connect()?.member(member.name.as_str())?.client.timeout(PEER_TIMEOUT));
    }
    join_all(clients.iter().map(|client| client.query::<()>(Method::POST, "/shop/audits", (0, 0)))).await;
    insert(&state, key).await
}

async fn insert(state: &State, key: i64) -> Result<Json<()>> {
    state.database()?.execute(INSERT, (key,)).await?;
    Ok(Json(()))
}

async fn echo(state: &State, job: &'static str) -> Result<()> {
    let (database, sql) =
        (state.database()?, "SELECT number FROM pings EXCEPT SELECT number FROM echoes WHERE job = ?1");
    if let Some(number) = database.query_as::<i64>(Consistency::Local, sql, (job,)).await?.pop() {
        database.execute("REPLACE INTO echoes VALUES (?1, ?2)", (job, number)).await?;
    }
    Ok(())
}

async fn echo_changes(state: State) -> Result<()> {
    let mut changes = state.database()?.watch_rows(["pings"]);
    loop {
        echo(&state, "watching").await?;
        tokio::select! {
            () = state.cancelled() => return Ok(()),
            changed = changes.changed() => drop(changed?),
        }
    }
}

async fn echo_to_file(state: State) -> Result<()> {
    let numbers: Vec<i64> = state.database()?.query_as(Consistency::Local, "SELECT number FROM pings", ()).await?;
    Ok(tokio::fs::write(state.state_dir().join(ECHO_FILE), format!("{numbers:?}")).await?)
}
