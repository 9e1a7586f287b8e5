//! A database handle that exists before the daemon starts, and follows it through its lifecycle.

use std::fmt;
use std::sync::{Arc, Weak};

use microcluster_db::internal::support::opaque::Opaque;
use tokio::sync::watch;

use super::{DaemonParts, HookCall, LifecycleError, Need, State};
use crate::db::Database;
use crate::error::Error;
use crate::membership::upgrade::Replica;

/// A long-lived source of [`Database`] handles, for a router's state or a connection pool. Cheap to clone.
///
/// A `Database` closes when its member leaves the cluster, is rebuilt or changes its address. This handle can be
/// created before the daemon starts and stays valid until it stops, so keep this one, and call [`LazyDatabase::get`]
/// for each request or transaction.
///
/// ```no_run
/// use microcluster::axum::{Router, extract::State, routing::post};
/// use microcluster::{Daemon, LazyDatabase, Result};
///
/// async fn visit(State(database): State<LazyDatabase>) -> Result<()> {
///     database.get()?.execute("INSERT INTO visits DEFAULT VALUES", ()).await?;
///     Ok(())
/// }
///
/// let daemon = Daemon::builder("/var/lib/myapp").schema(["CREATE TABLE visits (id INTEGER PRIMARY KEY)"]);
/// let router = Router::new().route("/visits", post(visit)).with_state(daemon.lazy_database());
/// let daemon = daemon.router("127.0.0.1:3000", router);
/// ```
#[derive(Clone)]
pub struct LazyDatabase {
    /// Weak, because the daemon may own this handle through its routes or shared values.
    daemon: watch::Receiver<Option<Weak<Opaque<DaemonParts>>>>,
    call: Option<Arc<HookCall>>,
}

/// Connects the [`LazyDatabase`]s of a builder to the daemon that it starts.
#[derive(Clone, Debug, Default)]
pub(crate) struct DaemonSlot(watch::Sender<Option<Weak<Opaque<DaemonParts>>>>);

impl LazyDatabase {
    /// Returns the member's current database, without waiting. Also works while `post_bootstrap`, `on_joining` or
    /// `post_join` runs.
    ///
    /// # Errors
    /// 503 while the daemon is not running, is not a cluster member, or is waiting for an upgrade.
    pub fn get(&self) -> Result<Database, Error> {
        let state = self.state()?;
        state.database().or_else(|error| state.during_init_hook().ok_or(error)?.database())
    }

    /// Waits until the daemon is a member, the cluster has a quorum, and the schema migrations are applied.
    ///
    /// # Errors
    /// 503 if the daemon stops first, or fails to start.
    pub async fn wait(&self) -> Result<Database, Error> {
        if self.daemon.clone().wait_for(Option::is_some).await.is_err() {
            return Err(LifecycleError::ShuttingDown.into());
        }
        let state = self.state()?;
        let usable = async {
            loop {
                state.wait_for(Need::Member(Replica::Readable)).await;
                if let Ok(database) = state.database() {
                    return database;
                }
            }
        };
        tokio::select! {
            database = usable => Ok(database),
            () = state.stopping().cancelled() => Err(LifecycleError::ShuttingDown.into()),
        }
    }

    fn state(&self) -> Result<State, LifecycleError> {
        let shared = self.daemon.borrow().as_ref().ok_or(LifecycleError::Starting)?.upgrade();
        Ok(State(shared.ok_or(LifecycleError::ShuttingDown)?, self.call.clone()))
    }
}

impl DaemonSlot {
    pub fn lazy_database(&self) -> LazyDatabase {
        LazyDatabase { daemon: self.0.subscribe(), call: None }
    }

    pub fn fill(&self, state: &State) {
        self.0.send_replace(Some(Arc::downgrade(&state.0)));
    }
}

/// # Long-lived database handles
impl State {
    /// Returns a database handle that can be kept for the daemon's whole life. The handle from a job's state can write
    /// only while this member runs the jobs.
    #[must_use]
    pub fn lazy_database(&self) -> LazyDatabase {
        LazyDatabase { daemon: watch::channel(Some(Arc::downgrade(&self.0))).1, call: self.1.clone() }
    }
}

impl From<&State> for LazyDatabase {
    fn from(state: &State) -> Self {
        state.lazy_database()
    }
}

impl From<State> for LazyDatabase {
    fn from(state: State) -> Self {
        state.lazy_database()
    }
}

impl fmt::Debug for LazyDatabase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LazyDatabase").field("is_available", &self.get().is_ok()).finish_non_exhaustive()
    }
}
