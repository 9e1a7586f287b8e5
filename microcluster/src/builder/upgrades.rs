//! The older versions of a cluster with which a release of the product serves during an upgrade.

use super::Builder;

impl Builder {
    /// Says that this release works with the product's tables from `version` on, which is a number of
    /// [schema updates](Builder::schema). An upgraded member then serves at once, with the tables that the cluster has,
    /// and clients notice no upgrade. Default: only with all updates, so an upgraded member waits for the others.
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
    /// let daemon = Daemon::builder("/var/lib/product")
    ///     .schema(["CREATE TABLE hosts (name TEXT)", "ALTER TABLE hosts ADD COLUMN zone TEXT"])
    ///     .serves_schema_since(1);
    /// ```
    ///
    /// This holds for handlers, hooks and jobs. The cluster applies the updates between any two statements, so what the
    /// release sends for the older tables has to work with the newer ones too. The start refuses a version above the
    /// number of updates.
    pub fn serves_schema_since(mut self, version: u64) -> Self {
        self.product.settings.serves_since.schema = Some(version);
        self
    }

    /// Says that the product's statements store the same rows with each SQLite from `number` on, up to that of this
    /// release: 3_054_001 is 3.54.1. An upgraded member then serves at once beside members with such a version.
    /// Default: a member with a newer SQLite waits for the others.
    ///
    /// The members still compare their rows before the cluster changes its version, and those that differ are rebuilt.
    pub fn serves_sqlite_since(mut self, number: u64) -> Self {
        self.product.settings.serves_since.sqlite = Some(number);
        self
    }
}
