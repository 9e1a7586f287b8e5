//! Caches: member jobs that load a value from tables, and the rules for when a handler may use that value.

use std::any::{TypeId, type_name};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::definition::{CacheKind, Job, JobKind};
use super::member_job::{MemberJob, MemberJobs, stops_serving};
use crate::cluster::Node;
use crate::db::{AsInternal, Consistency, Duty};
use crate::error::{Error, Result};
use crate::state::{LoadedValue, State};

/// How long a caller waits for the first load, or for an election.
const LOAD_WAIT: Duration = Duration::from_secs(2);
/// How long a caller waits for the reload that includes the latest writes.
const RELOAD_WAIT: Duration = Duration::from_secs(10);
/// The delay before a member tries again to catch up with its leader.
const CATCH_UP_PAUSE: Duration = Duration::from_millis(100);

/// The job that loads a cache.
pub(crate) fn cache_job<T, F, R>(
    name: &str,
    tables: impl IntoIterator<Item: AsRef<str>>,
    allows_stale: bool,
    load: F,
) -> Job
where
    T: Send + Sync + 'static,
    F: Fn(State) -> R + Send + Sync + 'static,
    R: Future<Output = Result<T>> + Send + 'static,
{
    let kind = CacheKind { value_type: TypeId::of::<T>(), allows_stale };
    let work = move |state: State| {
        let loading = load(state.clone());
        async move { loading.await.map(|value| state.set_loaded(Arc::new(value))) }
    };
    Job::new(name, JobKind::Cache(kind), work).watching(tables)
}

/// # Caches
impl State {
    /// Returns the value of the [cache](crate::Builder::cache) of this type.
    ///
    /// | `consistency` | the value includes |
    /// |---|---|
    /// | `Local`, as in the extractor [`Cached`](crate::Cached) | the writes up to the last finished load |
    /// | `Linearizable` | every write that was acknowledged on any member before the call |
    /// | `AtLeast(index)` | every write up to that log index |
    ///
    /// The last two cost as much as such a read. They wait for a reload only if one of the cache's tables has changed.
    ///
    /// ```
    /// use std::collections::HashSet;
    ///
    /// use microcluster::db::Consistency;
    /// use microcluster::{Result, State};
    ///
    /// struct DenyList(HashSet<String>);
    ///
    /// async fn is_denied(state: &State, host: &str) -> Result<bool> {
    ///     Ok(state.cached::<DenyList>(Consistency::Linearizable).await?.0.contains(host))
    /// }
    /// ```
    ///
    /// # Errors
    /// 503 if the first load has not finished within 2 s, or a necessary reload within 10 s. Also 503 if the last load
    /// has failed, or if this member has lost its cluster or its replica is unusable, except for `Local` with a
    /// [`stale_cache`](crate::Builder::stale_cache). 500 if the application has no cache of this type.
    pub async fn cached<T: Send + Sync + 'static>(&self, consistency: Consistency) -> Result<Arc<T>> {
        let missing = || {
            Error::internal(format!("there is no cache of type {}; declare it with Builder::cache", type_name::<T>()))
        };
        let found = self.components().member_jobs.caches().find(|(_, kind)| kind.value_type == TypeId::of::<T>());
        let (cache, kind) = found.ok_or_else(missing)?;
        let (node, database) = (self.node()?, self.database()?);
        let value = cache.value(self, &node, kind, consistency).await?;
        // The value may be newer than the state against which the request was authorized.
        database.internal().check_read_access().await?;
        value.downcast().map_err(|_| missing())
    }

    /// The name of each cache, and whether it has been loaded since this member started.
    pub(crate) fn cache_loads(&self) -> impl Iterator<Item = (&str, bool)> {
        let caches = self.components().member_jobs.caches();
        caches.map(|(cache, _)| (&*cache.job.name, cache.phase.borrow().value.is_some()))
    }
}

impl MemberJobs {
    fn caches(&self) -> impl Iterator<Item = (&MemberJob, CacheKind)> {
        self.0.iter().filter_map(|job| Some((&**job, job.job.cache()?)))
    }
}

impl MemberJob {
    /// Tracks whether the cache has caught up with the cluster. After a partition, the quorum returns before the missed
    /// writes have been applied and loaded.
    pub(super) async fn track_quorum(&self, node: &Node) -> Infallible {
        let mut status = node.system_db.status_watch();
        while status.wait_for(|status| status.has_quorum).await.is_ok() {
            let follow = async {
                while node.system_db.linearize().await.is_err() {
                    sleep(CATCH_UP_PAUSE).await;
                }
                self.include_applied_writes(node).await;
                self.phase.send_modify(|phase| phase.has_caught_up = true);
                std::future::pending::<Infallible>().await
            };
            tokio::select! {
                never = follow => match never {},
                _ = status.wait_for(|status| !status.has_quorum) => {}
            }
            self.phase.send_modify(|phase| phase.has_caught_up = false);
        }
        std::future::pending().await
    }

    async fn value(
        &self,
        state: &State,
        node: &Arc<Node>,
        kind: CacheKind,
        consistency: Consistency,
    ) -> Result<LoadedValue> {
        let may_be_stale = kind.allows_stale && consistency == Consistency::Local;
        if !may_be_stale && let Err(impairment) = node.replica_condition().check(Duty::Serve) {
            return Err(self.unavailable("may be wrong on this member; use another").caused_by(impairment.to_string()));
        }
        if consistency != Consistency::Local {
            node.app_db.internal().reach_consistency(consistency).await?;
            let reloaded = wait(state, node, RELOAD_WAIT, self.include_applied_writes(node)).await;
            reloaded.ok_or_else(|| self.unavailable("has not loaded the latest writes yet"))?;
        }
        let needs_quorum = !kind.allows_stale && consistency == Consistency::Local;
        if let Some(result) = self.last_value(node, may_be_stale, needs_quorum) {
            return result;
        }
        let loaded = async {
            let mut phases = self.phase.subscribe();
            loop {
                if let Some(result) = self.last_value(node, may_be_stale, needs_quorum) {
                    return result;
                }
                // The sender lives as long as `self`.
                phases.changed().await.ok();
            }
        };
        wait(state, node, LOAD_WAIT, loaded).await.unwrap_or_else(|| {
            Err(self.unavailable(match node.app_db.status().has_quorum {
                true => "is still loading",
                false => "may be stale, because this member has no contact with its cluster",
            }))
        })
    }

    /// `None` if the caller has to wait.
    fn last_value(&self, node: &Node, may_be_stale: bool, needs_quorum: bool) -> Option<Result<LoadedValue>> {
        let phase = self.phase.borrow();
        match (&phase.last_run.as_ref()?.1.error, &phase.value) {
            (_, Some(value)) if may_be_stale => Some(Ok(value.clone())),
            (Some(error), _) => {
                let predicate = match node.upgrades.coming() {
                    Some(waits) => {
                        format!("has failed to load, and the cluster waits for an upgrade{}", waits.reason())
                    }
                    None => "has failed to load; `microctl status` shows why".to_owned(),
                };
                Some(Err(self.unavailable(&predicate).caused_by(error.clone())))
            }
            (None, value) => value.clone().filter(|_| phase.has_caught_up || !needs_quorum).map(Ok),
        }
    }

    /// Waits for a load that started after the last change of the tables on this replica.
    async fn include_applied_writes(&self, node: &Node) {
        // The sender lives as long as `self`.
        self.phase.subscribe().wait_for(|phase| phase.last_run.is_some()).await.ok();
        let loaded_at = self.phase.borrow().last_run.as_ref().map_or(0, |(index, _)| *index);
        self.run_covering(node.app_db.internal().last_row_change(&self.job.tables, loaded_at).await).await;
    }

    fn unavailable(&self, predicate: &str) -> Error {
        Error::unavailable(format!("the cache {:?} {predicate}", self.job.name)).retry_after(1)
    }
}

/// Returns `None` after `limit`, or when the member stops loading its caches.
async fn wait<T>(state: &State, node: &Arc<Node>, limit: Duration, work: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        biased;
        done = timeout(limit, work) => done.ok(),
        () = stops_serving(state, node) => None,
    }
}
