//! A product with a programmer's mistakes, for `tests/upgrade/migration_lists.rs` and `tests/api/mistakes.rs`.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use http::Method;
use microcluster::changes::{Columns, History, Kept};
use microcluster::db::Counter;
use microcluster::{
    App, Builder, Daemon, Endpoint, Hooks, Module, Name, Once, Path, Resources, Result, SchemaUpdate, Server, State,
    action,
};

const HOUR: Duration = Duration::from_hours(1);

struct EmptyHooks;

impl Hooks for EmptyHooks {}

/// A daemon for tests of the SDK's checks
#[derive(Parser)]
struct Arguments {
    /// State directory of this member
    #[arg(long)]
    state_dir: PathBuf,
    /// SQL, or `panics` for a function that panics at a price of 5
    #[arg(long)]
    migration: Vec<String>,
    /// SQL of the module `shop`
    #[arg(long)]
    module_migration: Vec<String>,
    /// Declare tables and paths incorrectly
    #[arg(long)]
    misdeclared: bool,
    /// Add hooks, and a member job that never returns
    #[arg(long)]
    hooks: bool,
    /// Start as the README's example does
    #[arg(long)]
    plain: bool,
    /// With --plain, install no subscriber
    #[arg(long)]
    without_log: bool,
    #[command(flatten)]
    options: microclusterd::daemon::Options,
}

fn main() -> ExitCode {
    let Arguments { state_dir, migration, module_migration, misdeclared, hooks, plain, without_log, options } =
        Arguments::parse();
    let dir = state_dir.clone();
    let product = |builder: Builder| {
        let mistake = action(move |state, Path(kind)| mistake(state, dir.clone(), kind)).proxy_target();
        let routes =
            |path: &str| Resources::at("1.0").endpoint(Endpoint::new(path).get(mistake.clone()).post(mistake.clone()));
        let builder = if misdeclared { builder.module(misdeclared_module()) } else { builder };
        let endless = |builder: Builder| builder.member_job("endless", [""; 0], HOUR, |_| std::future::pending());
        let builder = if hooks { endless(builder).hooks(EmptyHooks) } else { builder };
        builder
            .operation_records_max(1)
            .schema(migration.into_iter().map(schema_update))
            .module(Module::new("shop").schema(module_migration))
            .server(
                "local",
                Server::core_api()
                    .serve_unix()
                    .resources(routes("mistakes/{kind}").endpoint(Endpoint::new("once/{kind}").post(keyed_write))),
            )
            .server("members", Server::core_api().resources(routes("members/{kind}")))
            .server(
                "public",
                Server::listen("")
                    .resources(Resources::at("1.0").endpoint(Endpoint::new("public/{kind}").get(async || ()))),
            )
    };
    if !plain {
        return options.run(state_dir, product);
    }
    if !without_log {
        microcluster::log_to_stderr();
    }
    match tokio::runtime::Runtime::new().map(|runtime| runtime.block_on(product(Daemon::builder(state_dir)).run())) {
        Ok(Ok(())) => ExitCode::SUCCESS,
        _ => ExitCode::FAILURE,
    }
}

fn misdeclared_module() -> Module {
    let history =
        |table| History::new(Columns { table, number: "id", time: "at", carried: &[] }, Kept::default(), |_| Ok(()));
    Module::new("m")
        .member_job("slow", [""; 0], HOUR, async |_| {
            std::thread::sleep(Duration::from_secs(3));
            Ok(())
        })
        .schema(["CREATE TABLE m_good (id INTEGER PRIMARY KEY, at);
                  CREATE TABLE m_orphan (id REFERENCES m_parent);
                  CREATE TABLE m_empty (id);
                  CREATE TABLE m_bad (id INTEGER PRIMARY KEY, at NOT NULL REFERENCES m_good)"])
        .history(&history("m_good"))
        .history(&history("m_bad"))
        .counter(Counter::new("SELECT max(typo) FROM m_bad", [""; 0]))
        .counter(Counter::new("SELECT id FROM m_empty", ["UPDATE m_empty SET id = ?1"]))
        .credential_table("m_good")
        .credential_table("m_bad")
        .credential_table("m_typo")
        .access_query("SELECT id, at FROM m_good")
        .access_query("SELECT id FROM m_bad")
}

fn schema_update(text: String) -> SchemaUpdate {
    if text != "panics" {
        return text.into();
    }
    SchemaUpdate::named_function("check prices", |tx| {
        assert_ne!(tx.query_row("SELECT amount FROM prices", (), |row| row.get::<_, i64>(0))?, 5, "a bad row");
        tx.execute_batch("UPDATE prices SET amount = amount + 1")
    })
}

async fn keyed_write(state: State, once: Once, Path(kind): Path<String>) -> Result<()> {
    const WRITE: &str = "INSERT INTO m_good (at) VALUES (1)";
    if kind != "instead" {
        once.transaction(|tx| Ok(tx.execute(WRITE, ())?)).await?;
    }
    let database = state.database()?;
    match kind.as_str() {
        "inside" => database.begin().await?.commit().await?,
        "closure" => database.try_transaction(|tx| tx.execute(WRITE, ())).await.map(drop)?,
        "begin" => {
            let transaction = database.begin().await?;
            transaction.execute(WRITE, ()).await?;
            transaction.commit().await?;
        }
        _ => database.execute(WRITE, ()).await.map(drop)?,
    }
    Ok(())
}

async fn mistake(state: State, dir: PathBuf, kind: String) -> Result<()> {
    match kind.as_str() {
        "sql" => state.database()?.execute("DELETE FROM \"typo\u{1b}\"", ()).await.map(drop)?,
        "io" => std::fs::read(dir.join("missing")).map(drop)?,
        "json" => serde_json::from_str("\"secret\"")?,
        "name" => "a secret".parse::<Name>().map(drop)?,
        "relayed" => App::new(dir).local_client().query(Method::GET, "/1.0/mistakes/io", ()).await?,
        "quiet" => {
            let database = state.database()?;
            database.begin().await?.execute("DELETE FROM m_bad", ()).await?;
        }
        "wakes" => {
            let database = state.database()?;
            database.execute("CREATE TABLE counts AS SELECT 0 AS n", ()).await?;
            let mut counting = database.watch_rows(["counts"]);
            for _ in 0..60 {
                database.execute("UPDATE counts SET n = n + 1", ()).await?;
                counting.changed().await?;
            }
        }
        "wait" => drop(state.wait_for_job("endless", Duration::from_millis(500)).await),
        "panic" => panic!("a secret"),
        "block" => {
            while !dir.join("unblock").exists() {
                std::thread::sleep(Duration::from_millis(20));
            }
        }
        _ => {}
    }
    Ok(())
}
