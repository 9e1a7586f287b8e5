//! Connects sqlx to a daemon: the pool, the migrations, and the import of an existing file.

#[cfg(feature = "migrate")]
mod migrations;

#[cfg(feature = "migrate")]
pub use migrations::{SchemaOptions, file_version, schema, schema_with};

use std::sync::Arc;

use microcluster::{Builder, Handle, RunError};
use microcluster_db::internal::SessionPool;

use crate::sqlite::{SqliteConnectOptions, SqlitePool, SqlitePoolOptions};

/// A connection is only a handle, and the cluster commits concurrent writes together, so a small pool would only
/// limit the throughput.
const CONNECTIONS_MAX: u32 = 1024;
const ADVICE: &str = "A pragma or BEGIN lasts only until its connection returns to the pool: use one connection from \
                      acquire() or begin(), or set the pragma in the pool's options";

/// Starts a daemon, and returns it with a pool that is [ready for queries](Builder::start_ready).
///
/// # Errors
/// Fails if the daemon cannot start, or a migration fails.
pub async fn start(daemon: Builder) -> Result<(Handle, SqlitePool), RunError> {
    let pool = pool(daemon.lazy_database());
    Ok((daemon.start_ready().await?, pool))
}

/// Creates a pool for a [`LazyDatabase`](microcluster::LazyDatabase), a [`Database`](microcluster::db::Database) or
/// [`SqliteConnectOptions`].
///
/// A connection that returns to the pool is reset: a transaction from `BEGIN` in SQL is rolled back, and pragmas get
/// the values of the options again. A statement fails if it would delete rows because such a pragma has ended.
/// `BEGIN` on the pool itself fails.
///
/// The pool connects on first use, so it can be created before the daemon starts. For other pool settings, use
/// [`SqlitePoolOptions::connect_lazy_with`](sqlx_core::pool::PoolOptions::connect_lazy_with).
///
/// The pool logs each reset, and counts it in `microcluster_connection_resets_total`. Use `begin()` for transactions,
/// also in libraries such as SeaORM, which acquire a connection for each statement. If you run one of these pragmas on
/// the pool itself, it rejects the dependent statements until you change the pragma back:
///
/// - After `foreign_keys=OFF`: `DELETE` and `REPLACE` of a table whose child rows they could delete or change. Deletes
///   in triggers are not checked. `DROP TABLE` is checked on every connection.
/// - After `legacy_alter_table=ON`: renaming a table that another object refers to.
///
/// `Migrator::run` applies these two pragmas to its migrations. A pool from `SqlitePoolOptions` resets and checks
/// nothing: as with a file, its connections keep their state.
pub fn pool(database: impl Into<SqliteConnectOptions>) -> SqlitePool {
    let options = SqlitePoolOptions::new().max_connections(CONNECTIONS_MAX).test_before_acquire(false);
    let options = options.after_release(|connection, _| {
        connection.reset();
        Box::pin(std::future::ready(Ok(true)))
    });
    let connect = database.into().in_pool(Arc::new(SessionPool::local(ADVICE)));
    options.idle_timeout(None).max_lifetime(None).connect_lazy_with(connect)
}
