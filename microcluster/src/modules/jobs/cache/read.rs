//! The rule for reading a cache: its value covers a log index, and each reader needs a minimum index.

use std::time::Duration;

use futures_util::future::join;
use tokio::time::sleep;

use crate::db::{AsInternal, Consistency, Duty};
use crate::error::{Error, Result};
use crate::membership::local::phase::Phase;
use crate::mistakes::warn_once;
use crate::modules::jobs::member_job::MemberJob;
use crate::modules::jobs::member_job_set::MemberJobs;
use crate::node::Node;
use crate::state::{Freshness, LoadedValue, State};

/// How long a handler or a task waits for the first load, or for an election.
const LOAD_WAIT: Duration = Duration::from_secs(2);
/// How long it waits for the reload that includes the latest writes.
const RELOAD_WAIT: Duration = Duration::from_secs(10);

/// One read of a cache.
struct Read<'a> {
    cache: &'a MemberJob,
    jobs: &'a MemberJobs,
    node: &'a Node,
    /// The log index that the value has to cover.
    index: u64,
    /// The value also has to cover this member's last catch-up.
    needs_contact: bool,
    /// The last value replaces an error.
    may_be_stale: bool,
    /// A necessary reload starts immediately, even if the cache is throttled.
    is_urgent: bool,
}

impl MemberJob {
    /// The value of this cache for the handler, job or hook that `state` belongs to.
    pub(super) async fn value(
        &self,
        jobs: &MemberJobs,
        state: &State,
        node: &Node,
        consistency: Consistency,
    ) -> Result<LoadedValue> {
        let is_local = consistency == Consistency::Local;
        let may_be_stale = is_local && self.job.allows_stale();
        if !may_be_stale && let Err(impairment) = node.replica_condition().check(Duty::Serve) {
            return Err(self.unavailable("may be wrong on this member; use another").caused_by(impairment.to_string()));
        }
        let freshness = if self.is_read_in_cycle(jobs, state) { Freshness::AnyValue } else { state.freshness() };
        let needs_contact = is_local && !may_be_stale;
        let mut read = Read { cache: self, jobs, node, index: 0, needs_contact, may_be_stale, is_urgent: true };
        match freshness {
            _ if !is_local => {
                node.app_db.internal().reach_consistency(consistency).await?;
                read.index = *node.app_db.applied_index_watch().borrow();
            }
            Freshness::LastLoad => {}
            // A job that runs after each write must not defeat the throttle.
            Freshness::Covering(index) => read = Read { index, is_urgent: false, ..read },
            Freshness::AnyValue => {
                read = Read { needs_contact: false, may_be_stale: true, ..read };
                return read.result().unwrap_or_else(|| Err(self.unavailable("has not been loaded yet")));
            }
        }
        match read.result() {
            Some(result) => result,
            // Boxed, so that the future of a handler stays small.
            None => Box::pin(read.wait(state, freshness, is_local)).await,
        }
    }

    /// Notes the read of a member job or a load, and returns whether this cache depends on that load.
    fn is_read_in_cycle(&self, jobs: &MemberJobs, state: &State) -> bool {
        let Some(reader) = state.watching_job() else { return false };
        let name = &self.job.name;
        let is_cycle = jobs.sources.add(&reader.name, name);
        if is_cycle && reader.name != *name {
            warn_once(format!(
                "the caches {:?} and {name:?} read each other, so each gets the other's previous value; load the \
                 common data from the tables instead",
                reader.name
            ));
        }
        is_cycle
    }

    fn unavailable(&self, predicate: &str) -> Error {
        Error::unavailable(format!("the cache {:?} {predicate}", self.job.name)).retry_after(1)
    }
}

impl Read<'_> {
    /// The log index that the value has to cover. `None` while no value is good enough.
    fn minimum_index(&self) -> Option<u64> {
        match self.needs_contact {
            true => self.jobs.contact.caught_up_at().map(|index| index.max(self.index)),
            false => Some(self.index),
        }
    }

    /// `None` if the reader has to wait.
    fn result(&self) -> Option<Result<LoadedValue>> {
        let minimum_index = self.minimum_index();
        let progress = self.cache.progress.borrow();
        let (_, outcome) = progress.last_run.as_ref().filter(|_| progress.covers >= self.index)?;
        match (&outcome.error, &progress.value) {
            (_, Some(value)) if self.may_be_stale => Some(Ok(value.clone())),
            (Some(error), _) => Some(Err(self.failure().caused_by(error.clone()))),
            (None, _) if self.needs_contact && progress.is_outdated => None,
            (None, value) => value.clone().filter(|_| minimum_index.is_some_and(|it| progress.covers >= it)).map(Ok),
        }
    }

    async fn wait(&self, state: &State, freshness: Freshness, is_local: bool) -> Result<LoadedValue> {
        if self.node.phase.get() == Phase::Closed && state.member().is_err() {
            return Err(self.cache.unavailable("is loaded only after the bootstrap or join; read its tables instead"));
        }
        let run_is_over = async {
            if freshness != Freshness::AnyValue {
                state.run_is_over().await;
            }
        };
        tokio::select! {
            biased;
            result = self.covering_result() => return result,
            () = self.node.phase.draining() => {}
            _ = join(run_is_over, sleep(if is_local { LOAD_WAIT } else { RELOAD_WAIT })) => {}
        }
        let last_value = self.cache.progress.borrow().value.clone();
        let predicate = match last_value {
            Some(value) if self.may_be_stale => return Ok(value),
            _ if !is_local => "has not loaded the latest writes yet",
            _ if self.node.phase.get() == Phase::Draining => "is no longer reloaded, because this member is stopping",
            None if self.node.app_db.status().has_quorum => "is still loading",
            Some(_) if self.minimum_index().is_some() => "is still loading",
            _ => "may be stale, because this member has no contact with its cluster",
        };
        Err(self.cache.unavailable(predicate))
    }

    async fn covering_result(&self) -> Result<LoadedValue> {
        let mut progress = self.cache.progress.subscribe();
        let mut contact = self.jobs.contact.subscribe();
        loop {
            let minimum_index = self.minimum_index();
            self.extend_coverage().await;
            if let Some(result) = self.result() {
                return result;
            }
            if let Some(index) = minimum_index.filter(|_| self.is_urgent) {
                // After a change, the coverage of the new value is not known yet.
                let now = progress.borrow();
                if !now.has_changed() && !now.is_running && now.covers < index {
                    self.cache.request_run();
                }
            }
            // The senders live as long as the daemon.
            tokio::select! {
                _ = progress.changed() => {}
                _ = contact.changed() => {}
            }
        }
    }

    /// Lets the last load cover all applied entries, if they have not changed its tables.
    async fn extend_coverage(&self) {
        let applied = *self.node.app_db.applied_index_watch().borrow();
        let Some(loaded_at) = self.cache.progress.borrow().run_index() else { return };
        let tables = [self.cache.job.dependencies(), self.jobs.source_tables(self.cache)].concat();
        if self.node.app_db.internal().last_row_change(&tables, loaded_at).await <= loaded_at {
            // Wakes no other reader, because each does this itself.
            self.cache.progress.send_if_modified(|progress| {
                if progress.run_index() == Some(loaded_at) {
                    progress.covers = progress.covers.max(applied);
                }
                false
            });
        }
    }

    fn failure(&self) -> Error {
        self.cache.unavailable(&match self.node.upgrades.coming() {
            Some(waits) => format!("has failed to load, and the cluster waits for an upgrade{}", waits.reason()),
            None => "has failed to load; `microctl status` shows why".to_owned(),
        })
    }
}
