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
//! highly available" has a full example, and lists the differences from a local file.
//!
//! ```no_run
//! # use microcluster_sqlx as sqlx;
//! async fn rename(daemon: &microcluster::Builder, id: i64, name: &str) -> sqlx::Result<u64> {
//!     let pool: sqlx::SqlitePool = sqlx::cluster::pool(daemon.lazy_database());
//!     let update = sqlx::query("UPDATE hosts SET name = ? WHERE id = ?").bind(name).bind(id);
//!     Ok(update.execute(&pool).await?.rows_affected())
//! }
//! ```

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
