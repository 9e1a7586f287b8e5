//! Builder methods that declare what a release adds, and which older versions it supports during a rolling upgrade.

use super::Builder;

/// # Rolling upgrades
impl Builder {
    /// Declares that this release works with the application's schema from `version` onwards, where `version` is a
    /// number of [schema migrations](Builder::schema). An upgraded member then serves requests immediately with the
    /// cluster's current schema, so the rolling upgrade causes no downtime. By default a release needs all its
    /// migrations, so an upgraded member waits for the others.
    ///
    /// ```
    /// use microcluster::{Daemon, Response, Result, State};
    ///
    /// async fn host_add(state: State) -> Result<Response> {
    ///     let sql = match state.schema_version() {
    ///         1 => "INSERT INTO hosts (name) VALUES ('h1')",
    ///         _ => "INSERT INTO hosts (name, zone) VALUES ('h1', 'west')",
    ///     };
    ///     state.database()?.execute(sql, ()).await?;
    ///     Ok(Response::empty())
    /// }
    ///
    /// let daemon = Daemon::builder("/var/lib/myapp")
    ///     .schema(["CREATE TABLE hosts (name TEXT)", "ALTER TABLE hosts ADD COLUMN zone TEXT"])
    ///     .serves_schema_since(1);
    /// ```
    ///
    /// The declaration covers handlers, hooks and jobs. The cluster can apply the migrations between any two
    /// statements, so SQL written for the older schema must also work with the newer one. Startup fails if `version`
    /// exceeds the number of migrations.
    ///
    /// An upgraded member serves only if every module with pending migrations allows it too. If a function migration
    /// changes the columns of a table with a feed, members briefly respond with 503 while they recreate its triggers.
    pub fn serves_schema_since(mut self, version: u64) -> Self {
        self.application.settings.serves_since.schema = Some(version);
        self
    }

    /// Declares that the application's statements store the same rows with every SQLite version from the given one up
    /// to this release's. An upgraded member then serves requests immediately alongside members with such a version. By
    /// default a member with a newer SQLite waits for the others.
    ///
    /// The members still compare their replicas before the cluster changes its version, and those that differ are
    /// rebuilt.
    pub fn serves_sqlite_since_version(mut self, major: u8, minor: u8, patch: u8) -> Self {
        let number = u64::from(major) * 1_000_000 + u64::from(minor) * 1_000 + u64::from(patch);
        self.application.settings.serves_since.sqlite = Some(number);
        self
    }

    /// Sets the names of the features added to the application's API since its first version, oldest first. Like the
    /// schema, this is a single append-only list. A member with new entries serves requests immediately, but reports
    /// them ([`State::has_extension`](crate::State::has_extension)) only once all members have them.
    pub fn api_extensions<S: Into<String>>(mut self, extensions: impl IntoIterator<Item = S>) -> Self {
        self.application.api_extension_lists += 1;
        self.application.settings.api_extensions = extensions.into_iter().map(Into::into).collect();
        self
    }
}
