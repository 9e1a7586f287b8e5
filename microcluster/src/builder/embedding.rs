//! Builder methods for an existing service: its router, its database handle and its SQLite file.

use std::path::PathBuf;
use std::sync::Arc;

use axum::Router;
use axum::extract::DefaultBodyLimit;

use super::Builder;
use crate::api::extension::{Access, AdditionalServer, Resources, Server, service};
use crate::modules::backup::{FileVersion, FileVersionSetting, Import};
use crate::state::LazyDatabase;

/// The default body limit of axum's extractors, which the daemon otherwise replaces with its own.
const AXUM_BODY_LIMIT: usize = 2 << 20;

/// # Existing services and databases
impl Builder {
    /// Returns a handle to the database of the daemon that this builder will start, for a router's state or a
    /// connection pool.
    #[must_use]
    pub fn lazy_database(&self) -> LazyDatabase {
        self.application.slot.lazy_database()
    }

    /// Serves an [`axum::Router`] over plain HTTP at this address (`ip:port`, or `localhost:port` for 127.0.0.1), in
    /// place of `axum::serve`. The router does its own authentication and sets its own body limits. Requests receive a
    /// 503 while the daemon is not a member or is waiting for an upgrade.
    ///
    /// This adds a [server](Builder::server) named `http`. An address other than loopback needs
    /// [`Builder::allow_plain_http`]. For TLS or a second router, use [`Resources::mount`]. Writes and WebSockets
    /// from the web pages of other sites receive a 403, unless [`Builder::router_with`] allows their origin.
    #[doc(alias("serve", "axum"))]
    pub fn router(self, address: impl Into<String>, router: Router) -> Self {
        self.router_with(address, router, |server| server)
    }

    /// Like [`Builder::router`], with options for its server, such as the origins whose pages may use it.
    ///
    /// ```
    /// use microcluster::Daemon;
    /// use microcluster::axum::Router;
    ///
    /// let daemon = Daemon::builder("/var/lib/myapp")
    ///     .router_with("127.0.0.1:3000", Router::new(), |server| server.cors_origin("https://ui.example.org"));
    /// ```
    #[doc(alias = "cors")]
    pub fn router_with(
        self,
        address: impl Into<String>,
        router: Router,
        options: impl FnOnce(AdditionalServer) -> AdditionalServer,
    ) -> Self {
        let address = address.into();
        let address = match address.split_once(':') {
            Some((host, port)) if host.eq_ignore_ascii_case("localhost") => format!("127.0.0.1:{port}"),
            _ => address,
        };
        let router = router.layer(DefaultBodyLimit::max(AXUM_BODY_LIMIT));
        let routes = service(router).access(Access::Open).body_limit(usize::MAX);
        let resources = Resources::at("").mount("", routes).allowed_during_shutdown();
        self.server("http", options(Server::listen(address).without_tls().pre_init(true).resources(resources)))
    }

    /// Imports this SQLite file when the daemon bootstraps a cluster. `version` is the number of
    /// [migrations](Builder::schema) that the file already has; the cluster applies the rest.
    ///
    /// ```
    /// use microcluster::{Daemon, FileVersion};
    ///
    /// let daemon = Daemon::builder("/var/lib/myapp/cluster")
    ///     .schema(["CREATE TABLE hosts (name TEXT)", "ALTER TABLE hosts ADD COLUMN zone TEXT"])
    ///     .import("/var/lib/myapp/hosts.db", FileVersion::user_version())
    ///     .auto_init("10.0.0.1:9000");
    /// ```
    ///
    /// `file` is a path, or a URL such as `sqlite://app.db?mode=rwc` or `file:app.db`, whose options are ignored.
    ///
    /// The import includes the file's write-ahead log and leaves the file unchanged. It finishes before
    /// [`Hooks::post_bootstrap`](crate::Hooks::post_bootstrap). If it or a migration fails, the bootstrap is rolled
    /// back. Without the file, the daemon bootstraps no cluster and waits for `microctl init`, so omit this call for a
    /// new installation. A daemon that joins, bootstraps from a backup, or is already a member does not read the file.
    /// Every member logs a warning if the file changes later.
    pub fn import(self, file: impl Into<PathBuf>, version: impl Into<FileVersion>) -> Self {
        self.shared(Arc::new(Import { file: file.into(), version: version.into() }))
    }

    /// Sets whether `microctl init --bootstrap --restore` restores its file before
    /// [`Hooks::post_bootstrap`](crate::Hooks::post_bootstrap). With `true`, the hook sees the restored rows, and may
    /// change them. With `false`, it sees empty tables, which the restore then replaces; that suits a hook that only
    /// seeds a new cluster.
    ///
    /// By default the file is restored first, and the bootstrap fails if the hook changes or deletes a restored row.
    /// It may add rows. An operator's `--restore-order` overrides this setting.
    pub fn restore_before_post_bootstrap(mut self, before: bool) -> Self {
        self.application.settings.restores_before_hook = Some(before);
        self
    }

    /// Sets how `microctl restore` finds the schema version of an SQLite file or SQL script, unless the operator passes
    /// `--schema-version`, or the file is a cluster's dump. By default the daemon infers it from the file's columns,
    /// and rejects a file that fits several versions.
    pub fn schema_version_of_file(self, version: FileVersion) -> Self {
        self.shared(Arc::new(FileVersionSetting(version)))
    }
}

impl From<&Builder> for LazyDatabase {
    fn from(builder: &Builder) -> Self {
        builder.lazy_database()
    }
}
