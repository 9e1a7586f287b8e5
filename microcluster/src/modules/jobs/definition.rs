//! Job definitions and their validation.

use std::any::TypeId;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;

use super::runner_election::ABSENCE_PREFIX;
use crate::db::TablesRead;
use crate::error::Result;
use crate::membership::local::phase::Phase;
use crate::state::State;
use crate::support::runtimes::WatchedHandler;

/// The most jobs of an application.
const JOBS_MAX: usize = 256;
/// The longest name of a job, in bytes.
const NAME_BYTES_MAX: usize = 64;
/// The shortest and the longest interval of a job.
const INTERVAL_MIN: Duration = Duration::from_millis(10);
const INTERVAL_MAX: Duration = Duration::from_hours(365 * 24);

/// A job. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Job {
    pub name: Arc<str>,
    pub kind: JobKind,
    /// The tables that a member job or a cache lists.
    pub tables: Vec<String>,
    /// The tables that the runs of a member job or a cache have read.
    pub tables_read: Option<Arc<TablesRead>>,
    pub watched: Arc<WatchedHandler>,
    pub work: Arc<dyn Fn(State) -> BoxFuture<'static, Result<()>> + Send + Sync>,
}

/// When a job runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum JobKind {
    /// Once per interval.
    Interval(Duration),
    /// One interval after the last success on any member.
    Persistent(Duration),
    /// For as long as the member runs the jobs.
    Continuous,
    /// The same, for the absent names of a presence group.
    Absence,
    /// On every member: after changes, and once per interval.
    Member(Duration),
    /// On every member, for as long as it serves.
    MemberTask,
    /// On every member, after changes of rows. It returns a value.
    Cache(CacheKind),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CacheKind {
    /// Handlers find the cache by the type of its value.
    pub value_type: TypeId,
    pub allows_stale: bool,
}

impl JobKind {
    /// The phases in which a run may start. The job runner follows [`JobKind::Continuous`] for all its jobs.
    pub fn phases(self) -> RangeInclusive<Phase> {
        match self {
            JobKind::Cache(CacheKind { allows_stale: true, .. }) => Phase::Isolated..=Phase::Held,
            JobKind::Cache(_) => Phase::Readable..=Phase::Held,
            JobKind::Member(_) => Phase::Running..=Phase::Running,
            JobKind::Interval(_) | JobKind::Persistent(_) | JobKind::Continuous | JobKind::Absence => {
                Phase::Running..=Phase::Held
            }
            // `pre_remove` may wait for a task.
            JobKind::MemberTask => Phase::Running..=Phase::Held,
        }
    }
}

impl Job {
    pub fn new<F, R>(name: &str, kind: JobKind, work: F) -> Job
    where
        F: Fn(State) -> R + Send + Sync + 'static,
        R: Future<Output = Result<()>> + Send + 'static,
    {
        let watched = WatchedHandler::new(format!("job {name}"));
        Job {
            name: name.into(),
            kind,
            tables: Vec::new(),
            tables_read: None,
            watched,
            work: Arc::new(move |state| Box::pin(work(state))),
        }
    }

    /// The job of a presence group.
    pub fn absence<F, R>(group: &str, work: F) -> Job
    where
        F: Fn(State) -> R + Send + Sync + 'static,
        R: Future<Output = Result<()>> + Send + 'static,
    {
        Job::new(&format!("{ABSENCE_PREFIX}{group}"), JobKind::Absence, work)
    }

    pub fn watching(self, tables: impl IntoIterator<Item: AsRef<str>>) -> Job {
        Job { tables: tables.into_iter().map(|table| table.as_ref().to_owned()).collect(), ..self }
    }

    /// The tables that the job watches because it has read them.
    pub fn detected_tables(&self) -> Vec<String> {
        match &self.tables_read {
            Some(read) if self.cache().is_some() => read.names(),
            // A job's own writes would trigger it endlessly, and it follows the members without their heartbeats.
            Some(read) if !self.tables.is_empty() => {
                read.unwritten_names().into_iter().filter(|name| name != "core_cluster_members").collect()
            }
            _ => Vec::new(),
        }
    }

    /// The listed and the detected tables.
    pub fn dependencies(&self) -> Vec<String> {
        [self.tables.clone(), self.detected_tables()].concat()
    }

    /// `None` for a job that is not periodic.
    pub fn interval(&self) -> Option<Duration> {
        match self.kind {
            JobKind::Interval(interval) | JobKind::Persistent(interval) | JobKind::Member(interval) => Some(interval),
            JobKind::Continuous | JobKind::Absence | JobKind::MemberTask | JobKind::Cache(_) => None,
        }
    }

    /// How long a run may take. `None` for a job that keeps running.
    pub fn timeout(&self, hook_timeout: Duration) -> Option<Duration> {
        self.interval().map(|interval| interval.max(hook_timeout)).or(self.cache().map(|_| hook_timeout))
    }

    pub fn cache(&self) -> Option<CacheKind> {
        if let JobKind::Cache(kind) = self.kind { Some(kind) } else { None }
    }

    pub fn allows_stale(&self) -> bool {
        self.cache().is_some_and(|cache| cache.allows_stale)
    }

    /// What messages call a job that runs on every member. `None` for the jobs of the job runner.
    pub fn member_noun(&self) -> Option<&'static str> {
        match self.kind {
            JobKind::Member(_) => Some("member job"),
            JobKind::MemberTask => Some("member task"),
            JobKind::Cache(_) => Some("cache"),
            JobKind::Interval(_) | JobKind::Persistent(_) | JobKind::Continuous | JobKind::Absence => None,
        }
    }

    /// The presence group of the job, if it has one.
    pub fn presence_group(&self) -> Option<&str> {
        self.name.strip_prefix(ABSENCE_PREFIX).filter(|_| self.kind == JobKind::Absence)
    }
}

/// Checks the jobs of an application before its daemon starts. The error says what is wrong with which job.
pub(crate) fn check(jobs: &[Job]) -> Result<(), String> {
    let count = jobs.len();
    if count > JOBS_MAX {
        return Err(format!("it has {count} jobs, but at most {JOBS_MAX} are allowed; combine several into one"));
    }
    let (mut names, mut cache_types) = (BTreeSet::new(), BTreeMap::new());
    for job in jobs {
        let name = &job.name;
        let (what, own_name) = job.presence_group().map_or(("job", &**name), |group| ("presence group", group));
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
        if own_name.is_empty() || own_name.len() > NAME_BYTES_MAX || !own_name.chars().all(is_allowed) {
            return Err(format!(
                "{own_name:?} is not a valid {what} name: use 1 to {NAME_BYTES_MAX} letters, digits, '-', '_' and '.'"
            ));
        }
        if !names.insert(name) {
            return Err(format!("duplicate {what} {own_name:?}; rename one of them"));
        }
        if let Some(other) = job.cache().and_then(|cache| cache_types.insert(cache.value_type, name)) {
            return Err(format!("the caches {other:?} and {name:?} have the same type; wrap one in a struct"));
        }
        if let Some(interval) = job.interval()
            && !(INTERVAL_MIN..=INTERVAL_MAX).contains(&interval)
        {
            let days = INTERVAL_MAX.as_secs() / 86_400;
            return Err(format!(
                "the job {name:?} has an interval of {interval:?}; use {INTERVAL_MIN:?} to {days} days"
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn job(name: &str, kind: JobKind) -> Job {
        Job::new(name, kind, async |_| Ok(()))
    }

    #[test]
    fn a_wrong_description_names_the_job_and_the_remedy() {
        let second = JobKind::Interval(Duration::from_secs(1));
        assert_eq!(
            check(&[job("a", second), job("b.1", JobKind::Continuous), job("on_absent a", JobKind::Absence)]),
            Ok(())
        );
        let long = "x".repeat(65);
        for (jobs, expected) in [
            (vec![job("a", second), job("a", JobKind::Continuous)], "duplicate job \"a\""),
            (
                vec![job("on_absent a", JobKind::Absence), job("on_absent a", JobKind::Absence)],
                "duplicate presence group \"a\"",
            ),
            (vec![job("", second)], "1 to 64 letters"),
            (vec![job("a b", second)], "\"a b\" is not a valid job name"),
            (vec![job(&long, second)], "1 to 64 letters"),
            (vec![job("a", JobKind::Interval(Duration::ZERO))], "interval of 0ns; use 10ms to 365 days"),
            (vec![job("a", JobKind::Interval(Duration::MAX))], "to 365 days"),
        ] {
            let rejected = check(&jobs).unwrap_err();
            assert!(rejected.contains(expected), "{rejected}");
        }
        let many: Vec<Job> = (0..257).map(|number| job(&number.to_string(), second)).collect();
        assert!(check(&many).unwrap_err().contains("257 jobs"));
    }
}
