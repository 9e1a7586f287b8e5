//! sqlx on microcluster's replicated SQLite database.
//!
//! This crate re-exports [sqlx](https://docs.rs/sqlx/0.9), with its own driver in the place of sqlx's SQLite driver.
//! Depend on it under the name `sqlx`, and existing code, including derives and macros, uses the cluster:
//!
//! ```toml
//! sqlx = { package = "microcluster-sqlx", path = "../microcluster/microcluster/sqlx" }
//! ```
//!
//! [`cluster`] has the functions that connect sqlx to a daemon. The handbook's page "Make an existing SQLite service
//! highly available" has a full example.
//!
//! ```no_run
//! # use microcluster_sqlx as sqlx;
//! async fn rename(daemon: &microcluster::Builder, id: i64, name: &str) -> sqlx::Result<u64> {
//!     let pool: sqlx::SqlitePool = sqlx::cluster::pool(daemon.lazy_database());
//!     let update = sqlx::query("UPDATE hosts SET name = ? WHERE id = ?").bind(name).bind(id);
//!     Ok(update.execute(&pool).await?.rows_affected())
//! }
//! ```
//!
//! Queries, stored values and error codes are those of sqlx's own driver. The default features are `chrono`, `json`,
//! `macros`, `migrate`, `time` and `uuid`.
//!
//! `sqlx::cluster::start` returns a pool. To keep your own `SqliteConnectOptions`, add `.cluster(daemon.state())` to
//! them. `foreign_keys`, `read_only` and `pragma` take effect; options for files, locks and threads are ignored. Reads
//! are linearizable unless you set `consistency`.
//!
//! # Tests
//!
//! With this line in `[dev-dependencies]`, `#[sqlx::test]` and `sqlite::memory:` get a temporary cluster:
//!
//! ```toml
//! sqlx = { package = "microcluster-sqlx", path = "../microcluster/microcluster/sqlx", features = ["test-util"] }
//! ```
//!
//! # Query macros
//!
//! `query!` and its variants need sqlx's own driver at compile time, and so does `#[derive(sqlx::Type)]` on an enum
//! that is stored as text. Keep your former dependency under another name:
//!
//! ```toml
//! sqlx-upstream = { package = "sqlx", version = "0.9", features = ["sqlite", "chrono"] }
//! ```
//!
//! The macros still check against `DATABASE_URL` or the `.sqlx` folder.
//!
//! sqlx's own driver limits you to SQLite 3.54.1 instead of 3.55.0. Decide before you deploy, because a cluster cannot
//! return to an older SQLite. The same limit applies if another crate uses sqlx's default features. In that case, keep
//! the feature `macros` of `microcluster-sqlx`, or the build fails with "missing `describe`".
//!
//! # SeaORM
//!
//! SeaORM 2 depends on sqlx itself, so replace sqlx in the whole workspace, instead of renaming the dependency:
//!
//! ```toml
//! [dependencies]
//! sqlx = "=0.9.1"
//!
//! [patch.crates-io]
//! sqlx = { path = "../microcluster/microcluster/sqlx/patch" }
//! ```
//!
//! `DatabaseConnection::from(pool)` replaces `Database::connect`. SeaORM runs its own migrations, so omit
//! `Builder::schema` and call `import(file, 0)`. Start one member at a time, because `Migrator::up` takes no lock. Its
//! table rebuilds need one connection, so give it a pool from `SqlitePoolOptions::new().max_connections(1)`.
//! `Migrator::fresh` fails, because it also drops the cluster's tables; use `refresh`. The patch has no query macros,
//! and no PostgreSQL or MySQL driver.
//!
//! For tests, enable the patch's feature `test-util`. If `sqlx::cluster` is missing, run `cargo update sqlx`, and
//! remove features such as `sqlx-postgres`.
//!
//! # Differences from a local file
//!
//! These add to the differences of a session, which `doc/sql.md` lists:
//!
//! - `begin()` takes the write lock, like `BEGIN IMMEDIATE`. With `begin_with("BEGIN")` or `deferred_transactions`, the
//!   first write takes it, and can fail.
//! - After a transaction has timed out or lost its leader, every later statement fails. Run the transaction again.
//! - Errors of the cluster have no code; `SqliteError::cluster_error` returns the cause.
//! - If the daemon is not running, a query fails with `Error::Io` after up to 10 s.
//! - A stream's query finishes first. Rows beyond 8 MiB wait in a temporary file.
//! - A parameter without a value is an error, not NULL. `$2` is bound by its number.
//! - `lock_handle`, `collation`, `vfs`, extensions and `Any` are not available.

pub mod cluster;
pub mod sqlite;

// The items of this crate shadow those of the same name. sqlx's macros expand to paths such as `sqlx::sqlite::Sqlite`,
// so the names have to be the same.
#[doc(no_inline)]
pub use ::sqlx::*;
#[cfg(feature = "migrate")]
#[doc(hidden)]
pub use ::sqlx_macros::{migrate as __migrate, test};
pub use sqlite::{Sqlite, SqliteConnection, SqliteExecutor, SqlitePool, SqliteTransaction};
#[cfg(feature = "migrate")]
#[doc(no_inline)]
pub use sqlx_core::{migrate, testing};

/// Embeds a folder of migrations, by default `migrations`, as a [`Migrator`](migrate::Migrator). Pass it to
/// [`cluster::schema`].
#[cfg(feature = "migrate")]
#[macro_export]
macro_rules! migrate {
    ($($folder:literal)?) => {
        $crate::__migrate!($($folder)?)
    };
}
