//! `microclusterd` with routes that run the SDK's transactions, for the histories and the benchmarks.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Parser;
use cluster_tests::keyed_orders;
use microcluster::db::{Consistency, Transaction, rusqlite::TransactionBehavior};
use microcluster::{
    Access, Builder, Endpoint, Error, Feed, Hooks, InitConfig, Json, Once, Path, Resources, Response, Result, Server,
    State, User, action,
};
use microcluster_sqlx as sqlx;
use microclusterd::daemon::Options;
use serde::Deserialize;
use sqlx::sqlite::SqliteConnectOptions;
use tokio::task::JoinSet;

/// A daemon for tests of transactions
#[derive(Debug, Parser)]
struct TransactionDaemon {
    /// State directory of this member
    #[arg(long)]
    state_dir: PathBuf,
    /// Number of tables that each have a change feed
    #[arg(long, default_value = "0")]
    feeds: usize,
    /// Serve the Hrana protocol
    #[arg(long)]
    hrana: bool,
    /// Serve the application for the tests of the request path
    #[arg(long)]
    orders: bool,
    /// Serve the application of `tests/large/jobs.py`
    #[arg(long)]
    hosts: bool,
    #[command(flatten)]
    options: Options,
}

fn main() -> ExitCode {
    let TransactionDaemon { state_dir, feeds, hrana, orders, hosts, options } = TransactionDaemon::parse();
    let routes = Resources::at("1.0")
        .endpoint(Endpoint::new("lists").post(lists))
        .endpoint(Endpoint::new("tasks").post(tasks))
        .endpoint(Endpoint::new("operations").post(operations))
        .endpoint(Endpoint::new("increment/{row}").post(increment))
        .endpoint(Endpoint::new("hold/{ms}").post(hold))
        .endpoint(Endpoint::new("import/{rows}").post(import))
        .endpoint(Endpoint::new("keyed").post(action(keyed).access(Access::User)));
    options.run(state_dir, |mut builder| {
        let tables: Vec<String> = (0..feeds).map(|number| format!("fed{number}")).collect();
        if feeds > 0 {
            let create = |table| format!("CREATE TABLE {table} (id INTEGER PRIMARY KEY, value);");
            builder = builder.schema([tables.iter().map(create).collect::<String>()]);
        }
        if orders {
            builder = match std::env::var_os(keyed_orders::JOURNAL_VARIABLE) {
                Some(path) => keyed_orders::application(builder, keyed_orders::EffectJournal(path.into())),
                None => cluster_tests::orders::application(builder),
            };
            // Stalled clients would delay each stop.
            builder = builder.drain_timeout(Duration::from_millis(500));
        }
        if hosts {
            builder = hosts_application(builder);
        }
        if hrana {
            builder = builder.module(microcluster_hrana::Hrana::new());
        }
        let builder = tables.iter().fold(builder, |builder, table| builder.feed(table, Feed::of([table])));
        builder.server("transactions", Server::core_api().serve_unix().resources(routes))
    })
}

/// Has a member job, a feed, a hook that writes, and an authenticator that counts the uses of each key.
fn hosts_application(builder: Builder) -> Builder {
    let columns = "zone TEXT, load REAL, note TEXT";
    let schema = format!(
        "CREATE TABLE hosts (id INTEGER PRIMARY KEY, name TEXT NOT NULL UNIQUE, {columns});
         CREATE TABLE watched (id INTEGER PRIMARY KEY, name TEXT, {columns});
         CREATE TABLE fed (name TEXT PRIMARY KEY, {columns});
         CREATE TABLE keys (key TEXT PRIMARY KEY, uses INTEGER NOT NULL)"
    );
    let read_names = async |state: State| {
        state.database()?.query_as::<String>(Consistency::Local, "SELECT name FROM watched", ()).await?;
        Ok(())
    };
    let builder = builder.schema([schema]).hooks(FirstKey).feed("fed", ["fed"]);
    let builder = builder.member_job("names", ["watched"], Duration::from_hours(1), read_names);
    builder.grants_built_in_groups().authenticate(|state, _, request| async move {
        let key = request.headers.get("x-key").and_then(|key| key.to_str().ok()).unwrap_or_default().to_owned();
        let count = state.database()?.execute("UPDATE keys SET uses = uses + 1 WHERE key = ?1", (key,)).await?;
        Ok((count == 1).then(|| User::external("client", "admins".parse().ok())))
    })
}

struct FirstKey;

impl Hooks for FirstKey {
    async fn post_bootstrap(&self, state: &State, _: &InitConfig) -> Result<()> {
        state.database()?.execute("INSERT OR IGNORE INTO keys VALUES ('first', 0)", ()).await?;
        Ok(())
    }
}

/// Adds a record for the request's idempotency key.
async fn keyed(once: Once) -> Result<Json<u64>> {
    Ok(Json(once.transaction(|tx| Ok(tx.execute("UPDATE item SET n = n + 1", ())?)).await?))
}

#[derive(Deserialize)]
struct ListTransaction {
    form: Form,
    steps: Vec<Step>,
    /// How long the transaction pauses after its steps, so that faults hit the holder of the write lock.
    pause_ms: u64,
    /// Whether it rolls back instead of committing.
    aborts: bool,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Form {
    Deferred,
    Immediate,
    Begin,
}

/// Reads a list, and optionally writes it back with one more element. Without isolation, that loses updates.
#[derive(Deserialize)]
struct Step {
    table: String,
    key: String,
    append: Option<u64>,
}

impl Step {
    fn select(&self) -> String {
        format!("SELECT elements FROM {} WHERE list = ?1", self.table)
    }

    fn replace(&self) -> String {
        format!("INSERT OR REPLACE INTO {} VALUES (?1, ?2)", self.table)
    }

    fn appended(&self, list: Option<&String>) -> Option<String> {
        self.append.map(|element| list.map_or_else(|| element.to_string(), |list| format!("{list},{element}")))
    }
}

/// Returns the list that each step has read. So does an interactive transaction that aborts, as far as it has got.
async fn lists(state: State, Json(request): Json<ListTransaction>) -> Result<Json<Vec<Option<String>>>> {
    let (database, pause) = (state.database()?, Duration::from_millis(request.pause_ms));
    let aborted = || Error::bad_request("aborted on request");
    let behavior = match request.form {
        Form::Deferred => TransactionBehavior::Deferred,
        Form::Immediate => TransactionBehavior::Immediate,
        Form::Begin => {
            let (tx, mut found) = (database.begin().await?, Vec::new());
            let steps = async {
                for step in &request.steps {
                    found.push(tx.query_optional(&step.select(), [&step.key], |row| row.get(0)).await?);
                    if let Some(longer) = step.appended(found[found.len() - 1].as_ref()) {
                        tx.execute(&step.replace(), [&step.key, &longer]).await?;
                    }
                }
                Result::<()>::Ok(())
            };
            let ran = steps.await;
            tokio::time::sleep(pause).await;
            if !request.aborts {
                ran?;
                tx.commit().await?;
            }
            return Ok(Json(found));
        }
    };
    let body = move |tx: &Transaction<'_>| {
        let mut found = Vec::new();
        for step in &request.steps {
            let list = tx.query_optional(&step.select(), [&step.key], |row| row.get(0))?;
            if let Some(longer) = step.appended(list.as_ref()) {
                tx.execute(&step.replace(), [&step.key, &longer])?;
            }
            found.push(list);
        }
        std::thread::sleep(pause);
        if request.aborts { Err(aborted()) } else { Ok(Json(found)) }
    };
    database.transaction_with_behavior(behavior, body).await
}

#[derive(Deserialize)]
struct Tasks {
    workload: Workload,
    /// The numbers of the tasks that run on this member.
    tasks: Vec<i64>,
    seconds: u64,
}

#[derive(Clone, Copy, Deserialize)]
enum Workload {
    Insert,
    OwnRow,
    SameRow,
}

/// Runs a workload in concurrent tasks. Returns each task's number, its latencies, and its number of failures.
async fn tasks(state: State, Json(request): Json<Tasks>) -> Result<Json<Vec<(i64, Vec<Duration>, u64)>>> {
    let (database, end) = (state.database()?, Instant::now() + Duration::from_secs(request.seconds));
    let task = |&number: &i64| {
        let (database, workload) = (database.clone(), request.workload);
        async move {
            let (mut latencies, mut failed) = (Vec::new(), 0);
            let increment = async |row: i64| {
                let increment = database.local_transaction(move |tx| {
                    let n: i64 = tx.query_row("SELECT n FROM microctl_bench WHERE id = ?1", [row], |row| row.get(0))?;
                    tx.execute("UPDATE microctl_bench SET n = ?1 WHERE id = ?2", [n + 1, row])
                });
                increment.await.is_ok()
            };
            while Instant::now() < end {
                let started = Instant::now();
                let is_ok = match workload {
                    Workload::Insert => {
                        database.execute("INSERT INTO items (value) VALUES ('a row')", ()).await.is_ok()
                    }
                    Workload::OwnRow => increment(number).await,
                    Workload::SameRow => increment(0).await,
                };
                if is_ok { latencies.push(started.elapsed()) } else { failed += 1 }
            }
            (number, latencies, failed)
        }
    };
    Ok(Json(request.tasks.iter().map(task).collect::<JoinSet<_>>().join_all().await))
}

#[derive(Deserialize)]
struct Operations {
    operation: Operation,
    through_sqlx: bool,
    /// The numbers of the tasks that run on this member.
    tasks: Vec<i64>,
    seconds: u64,
}

#[derive(Clone, Copy, PartialEq, Deserialize)]
enum Operation {
    Insert,
    ReadLinearizable,
    ReadLocal,
    /// Always through sqlx.
    Transaction(cluster_tests::pgbench::Workload),
}

/// Repeats an operation in concurrent tasks, through the SDK or through sqlx. Returns how often it ran.
async fn operations(state: State, Json(request): Json<Operations>) -> Result<Json<u64>> {
    const INSERT: &str = "INSERT INTO items (value) VALUES (?1)";
    const READ: &str = "SELECT n FROM microctl_bench WHERE id = ?1";
    let Operations { operation, through_sqlx, tasks, seconds } = request;
    let consistency = if operation == Operation::ReadLocal { Consistency::Local } else { Consistency::Linearizable };
    let pool = sqlx::cluster::pool(SqliteConnectOptions::from(state.lazy_database()).consistency(consistency));
    let (database, end) = (state.database()?, Instant::now() + Duration::from_secs(seconds));
    let failed = |error: sqlx::Error| Error::unavailable(error.to_string());
    let task = |row: i64| {
        let (database, pool) = (database.clone(), pool.clone());
        async move {
            let mut count = 0;
            while Instant::now() < end {
                match (operation, through_sqlx) {
                    (Operation::Transaction(workload), _) => {
                        let mut tx = pool.begin().await.map_err(failed)?;
                        for (sql, values) in workload.random() {
                            let query = values.into_iter().fold(sqlx::query(sql), |query, value| query.bind(value));
                            query.fetch_all(&mut *tx).await.map_err(failed)?;
                        }
                        tx.commit().await.map_err(failed)?;
                    }
                    (Operation::Insert, false) => _ = database.execute(INSERT, ["a row"]).await?,
                    (Operation::Insert, true) => {
                        sqlx::query(INSERT).bind("a row").execute(&pool).await.map_err(failed)?;
                    }
                    (_, false) => _ = database.query_row(consistency, READ, [row], |row| row.get::<_, i64>(0)).await?,
                    (_, true) => {
                        sqlx::query_scalar::<_, i64>(READ).bind(row).fetch_one(&pool).await.map_err(failed)?;
                    }
                }
                count += 1;
                // A local read may never wait, and must not keep other tasks from running.
                tokio::task::coop::consume_budget().await;
            }
            Ok(count)
        }
    };
    let counts = tasks.into_iter().map(task).collect::<JoinSet<Result<u64>>>().join_all().await;
    Ok(Json(counts.into_iter().sum::<Result<u64>>()?))
}

/// Reads a row and writes it back, statement by statement.
async fn increment(state: State, Path(row): Path<i64>) -> Result<Response> {
    let tx = state.database()?.begin().await?;
    let n: i64 = tx.query_row("SELECT n FROM microctl_bench WHERE id = ?1", [row], |row| row.get(0)).await?;
    tx.execute("UPDATE microctl_bench SET n = ?1 WHERE id = ?2", [n + 1, row]).await?;
    tx.commit().await?;
    Ok(Response::empty())
}

/// Counts the rows of `items`, holds the write lock for some time, and inserts the count.
async fn hold(state: State, Path(ms): Path<u64>) -> Result<Response> {
    let database = state.database()?;
    let held = database.local_transaction(move |tx| {
        let count: i64 = tx.query_row("SELECT count(*) FROM items", (), |row| row.get(0))?;
        tx.execute("INSERT INTO items (value) VALUES (?1)", [format!("held after {count}")])?;
        std::thread::sleep(Duration::from_millis(ms));
        Ok(())
    });
    held.await?;
    Ok(Response::empty())
}

/// Inserts rows into `items` one by one, each after a read of the same table.
async fn import(state: State, Path(rows): Path<u64>) -> Result<Response> {
    let database = state.database()?;
    let imported = database.local_transaction(move |tx| {
        for _ in 0..rows {
            let last: Option<i64> = tx.query_row("SELECT max(id) FROM items", (), |row| row.get(0))?;
            tx.execute("INSERT INTO items VALUES (?1, 'imported')", [last.unwrap_or(0) + 1])?;
        }
        Ok(())
    });
    imported.await?;
    Ok(Response::empty())
}
