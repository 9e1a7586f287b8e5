//! A clustering daemon and SDK. Your application links this crate and becomes a highly available daemon, with a REST
//! API over mTLS, joins by token, and an SQLite database that is replicated through Raft. It serves the Core API under
//! `/core/control`, `/core/1.0` and `/core/internal`, and you add resources, additional servers and hooks. The API
//! follows Canonical's microcluster (Go); this is an independent implementation.
//!
//! This complete daemon has a replicated table, and adds the resource `/1.0/notes` to the Core API:
//!
//! ```no_run
//! use microcluster::{Daemon, Endpoint, Json, Resources, Response, Result, Server, State, db::Consistency};
//!
//! async fn note_add(state: State, Json(text): Json<String>) -> Result<Response> {
//!     state.database()?.execute("INSERT INTO notes (text) VALUES (?1)", [text]).await?;
//!     Ok(Response::empty())
//! }
//!
//! async fn notes_list(state: State) -> Result<Json<Vec<String>>> {
//!     // Sees every acknowledged write, whichever member received it.
//!     let sql = "SELECT text FROM notes ORDER BY id";
//!     Ok(Json(state.database()?.query_as(Consistency::Linearizable, sql, ()).await?))
//! }
//!
//! #[tokio::main]
//! async fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     microcluster::log_to_stderr();
//!     let state_dir = std::env::args().nth(1).filter(|word| !word.starts_with('-')).ok_or("usage: notes STATE_DIR")?;
//!     let notes = Resources::at("1.0").endpoint(Endpoint::new("notes").get(notes_list).post(note_add));
//!     let daemon = Daemon::builder(state_dir)
//!         .schema(["CREATE TABLE notes (id INTEGER PRIMARY KEY, text TEXT NOT NULL)"])
//!         .server("notes", Server::core_api().serve_unix().resources(notes));
//!     Ok(daemon.run().await?)
//! }
//! ```
//!
//! `microctl init`, from the crate `microclusterd`, then bootstraps a cluster or joins one. Every member serves the
//! resource and holds a full replica of the database. The handbook is in the repository's `doc/` directory; start with
//! `doc/concepts.md`.
//!
//! # Where to look
//!
//! | To | See |
//! |---|---|
//! | configure and run a daemon | [`Daemon`], [`Builder`] |
//! | run queries and transactions | [`State::database`], [`db`] |
//! | embed the daemon in an existing service | [`Builder::auto_init`], [`Builder::router`], [`Builder::import`] |
//! | migrate the schema | [`Builder::schema`] |
//! | add HTTP routes with access control | [`Server`], [`Resources`], [`Endpoint`], [`Access`], [`routing`] |
//! | paginate and filter lists | [`List`] |
//! | let clients retry safely | [`Once`], [`Action::tracked`], [`Action::exclusive`] |
//! | identify callers | [`authentication`] |
//! | subscribe to row changes (CDC) | [`changes`] |
//! | run background jobs on one member | [`Builder::job`], [`Builder::persistent_job`], [`Builder::leader_task`] |
//! | run background work on every member | [`Builder::member_job`], [`Builder::member_task`] |
//! | keep tables in memory | [`Builder::cache`], [`Cached`] |
//! | react to bootstrap, join and removal | [`Hooks`], [`lifecycle`] |
//! | call other members | [`State::connect`], [`members`] |
//! | export metrics | [`monitoring`] |
//! | package tables, routes and jobs as a library | [`Module`] |
//! | schedule backups | [`Builder::backups`], [`Builder::backups_to`], [`backups`] |
//! | control a daemon from another process | [`App`], [`client`], [`disaster_recovery`] |
//! | test with in-process clusters | [`testing`] |
//!
//! Where there are several ways to do something, start with the first:
//!
//! | To | Use | Otherwise |
//! |---|---|---|
//! | use the database | [`query_as`], [`execute`], [`try_transaction`] | [other ways](db::Database#other-ways) |
//! | react to changes | a [feed](Builder::feed) | [`watch_rows`], if it is enough to know that a table changed |
//! | work in the background | [`Builder::job`] | [`Builder::leader_task`], for a loop that must run on the leader |
//!
//! [`execute`]: db::Database::execute
//! [`try_transaction`]: db::Database::try_transaction
//! [`query_as`]: db::Database::query_as
//! [`watch_rows`]: db::Database::watch_rows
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

// Some helpers in the lower layers have callers only in these features. The workspace's build reports real dead code.
#![cfg_attr(
    not(all(feature = "internal", feature = "oidc", feature = "s3")),
    allow(dead_code, unused_imports, rustdoc::broken_intra_doc_links)
)]

// `doc/architecture.md` has the map, and `tests/product/layers.rs` checks who may import whom.

// What an application sees. `state` is first, because rustdoc lists its methods in the order of the modules.
mod state;

mod app;
mod application;
mod builder;
pub mod changes;
pub mod db;
mod error;
mod hooks;
mod module;

// The core, by subject.
mod api;
mod certificates;
mod daemon;
mod membership;
mod readiness;
mod repair;
mod retries;
mod users;

// The built-in features.
mod modules;

// The lists that put the parts together.
mod components;
mod node;
mod routes;

// What all of them build on.
mod config;
#[cfg(test)]
mod fuzz;
mod state_dir;
mod support;
#[cfg(not(feature = "internal"))]
mod yaml;
#[doc(hidden)]
#[cfg(feature = "internal")]
pub mod yaml;

use microcluster_db::internal::support::{
    aligned_timers, bulk_io, mistakes, state_files, supervisor, tasks, test_breakpoints, tick_backoff,
};

#[cfg(feature = "test-util")]
pub mod testing;
/// In-process clusters for an application's tests.
///
/// This page is empty because the documentation was built without the `test-util` feature.
#[cfg(all(doc, not(feature = "test-util")))]
pub mod testing {}

// The names that a first application needs.
pub use api::extension::{Access, Endpoint, Json, Path, Query, Resources, Response, Server, Shared, action};
pub use app::App;
pub use builder::{Builder, Daemon};
pub use daemon::{Handle, RunError};
pub use error::{Error, OrNotFound, Result};
pub use hooks::Hooks;
pub use membership::tables::machines::MACHINES_TABLE;
pub use microcluster_client::Name;
pub use module::Module;
pub use state::State;
pub use support::logging::log_to_stderr;

pub use axum;
pub use microcluster_client as client;
pub use schemars;

// All other names are documented by topic. Without inlining, the root's page has one line for each topic.
#[doc(no_inline)]
pub use self::{
    authentication::*, backups::*, changes::Feed, db::SchemaUpdate, disaster_recovery::*, lifecycle::*, members::*,
    monitoring::*, routing::*,
};

// For the other crates of this workspace.
#[doc(hidden)]
#[cfg(feature = "internal")]
pub use api::WatchDeadline;
#[doc(hidden)]
#[cfg(feature = "internal")]
pub use api::forwarding::read_forwarding::{MovableRead, Served};
#[doc(hidden)]
#[cfg(feature = "internal")]
pub use config::{Settings, Unattended};
#[doc(hidden)]
#[cfg(feature = "internal")]
pub use membership::routes::NO_RECOVERY;
#[doc(hidden)]
#[cfg(feature = "internal")]
pub use microcluster_client::BUILT_IN_CA_NAME;
#[doc(hidden)]
#[cfg(feature = "internal")]
pub use modules::backup::{NewFile, copy_sqlite_file};
#[doc(hidden)]
#[cfg(feature = "internal")]
pub use modules::health::diagnosis;
#[doc(hidden)]
#[cfg(all(feature = "internal", feature = "oidc"))]
pub use modules::oidc::{Discovery, DiscoveryError};
#[doc(hidden)]
#[cfg(all(feature = "internal", feature = "web"))]
pub use support::http_client::{Web, WebError, WebTls};
#[doc(hidden)]
#[cfg(feature = "internal")]
pub use support::logging::escaped::Escaped;
#[doc(hidden)]
#[cfg(feature = "internal")]
pub use support::logging::{escape, with_database_target};

/// The identity of a request's caller, and single sign-on.
pub mod authentication {
    pub use crate::api::{Caller, ClientAddress, ClientCertificates, Disconnect, Revocation};
    #[cfg(feature = "oidc")]
    pub use crate::modules::oidc::{Issuers, IssuersError};
    pub use crate::users::User;
}

/// Scheduled backups, S3 buckets, and the validation of backup files.
pub mod backups {
    pub use crate::config::BackupSchedule;
    #[cfg(feature = "s3")]
    pub use crate::modules::backup::{BackupBucket, Restorable};
    pub use crate::modules::backup::{
        BackupError, FileVersion, ValidatedBackup, check_backup, describe_backup, validate_backup,
    };
}

/// The arguments and results of the [`App`] methods that recover from a lost quorum, reset a member or change its
/// address.
pub mod disaster_recovery {
    pub use microcluster_db::internal::offline_recovery::salvage::DamageReport;

    pub use crate::repair::recovery::{
        Forgotten, LocalMembers, LogPosition, PreparedRecovery, Readdressed, RecoverError, Recovery,
    };
    pub use crate::repair::recovery_members::{MembersError, RaftMember};
}

/// Starting and stopping a daemon, and the arguments of its [`Hooks`] and jobs.
pub mod lifecycle {
    pub use microcluster_client::{DaemonConfig, InitConfig, InitConfigError};
    pub use tokio::signal::unix::SignalKind;
    pub use tokio_util::sync::CancellationToken;

    pub use crate::app::AppError;
    pub use crate::daemon::StartError;
    pub use crate::error::Fatal;
    pub use crate::hooks::{Departure, RoleStatus};
    pub use crate::state::{LazyDatabase, PreviousRun};
}

/// Requests to other members, and the presence of an application's agents.
pub mod members {
    pub use microcluster_client::{MemberLocal, Role};

    pub use crate::api::Notification;
    pub use crate::modules::jobs::presence::Presence;
    pub use crate::state::{Connect, MemberClient};
}

/// An application's own Prometheus metrics and audit log entries.
pub mod monitoring {
    pub use crate::api::OwnAuditLine;
    pub use crate::api::metrics::metrics;
    pub use crate::support::metrics::{Counter, Gauge, Histogram, Metrics};
}

/// More for HTTP routes: additional servers, OpenAPI descriptions, pagination, websockets and resource limits.
///
/// Pass a handler directly to its [`Endpoint`], and wrap it in [`action`] to set options. Use [`operation`] instead
/// only if the route should be in the OpenAPI description, and [`service`] only to mount an existing router.
pub mod routing {
    pub use crate::api::extension::{
        Action, AdditionalServer, Cached, CoreApiServer, Describe, IntoAction, IntoOperation, List, Page, RequestHead,
        WebSocket, WebSocketUpgrade, operation, service,
    };
    pub use crate::certificates::tls::TlsVersion;
    pub use crate::modules::feeds::action::feed;
    pub use crate::retries::Once;
    pub use crate::support::fair_share::{FairShare, Share};
    pub use crate::support::memory_budget::MemoryReservation;
}

// Runs the example in the README as a doctest. The crate `cluster-tests` runs those of the handbook, because the
// package does not contain the handbook.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
