//! Connects sqlx to a daemon: the pool, the migrations, and the import of an existing file.

#[cfg(feature = "migrate")]
mod migrations;

#[cfg(feature = "migrate")]
pub use migrations::{file_version, schema};

use crate::sqlite::{SqliteConnectOptions, SqlitePool, SqlitePoolOptions};

/// A connection is only a handle, and the cluster commits concurrent writes together, so a small pool would only
/// limit the throughput.
const CONNECTIONS_MAX: u32 = 1024;

/// Creates a pool for a [`LazyDatabase`](microcluster::LazyDatabase), a [`Database`](microcluster::db::Database) or
/// [`SqliteConnectOptions`].
///
/// The pool connects on first use, so it can be created before the daemon starts. For other pool settings, use
/// [`SqlitePoolOptions::connect_lazy_with`](sqlx_core::pool::PoolOptions::connect_lazy_with).
pub fn pool(database: impl Into<SqliteConnectOptions>) -> SqlitePool {
    let options = SqlitePoolOptions::new().max_connections(CONNECTIONS_MAX).test_before_acquire(false);
    options.idle_timeout(None).max_lifetime(None).connect_lazy_with(database.into())
}
