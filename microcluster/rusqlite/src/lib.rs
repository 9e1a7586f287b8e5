//! [rusqlite]'s blocking API for the replicated database of [microcluster]. A service depends on this crate under the
//! name `rusqlite`, and starts a daemon in place of its file:
//!
//! ```no_run
//! # use microcluster_rusqlite as rusqlite;
//! use rusqlite::{Connection, params};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let daemon = microcluster::Daemon::builder("/var/lib/myapp").auto_init("127.0.0.1:9000");
//! let daemon = rusqlite::cluster::start("links.db", daemon)?;
//!
//! let connection = Connection::open("links.db")?;
//! connection.execute("CREATE TABLE IF NOT EXISTS links (name TEXT PRIMARY KEY, url TEXT)", ())?;
//! connection.execute("INSERT INTO links VALUES (?1, ?2)", params!["docs", "https://docs.rs"])?;
//! # Ok(())
//! # }
//! ```
//!
//! Rows, parameters, value traits and errors are rusqlite's own types. [`Connection`], [`Statement`], [`Transaction`]
//! and [`Savepoint`] have those of its methods that work in a cluster, so hooks, custom functions, blobs and backups
//! fail to compile. `doc/porting.md` in the repository shows how to port a service.
//!
//! The types are those of rusqlite 0.41 to 0.44. The features `chrono`, `fallible_uint`, `i128_blob`, `serde_json`,
//! `time`, `url` and `uuid` are passed on to it. An older service needs rusqlite's own upgrade steps, such as the new
//! signature of `ToSql::to_sql`, and `extended_code.get()`.
//!
//! A call never waits for the caller's runtime, so it cannot deadlock on an async thread. It does block that thread for
//! a round trip to a majority, so `spawn_blocking` is still better.
//!
//! # Paths and tests
//!
//! A path without a daemon fails, so that two files never become one database. For a local file or a database in
//! memory, use `microcluster::db::rusqlite`. With the feature `test-util` in your dev-dependencies, such paths get a
//! temporary cluster instead, so existing tests run unchanged. A file that already has content is rejected even then,
//! so a test must import its fixture. A cluster that was opened with a path leaves its state in the temporary
//! directory.
//!
//! # Libraries
//!
//! rusqlite_migration 2.9, r2d2_sqlite 0.38 and tokio-rusqlite 0.11 compile unchanged against the adapter. Each needs a
//! copy with an edited manifest:
//!
//! ```console
//! $ cargo info rusqlite_migration@2.9 --registry crates-io
//! $ mkdir -p vendor && cp -r ~/.cargo/registry/src/*/rusqlite_migration-2.9.0 vendor/rusqlite_migration
//! ```
//!
//! ```diff
//!  # vendor/rusqlite_migration/Cargo.toml
//!  [dependencies.rusqlite]
//! -version = "0.43.0"
//! +package = "microcluster-rusqlite"
//! +path = "../../../microcluster/microcluster/rusqlite"
//! ```
//!
//! Delete the copy's `[dev-dependencies.rusqlite]`, if it has one. Then add this to your top-level manifest, and run
//! `cargo update rusqlite_migration`:
//!
//! ```toml
//! [patch.crates-io]
//! rusqlite_migration = { path = "vendor/rusqlite_migration" }
//! ```
//!
//! # Replacements
//!
//! - Instead of deadpool, call `Connection::open` for each request, because a connection is only a handle.
//! - Instead of `create_scalar_function` and `create_collation`, use `microcluster::db::register_functions`.
//! - Instead of update and commit hooks, use feeds or `Database::watch_rows`.
//! - Instead of `backup` and `VACUUM INTO`, use `microctl backup`.
//! - Instead of `blob_open`, read and write whole values.
//!
//! # Differences from a local file
//!
//! These add to the differences of a session, which `doc/sql.md` lists:
//!
//! - `transaction()` takes the write lock, unless you choose `Deferred` or the connection is read-only.
//! - `query` and `query_map` run the statement to its end, and return its error immediately. Rows are limited to 1 GiB.
//! - Invalid SQL is an `Error::SqliteFailure`, never `SqlInputError`. `$2` is bound by its position.
//! - `Row::as_ref` has the names of the columns, but not their declared types.
//! - `busy_timeout` has no effect. A transaction is aborted after 16 MiB of SQL and parameters, or after 5 s if other
//!   writers wait. Commit bulk inserts in batches, or raise `Builder::write_timeouts`.
//! - `sqlite_master` also lists the cluster's tables, so test for one of your own instead of for an empty database.
//! - A path only identifies a daemon, so deleting the file resets nothing. All options of a URI except `mode` are
//!   ignored, and opening a connection with a VFS fails.
//!
//! # Errors of the cluster
//!
//! | code | cause | the write |
//! |---|---|---|
//! | `SQLITE_BUSY` | the wait for the lock timed out, or a deferred transaction read outdated rows | did not happen |
//! | `SQLITE_INTERRUPT` | the statement or transaction has run for too long | did not happen |
//! | `SQLITE_TOOBIG` | it exceeds a size limit | did not happen |
//! | `SQLITE_ABORT_ROLLBACK` | the transaction was idle for too long, has failed, or lost its leader | did not happen |
//! | `SQLITE_CANTOPEN` | there is no quorum, or the daemon is not running | did not happen |
//! | `SQLITE_IOERR_FSYNC` | no response arrived in time | **may have been committed** |
//! | `SQLITE_IOERR_READ` | the result is lost | was committed |

pub mod cluster;
mod connection;
mod error;
mod migration;
mod mirror;
mod pragma;
mod registry;
mod runtime;
mod statement;
mod transaction;

pub use connection::Connection;
pub use rusqlite::{
    AndThenRows, BindIndex, DropBehavior, Error, ErrorCode, MappedRows, Name, OpenFlags, OptionalExtension, Params,
    ParamsFromIter, Result, Row, RowIndex, Rows, ToSql, TransactionBehavior, fallible_iterator,
    fallible_streaming_iterator, ffi, named_params, params, params_from_iter, types, version, version_number,
};
pub use statement::{CachedStatement, Column, Statement};
pub use transaction::{Savepoint, Transaction};
