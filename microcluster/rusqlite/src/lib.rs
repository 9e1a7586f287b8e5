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
//! fail to compile. `doc/rusqlite.md` in the repository says what replaces them, and lists the differences.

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
