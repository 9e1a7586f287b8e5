//! Caches: member jobs that load a value from tables.

mod read;

use std::any::{TypeId, type_name};
use std::sync::Arc;

use super::Jobs;
use super::definition::{CacheKind, Job, JobKind};
use super::member_job::MemberJob;
use super::member_job_set::MemberJobs;
use crate::db::{AsInternal, Authorization, Consistency};
use crate::error::{Error, Result};
use crate::state::State;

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
    /// | `Local` in a handler or a task, as in [`Cached`](crate::Cached) | the writes up to the last finished load |
    /// | `Local` in a job, a load or a hook | every write that this member had applied when the run began |
    /// | `Linearizable` | every write that was acknowledged on any member before the call |
    /// | `AtLeast(index)` | every write up to that log index |
    ///
    /// The last two cost as much as such a read. A call waits for a reload only if one of the cache's tables has
    /// changed. With `Local`, `on_stop` and caches that read each other never wait, and get the last value.
    ///
    /// A member job or a load that reads a cache also runs after changes of that cache's tables.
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
    /// In a handler or a task, 503 if the first load has not finished within 2 s, or a necessary reload within 10 s.
    /// Jobs, loads and hooks wait until their own timeout instead, but the hooks of a bootstrap or a join fail
    /// immediately. Also 503 if the last load has failed, or if this member has lost its cluster or its replica is
    /// unusable, except for `Local` with a [`stale_cache`](crate::Builder::stale_cache). 500 if the application has no
    /// cache of this type.
    pub async fn cached<T: Send + Sync + 'static>(&self, consistency: Consistency) -> Result<Arc<T>> {
        let missing = || {
            Error::internal(format!("there is no cache of type {}; declare it with Builder::cache", type_name::<T>()))
        };
        let jobs = self.built_in::<Jobs>();
        let found = jobs.member_jobs.caches().find(|(_, kind)| kind.value_type == TypeId::of::<T>());
        let (cache, _) = found.ok_or_else(missing)?;
        let node = self.node()?;
        let database = self.database()?;
        let value = cache.value(&jobs.member_jobs, self, &node, consistency).await?;
        // The value may be newer than the state against which the request was authorized.
        if let Some(check) = Authorization::current().and_then(|it| database.internal().access_check(&it)) {
            check.await?;
        }
        value.downcast().map_err(|_| missing())
    }
}

impl MemberJobs {
    /// The name of each cache, and whether it has been loaded since this member started.
    pub fn cache_loads(&self) -> impl Iterator<Item = (&str, bool)> {
        self.caches().map(|(cache, _)| (&*cache.job.name, cache.progress.borrow().value.is_some()))
    }

    fn caches(&self) -> impl Iterator<Item = (&MemberJob, CacheKind)> {
        self.all.iter().filter_map(|job| Some((&**job, job.job.cache()?)))
    }
}
