//! The builder methods that nearly every application calls.

use std::sync::Arc;

use super::Builder;
use crate::api::extension::Server;
use crate::daemon::{self, Handle, RunError, StartError};
use crate::db::SchemaUpdate;
use crate::hooks::Hooks;
use crate::modules::feeds::Feed;

/// # Essentials
impl Builder {
    /// Sets the application's schema migrations, oldest first. Each is one or more SQL statements, or a
    /// [function](SchemaUpdate::named_function).
    ///
    /// The list is append-only: never change a released entry. The cluster applies a new migration once, when all
    /// members have it. Until then, upgraded members wait (`Database is waiting for an upgrade`) while the others serve
    /// requests, unless the release also [supports the older schema](Builder::serves_schema_since). A migration's SQL
    /// runs on every member, so its result must depend only on the database. A function runs only on the leader.
    ///
    /// Call this only once; otherwise startup fails. With two lists, adding a migration to the first would renumber the
    /// second.
    #[doc(alias("migrations", "migrate"))]
    pub fn schema<S: Into<SchemaUpdate>>(self, updates: impl IntoIterator<Item = S>) -> Self {
        self.with_root(|root| root.schema(updates))
    }

    /// Adds a server, created with [`Server::core_api`](crate::Server::core_api) or
    /// [`Server::listen`](crate::Server::listen). Its name follows the rules for member names: dot-separated labels of
    /// letters, digits and hyphens. If servers conflict, startup fails before any listener opens.
    ///
    /// Startup also fails for:
    ///
    /// - a path below `/core` on the Core API's listeners; an additional server may use such paths;
    /// - a duplicate path, or an endpoint without an action;
    /// - overlapping addresses (`0.0.0.0` overlaps every address on its port);
    /// - `proxy_target()` or `leader_only()` on an additional server, which cannot forward requests;
    /// - a reserved server name: `cluster`, `core`, `server` or `unix`.
    ///
    /// A daemon without a cluster also rejects two actions for one method, and an alias that moves a path parameter. A
    /// member starts with these mistakes, and fails `microctl status --check`.
    pub fn server(self, name: impl Into<String>, server: impl Into<Server>) -> Self {
        self.with_root(|root| root.server(name, server))
    }

    /// Adds lifecycle [`Hooks`], which run when the daemon or its cluster changes. If this is called several times, the
    /// hooks for an event run sequentially.
    pub fn hooks(self, hooks: impl Hooks) -> Self {
        self.with_root(|root| root.hooks(hooks))
    }

    /// Shares a value with all handlers, which extract it as [`Shared`](crate::Shared), and with hooks, which call
    /// [`State::shared`](crate::State::shared). Values are keyed by type, so a second value of the same type replaces
    /// the first.
    pub fn shared<T: Send + Sync + 'static>(self, value: Arc<T>) -> Self {
        self.with_root(|root| root.shared(value))
    }

    /// Sets the application version that the API reports. Default: the version of this crate.
    pub fn version(mut self, version: impl Into<String>) -> Self {
        self.application.settings.version = version.into();
        self
    }

    /// Adds a change feed, which records every row change in the given tables, whichever SQL makes it. See
    /// [`changes`](crate::changes). Handlers and tasks subscribe with [`State::feed`](crate::State::feed), and clients
    /// through the [`feed`](crate::feed) action.
    ///
    /// Startup fails if a feed cannot track one of its tables. Adding a table to a feed, or removing one, takes effect
    /// with the next schema migration.
    #[doc(alias("cdc", "change_data_capture"))]
    pub fn feed(self, name: impl Into<String>, feed: impl Into<Feed>) -> Self {
        self.with_root(|root| root.feed(name, feed))
    }

    /// Sets whether a member that has missed [`Hooks::on_new_member`] or [`Hooks::post_remove`] runs it later, because
    /// it was down, partitioned or busy, or because a join was rolled back. Default: `true`.
    ///
    /// Pass `false` only if the hooks must never run after the join or removal has completed. Missed calls are then
    /// lost, [`Hooks::on_member_update`] never runs, and `post_remove` gets no
    /// [`State::departure`](crate::State::departure).
    ///
    /// Each member records whom its application has been notified of. The record starts as
    /// [`State::known_members`](crate::State::known_members) in `post_bootstrap`, `post_join` or `on_start`, without
    /// calls. A late call runs after `on_start`. If it fails, it is retried with backoff and shows in the status.
    pub fn reconcile_hooks(mut self, reconcile: bool) -> Self {
        self.application.root.hooks.reconciles = Some(reconcile);
        self
    }

    /// Selects the full mode of the built-in CA for a cluster that this daemon bootstraps, like `microctl init
    /// --built-in-ca`. The CA's certificate alone then verifies every member, as Java's and Apple's clients require. As
    /// a CA file, `cluster.crt` then works only for the server name `cluster.microcluster`.
    ///
    /// Default: the partial mode. In both modes, `trust.pem` from the state directory verifies all present and future
    /// members. An existing cluster keeps its setting, and so does one that is restored with its users.
    #[doc(alias("certificate_authority", "trust.pem"))]
    pub fn built_in_ca(mut self) -> Self {
        self.application.settings.has_built_in_ca = true;
        self
    }

    /// Runs the daemon until a [signal](Builder::stop_signals) or `/core/control/shutdown` stops it. A second TERM, INT
    /// or QUIT makes the process exit immediately with code 1. HUP reloads the certificates. Notifies systemd when the
    /// daemon is ready.
    ///
    /// # Errors
    /// Fails if the daemon cannot start, or if a fatal error stops it.
    pub async fn run(self) -> Result<(), RunError> {
        daemon::run(self.application).await
    }

    /// Starts the daemon in this process and returns once it is running.
    ///
    /// # Errors
    /// See [`StartError`].
    pub async fn start(self) -> Result<Handle, StartError> {
        daemon::start(self.application).await
    }

    /// Like [`Builder::start`], but returns only when the database is usable: the daemon is a member, the cluster has a
    /// quorum, and the migrations are applied. During an upgrade, that can require the other members to be upgraded.
    /// It has no timeout. Dropping the future stops the daemon in the background.
    ///
    /// # Errors
    /// Fails if the daemon cannot start or stops meanwhile. If a migration fails, this stops the daemon.
    pub async fn start_ready(self) -> Result<Handle, RunError> {
        daemon::start_ready(self.application).await
    }
}
