//! A later release of [`orders`](crate::orders), whose routes honour idempotency keys.
//!
//! Its effects outside the database are lines in a journal, which all members append to.

use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use microcluster::{
    Access, Builder, Endpoint, Error, Json, Once, Path, Resources, Result, Server, Shared, State, action,
};

use crate::Daemon;
use crate::orders::{INSERT, SCHEMA, order};

/// With this variable, `transaction-daemon --orders` serves this application.
pub const JOURNAL_VARIABLE: &str = "ORDERS_JOURNAL";

/// A file with lines of the form `EVENT MEMBER NUMBER`.
pub struct EffectJournal(pub PathBuf);

impl EffectJournal {
    /// A daemon of `program` that uses this journal.
    #[must_use]
    pub fn daemon(&self, name: &str, program: impl Into<PathBuf>) -> Daemon {
        let mut daemon = Daemon::new(name);
        daemon.run_program(program);
        daemon.arguments(["--orders"]);
        daemon.environment(JOURNAL_VARIABLE, &self.0.to_string_lossy());
        daemon
    }

    /// Adds a line.
    pub fn append(&self, event: &str, member: &str, number: u32) {
        let mut file = File::options().create(true).append(true).open(&self.0).expect("the journal");
        file.write_all(format!("{event} {member} {number}\n").as_bytes()).expect("the journal");
    }

    /// All lines so far.
    #[must_use]
    pub fn read(&self) -> String {
        fs::read_to_string(&self.0).unwrap_or_default()
    }

    /// No handler finishes its work while this file exists.
    #[must_use]
    pub fn hold_file(&self) -> PathBuf {
        self.0.with_extension("hold")
    }
}

/// Adds the application to a daemon.
pub fn application(builder: Builder, journal: EffectJournal) -> Builder {
    let routes = Resources::at("target")
        .access(Access::User)
        .endpoint(Endpoint::new("orders/{number}").post(action(order).proxy_target().tracked()))
        .endpoint(Endpoint::new("notes").post(action(note).proxy_target()))
        .endpoint(Endpoint::new("untracked/{number}").post(action(work).proxy_target()))
        .endpoint(Endpoint::new("tracked/{number}").post(action(work).proxy_target().tracked()))
        .endpoint(Endpoint::new("wipes/{step}").post(action(wipe).tracked()))
        .endpoint(Endpoint::new("leader/{number}").post(action(work).leader_only().tracked()))
        .endpoint(Endpoint::new("exclusive/{number}").post(action(work).proxy_target().exclusive("work")));
    let server = Server::core_api().serve_unix().resources(routes);
    builder.schema([SCHEMA]).shared(Arc::new(journal)).server("orders", server)
}

/// Inserts a row, and returns its rowid.
async fn note(state: State, once: Once, Json((number, position)): Json<(u32, u32)>) -> Result<Json<i64>> {
    let member = state.name().map(|name| name.to_string());
    let rowid = once.transaction(move |tx| {
        tx.execute(INSERT, (number, position, &member))?;
        Ok(tx.last_insert_rowid())
    });
    Ok(Json(rowid.await?))
}

/// Reports progress, and works until it is cancelled.
async fn wipe(state: State, Path(step): Path<String>) -> Result<Json<()>> {
    state.progress(&step, 3, 10);
    state.cancelled().await;
    Err(Error::conflict("the wipe was cancelled"))
}

/// Works for some milliseconds, inserts a row, and returns its rowid.
async fn work(
    state: State,
    Shared(journal): Shared<EffectJournal>,
    Path(number): Path<u32>,
    Json(duration_ms): Json<u64>,
) -> Result<Json<i64>> {
    let member = state.name().map(|name| name.to_string()).unwrap_or_default();
    journal.append("start", &member, number);
    tokio::time::sleep(Duration::from_millis(duration_ms)).await;
    while journal.hold_file().exists() {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    journal.append("end", &member, number);
    let sql = format!("{INSERT} RETURNING rowid");
    Ok(Json(state.database()?.execute_as(&sql, (number, 0, member)).await?[0]))
}
