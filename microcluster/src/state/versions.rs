//! The schema version and API extensions in effect. During an upgrade, these are the ones that all members have.

use super::State;
use crate::db::Level;
use crate::error::Error;
use crate::membership::upgrade::Replica;
use crate::node::Node;

/// # Versions
impl State {
    /// Returns how many of the application's schema migrations the cluster has applied. This equals the number in this
    /// release, unless it [serves an older schema](crate::Builder::serves_schema_since) during an upgrade. The value
    /// can lag briefly behind the local replica. Before initialisation, it is the number in this release.
    #[must_use]
    pub fn schema_version(&self) -> u64 {
        self.cluster_level().map_or(self.settings().schema_external_version, |level| level.external)
    }

    /// Declares that the rest of a member job, a cache's load or a readiness check needs this many of the application's
    /// schema migrations. Return the error with `?`. Until the upgrade is complete, the check then passes, and the job
    /// or load is postponed: it is not reported as failing, and `microctl cluster upgrade --wait` does not wait for it.
    ///
    /// ```
    /// use microcluster::db::Consistency;
    /// use microcluster::{Result, State};
    ///
    /// async fn render(state: State) -> Result<()> {
    ///     state.needs_schema(2)?;
    ///     let sql = "SELECT rack FROM hosts";
    ///     let racks: Vec<String> = state.database()?.query_as(Consistency::Local, sql, ()).await?;
    ///     Ok(std::fs::write(state.state_dir().join("racks.conf"), racks.join("\n"))?)
    /// }
    /// ```
    ///
    /// Any other job fails and is retried. Do not return `Ok` instead, because that postpones a persistent job by its
    /// whole interval.
    ///
    /// # Errors
    /// 503 while this member [serves an older schema](crate::Builder::serves_schema_since), and 500 if this release has
    /// fewer migrations.
    pub fn needs_schema(&self, version: u64) -> Result<(), Error> {
        if self.schema_version() >= version {
            return Ok(());
        }
        let (what, migrations) = (format!("version {version} of the schema"), self.settings().schema_external_version);
        if version > migrations {
            return Err(Error::internal(format!("{what} is needed, but this release ends at version {migrations}")));
        }
        let node = self.node()?;
        let mut error = comes_with_upgrade(&node, &what);
        error.awaits_upgrade = true;
        Err(error)
    }

    /// Returns how many of a [module](crate::Module)'s schema migrations the cluster has applied, like
    /// [`State::schema_version`].
    #[must_use]
    pub fn module_schema_version(&self, module: &str) -> u64 {
        let of_release = || self.settings().modules.get(module).copied().flatten().unwrap_or_default();
        self.cluster_level().map_or_else(of_release, |level| level.modules.version(module))
    }

    /// Returns whether the daemon or the application has this API extension. During an upgrade, a new extension counts
    /// only once all members have it.
    #[must_use]
    pub fn has_extension(&self, name: &str) -> bool {
        self.extensions().iter().any(|extension| extension == name)
    }

    /// The API extensions that are in force.
    pub(super) fn extensions(&self) -> Vec<String> {
        let mut extensions = self.settings().extensions();
        if let Some(level) = self.cluster_level() {
            extensions.truncate(usize::try_from(level.extensions).unwrap_or(usize::MAX));
        }
        extensions
    }

    /// Rejects a request until the upgrade has brought `what`. Before it rejects, it waits for all committed entries,
    /// because the client may have seen the upgrade on another member.
    pub(crate) async fn check_upgraded(&self, what: &str, is_in: impl Fn(&State) -> bool) -> Result<(), Error> {
        if is_in(self) {
            return Ok(());
        }
        let node = self.node()?;
        node.system_db.linearize().await?;
        node.upgrades.refresh().await?;
        match node.upgrades.coming() {
            _ if is_in(self) => Ok(()),
            None if node.upgrades.check(Replica::Serving).is_ok() => {
                Err(Error::internal(format!("this action needs {what}, which the application does not have")))
            }
            _ => Err(comes_with_upgrade(&node, what)),
        }
    }

    fn cluster_level(&self) -> Option<Level> {
        self.node().ok().map(|node| node.upgrades.cluster())
    }
}

pub(crate) fn comes_with_upgrade(node: &Node, what: &str) -> Error {
    let reason = node.upgrades.coming().unwrap_or_default().reason();
    Error::unavailable(format!("{what} is not available until the cluster is upgraded{reason}")).retry_after(10)
}
