//! The methods of [`State`] that nearly every application calls.

use std::path::Path;
use std::sync::Arc;

use microcluster_client::{Address, Member, Name};

use super::{Connect, State};
use crate::db::{AsInternal, Database};
use crate::error::Error;
use crate::membership::upgrade::Replica;

/// # Essentials
impl State {
    /// The replicated database. To keep a handle beyond a request, hook or job, use [`State::lazy_database`].
    ///
    /// # Errors
    /// 503 while the daemon is not a cluster member or is waiting for an upgrade.
    pub fn database(&self) -> Result<Database, Error> {
        let node = self.node()?;
        node.upgrades.check(Replica::Serving)?;
        let Some(call) = &self.1 else { return Ok(node.app_db.clone()) };
        Ok(match (&call.fence, self.watching_job()) {
            (Some(fence), _) => node.app_db.internal().fenced(fence.clone()),
            (None, Some(job)) => node.app_db.internal().recording(job.tables_read.clone()),
            (None, None) => node.app_db.clone(),
        })
    }

    /// The member's name; `None` before initialisation.
    #[must_use]
    pub fn name(&self) -> Option<Name> {
        self.node().ok().map(|node| node.name.clone())
    }

    /// The member's cluster address; `None` before initialisation.
    #[must_use]
    pub fn address(&self) -> Option<Address> {
        self.node().ok().map(|node| node.address)
    }

    /// Returns a source of clients for the cluster members. Also works while this member is waiting for an upgrade.
    ///
    /// # Errors
    /// 503 while the daemon is not a cluster member.
    pub fn connect(&self) -> Result<Connect, Error> {
        Ok(Connect { node: self.node()? })
    }

    /// Lists the cluster members with their roles and whether they are reachable. This probes all members, which can
    /// take a few seconds if some are unresponsive.
    ///
    /// # Errors
    /// 503 while the daemon is not a cluster member.
    pub async fn members(&self) -> Result<Vec<Member>, Error> {
        Ok(self.node()?.liveness.members().await?)
    }

    /// Returns the value of this type that the application passed to [`crate::Builder::shared`].
    #[must_use]
    pub fn shared<T: Send + Sync + 'static>(&self) -> Option<Arc<T>> {
        self.components().application_values.find()
    }

    /// Completes when work that uses this state should stop: on daemon shutdown, when a hook's timeout expires, when a
    /// job has to move to another member, or when a [tracked](crate::Action::tracked) request is cancelled or
    /// abandoned.
    ///
    /// ```
    /// # async fn poll(state: &microcluster::State, mut ticks: tokio::time::Interval) -> microcluster::Result<()> {
    /// loop {
    ///     tokio::select! {
    ///         () = state.cancelled() => return Ok(()),
    ///         _ = ticks.tick() => println!("still here"),
    ///     }
    /// }
    /// # }
    /// ```
    pub async fn cancelled(&self) {
        self.cancellation().cancelled().await;
    }

    /// The state directory. An application can keep local files in it under its own names. Data that all members need
    /// belongs in the database.
    #[must_use]
    pub fn state_dir(&self) -> &Path {
        self.0.dir.path()
    }

    /// The application version.
    #[must_use]
    pub fn version(&self) -> &str {
        &self.settings().version
    }
}
