//! An embedded, highly available SQLite database and clustering SDK for Rust services: Raft replication, automatic
//! failover, mTLS and join tokens, without an external etcd or PostgreSQL. The API follows Canonical's microcluster
//! (Go); this is an independent implementation.
//!
//! This is a complete clustered service, with a table, a transaction and a route:
//!
//! ```no_run
//! use microcluster::{Daemon, Endpoint, Error, Json, Resources, Result, RunError, Server, State};
//!
//! /// POST /1.0/notes: stores a note and returns its ID. The limit holds across the whole cluster.
//! async fn note_add(state: State, Json(text): Json<String>) -> Result<Json<i64>> {
//!     let database = state.database()?;
//!     let id = database.try_transaction(move |tx| {
//!         let count: i64 = tx.query_row("SELECT count(*) FROM notes", (), |row| row.get(0))?;
//!         if count >= 100 {
//!             return Err(Error::conflict("the notebook is full"));
//!         }
//!         tx.execute("INSERT INTO notes (text) VALUES (?1)", (&text,))?;
//!         Ok(tx.last_insert_rowid())
//!     });
//!     Ok(Json(id.await?))
//! }
//!
//! #[tokio::main]
//! async fn main() -> Result<(), RunError> {
//!     let routes = Resources::at("1.0").endpoint(Endpoint::new("notes").post(note_add));
//!     Daemon::builder("/tmp/notes")
//!         .version(env!("CARGO_PKG_VERSION"))
//!         .schema(["CREATE TABLE notes (id INTEGER PRIMARY KEY, text TEXT NOT NULL) STRICT"])
//!         .server("notes", Server::core_api().serve_unix().resources(routes))
//!         .run()
//!         .await
//! }
//! ```
//!
//! Bootstrap the cluster and add members with `microctl`, from the crate `microclusterd`. Every member serves the route
//! and holds a full replica of the database. The handbook is in the repository's `doc/` directory; start with
//! `doc/tutorial.md`.
//!
//! # Where to look
//!
//! | To | See |
//! |---|---|
//! | configure and run a daemon | [`Daemon`], [`Builder`] |
//! | run queries and transactions | [`State::database`], [`db`] |
//! | embed the daemon in an existing service | [`Builder::auto_init`], [`Builder::router`], [`Builder::import`] |
//! | migrate the schema | [`Builder::schema`] |
//! | add HTTP routes with access control | [`Server`], [`Resources`], [`Endpoint`], [`Access`] |
//! | subscribe to row changes (CDC) | [`changes`] |
//! | run background jobs on one member | [`Builder::job`], [`Builder::leader_task`] |
//! | react to bootstrap, join and removal | [`Hooks`] |
//! | package tables, routes and jobs as a library | [`Module`] |
//! | schedule backups | [`Builder::backups`], [`Builder::backups_to`] |
//! | control a daemon from another process | [`App`], [`client`] |
//! | test with in-process clusters | [`testing`] |
//!
//! # Features
//!
//! - `s3` (default): backups to S3 and point-in-time recovery, with [`Builder::backups_to`].
//! - `oidc` (default): single sign-on with OpenID Connect, with [`Builder::issuers`].
//! - `filters`: CEL filters on the lists of members and registered machines.
//! - `test-util`: the [`testing`] module.
//!
//! With `default-features = false`, the build is shorter, and code that configures a bucket or an issuer does not
//! compile. Such a daemon can be in a cluster with others, like any member that was started without these settings.

// Some helpers in the lower layers have callers only in these features. The default build reports real dead code.
#![cfg_attr(
    not(all(feature = "oidc", feature = "s3")),
    allow(dead_code, unused_imports, rustdoc::broken_intra_doc_links)
)]

// The layers, lowest first (doc/architecture.md). A module uses lower layers, its own children, and siblings without a
// loop. `tests/layers.rs` checks that.

// L0
mod aligned_timers;
mod audit;
mod backoff;
mod config;
mod error;
mod fair_share;
#[cfg(test)]
mod fuzz;
mod memory;
mod metrics;
mod runtimes;
mod tar_gz;
mod tasks;
mod test_breakpoints;
#[doc(hidden)]
pub mod yaml;

// L1
mod oidc;
#[cfg(feature = "s3")]
mod s3;
mod state_dir;
mod tls;
mod token;
mod trust;
#[cfg(feature = "web")]
mod web;

// L2
pub mod db;

// L3
pub mod changes;
mod cluster;
mod events;
mod health;
mod hooks;
mod jobs;
mod presence;
mod state;

// L4
mod api;
mod backup;
mod extension;
mod module;
mod recovery;

// L5
mod app;
mod builder;
mod daemon;
mod listener;
#[cfg(feature = "test-util")]
pub mod testing;
/// In-process clusters for an application's tests.
///
/// This page is empty because the documentation was built without the `test-util` feature.
#[cfg(all(doc, not(feature = "test-util")))]
pub mod testing {}

pub use api::{Caller, ClientAddress, ClientCertificates, Notification, OwnAuditLine, Revocation};
pub use app::{App, AppError};
pub use axum;
#[cfg(feature = "s3")]
pub use backup::{BackupBucket, Restorable};
pub use backup::{BackupError, FileVersion, ValidatedBackup, check_backup, describe_backup, validate_backup};
#[doc(hidden)]
pub use backup::{NewFile, copy_sqlite_file};
pub use builder::{Builder, Daemon};
pub use changes::Feed;
pub use cluster::{MembersError, RaftMember, User};
pub use config::BackupSchedule;
pub use daemon::{Handle, RunError, StartError};
pub use db::SchemaUpdate;
pub use error::{Error, Fatal, OrNotFound, Result};
pub use extension::{
    Access, Action, AdditionalServer, CoreApiServer, Describe, Endpoint, IntoAction, IntoOperation, Json, List, Page,
    Path, Query, RequestHead, Resources, Response, Server, Shared, WebSocket, WebSocketUpgrade, action, feed, metrics,
    operation, service,
};
pub use fair_share::{FairShare, Share};
pub use hooks::{Hooks, RoleStatus};
pub use metrics::{Counter, Gauge, Histogram, Metrics};
pub use microcluster_client as client;
pub use microcluster_client::{DaemonConfig, InitConfig, InitConfigError, MemberLocal, Name, Role};
pub use module::Module;
#[doc(hidden)]
#[cfg(feature = "oidc")]
pub use oidc::{Discovery, DiscoveryError};
#[cfg(feature = "oidc")]
pub use oidc::{Issuers, IssuersError};
pub use presence::Presence;
pub use recovery::{Forgotten, LocalMembers, LogPosition, PreparedRecovery, Readdressed, RecoverError, Recovery};
pub use schemars;
pub use state::{Connect, LazyDatabase, MemberClient, State};
pub use tokio::signal::unix::SignalKind;
pub use tokio_util::sync::CancellationToken;
#[doc(hidden)]
#[cfg(feature = "web")]
pub use web::{Web, WebError, WebTls};

// Runs the example in the README as a doctest. The crate `cluster-tests` runs those of the handbook, because the
// package does not contain the handbook.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
