//! Runs a [`Release`]. SQL functions belong to a process, so members with different ones cannot share the test's.

use std::error::Error;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clap::{Parser, ValueEnum};
use cluster_tests::evolving::{Function, Migration, Release, shop};
use microcluster::db::rusqlite::functions::FunctionFlags;
use microcluster::db::{self, rusqlite};
use microcluster::{Builder, Endpoint, Json, Resources, SchemaUpdate, Server, State};

/// A daemon for tests of an application that changes
#[derive(Parser)]
struct Arguments {
    /// State directory of this member
    #[arg(long)]
    state_dir: PathBuf,
    /// The release, as JSON
    #[arg(long)]
    release: String,
    /// Runs the migrations as functions, and defines `for_reads()` and `only_once()`
    #[arg(long, env = "FUNCTION_MIGRATIONS")]
    function_migrations: bool,
    /// Adds the member job `apply` and the check `resolver`, which behave like this
    #[arg(long)]
    service: Option<Service>,
    #[command(flatten)]
    options: microclusterd::daemon::Options,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Service {
    Works,
    JobFails,
    JobHangs,
    CheckFails,
    /// Adds the member task `format`, which fails after a second, and the leader's task `drain`.
    TaskFails,
    /// Adds both tasks, which need the second migration and then keep running.
    TasksWork,
    /// Both declare that they need the second migration, and then fail.
    FailsOnNewSchema,
}

fn main() -> Result<ExitCode, Box<dyn Error>> {
    if let Ok(functions) = std::env::var(shop::TOOL_VARIABLE) {
        functions.split(',').try_for_each(|name| define(name.to_owned(), Function::default()))?;
        shop::register_collation()?;
        return Ok(microclusterd::cli::main());
    }
    let shop = shop::Shop::from_environment()?;
    let Arguments { state_dir, release, function_migrations, service, options } = Arguments::parse();
    let Release { version, functions, migrations, serves_older_schemas } = serde_json::from_str(&release)?;
    functions.into_iter().try_for_each(|(name, function)| define(name, function))?;
    if function_migrations {
        define_unrepeatable()?;
    }
    Ok(options.run(state_dir, |builder| {
        let resources = Resources::at("1.0").endpoint(Endpoint::new("transaction").post(transaction_run));
        let builder = if serves_older_schemas { builder.serves_schema_since(1) } else { builder };
        let builder = service.into_iter().fold(builder, add_service);
        shop.into_iter()
            .fold(builder, shop::application)
            .version(version.to_string())
            .schema(migrations.into_iter().map(|migration| schema_update(migration, function_migrations)))
            .server("evolving", Server::core_api().serve_unix().resources(resources))
    }))
}

fn add_service(builder: Builder, service: Service) -> Builder {
    let run = move |state: State, fails_in: Service| async move {
        if service == Service::FailsOnNewSchema {
            state.needs_schema(2)?;
        } else if service == Service::JobHangs && fails_in == Service::JobFails {
            state.cancelled().await;
        }
        match service == fails_in || service == Service::FailsOnNewSchema {
            true => Err(microcluster::Error::unavailable("the resolver did not start")),
            false => Ok(()),
        }
    };
    let task = move |state: State| async move {
        if service == Service::TaskFails {
            tokio::time::sleep(Duration::from_secs(1)).await;
            return Err(microcluster::Error::unavailable("cannot format disks"));
        }
        state.needs_schema(2)?;
        state.cancelled().await;
        Ok(())
    };
    let has_tasks = matches!(service, Service::TaskFails | Service::TasksWork);
    let builder = if has_tasks { builder.member_task("format", task).leader_task("drain", task) } else { builder };
    builder
        .member_job("apply", [""; 0], Duration::from_hours(1), move |state| run(state, Service::JobFails))
        .check("resolver", move |state| run(state, Service::CheckFails))
}

fn define(name: String, Function { offset, wording }: Function) -> Result<(), db::Error> {
    let (name, arguments) = name.split_once('/').unwrap_or((&name, "1"));
    let (name, arguments) = (name.to_owned(), arguments.parse::<i32>().map_err(db::Error::other)?);
    db::declare_deterministic(&name);
    db::register_functions(move |connection| {
        let flags = FunctionFlags::SQLITE_UTF8 | FunctionFlags::SQLITE_DETERMINISTIC;
        connection.create_scalar_function(name.as_str(), arguments, flags, move |call| match call.get::<i64>(0)? {
            ..0 => Err(rusqlite::Error::UserFunctionError(format!("negative, in wording {wording}").into())),
            number => Ok(number + offset),
        })
    })
}

fn define_unrepeatable() -> Result<(), db::Error> {
    static WAS_CALLED: AtomicBool = AtomicBool::new(false);
    let flags = FunctionFlags::SQLITE_UTF8;
    db::register_functions(move |connection| connection.create_scalar_function("for_reads", 0, flags, |_| Ok(1)))?;
    db::declare_deterministic("only_once");
    db::register_functions(move |connection| {
        connection.create_scalar_function("only_once", 0, flags, |_| match WAS_CALLED.swap(true, Ordering::Relaxed) {
            true => Err(rusqlite::Error::UserFunctionError("not a second time".into())),
            false => Ok(1),
        })
    })
}

fn schema_update(Migration { sql, span, accepted_changes }: Migration, is_function: bool) -> SchemaUpdate {
    let update = if is_function {
        SchemaUpdate::named_function("", move |tx| tx.execute_batch(&sql))
    } else {
        SchemaUpdate::sql(sql)
    };
    accepted_changes.into_iter().fold(update.squashes(span), SchemaUpdate::accept_change)
}

/// Runs a script on this member first, whereas a plain write runs first on the leader.
async fn transaction_run(state: State, Json(sql): Json<String>) -> microcluster::Result<()> {
    Ok(state.database()?.local_transaction(move |tx| tx.execute_batch(&sql)).await?)
}
