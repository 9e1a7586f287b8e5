//! The methods with which a module declares its jobs, caches and presence groups.

use std::future::Future;
use std::time::Duration;

use super::cache::cache_job;
use super::definition::{Job, JobKind};
use super::presence::absence_job;
use crate::error::Result;
use crate::module::Module;
use crate::state::State;

/// # Jobs
///
/// All jobs and caches of a daemon need different names, and so do its presence groups.
impl Module {
    /// Adds a periodic job that runs on one member at a time, like [`Builder::job`](crate::Builder::job).
    pub fn job<F, R>(self, name: &str, interval: Duration, work: F) -> Module
    where
        F: Fn(State) -> R + Send + Sync + 'static,
        R: Future<Output = Result<()>> + Send + 'static,
    {
        self.declare(Job::new(name, JobKind::Interval(interval), work))
    }

    /// Adds a job whose schedule survives failovers, like [`Builder::persistent_job`](crate::Builder::persistent_job).
    pub fn persistent_job<F, R>(self, name: &str, interval: Duration, work: F) -> Module
    where
        F: Fn(State) -> R + Send + Sync + 'static,
        R: Future<Output = Result<()>> + Send + 'static,
    {
        self.declare(Job::new(name, JobKind::Persistent(interval), work))
    }

    /// Adds a long-running task on the job runner, like [`Builder::leader_task`](crate::Builder::leader_task).
    pub fn leader_task<F, R>(self, name: &str, work: F) -> Module
    where
        F: Fn(State) -> R + Send + Sync + 'static,
        R: Future<Output = Result<()>> + Send + 'static,
    {
        self.declare(Job::new(name, JobKind::Continuous, work))
    }

    /// Adds a job that runs on every member, like [`Builder::member_job`](crate::Builder::member_job).
    pub fn member_job<F, R>(
        self,
        name: &str,
        tables: impl IntoIterator<Item: AsRef<str>>,
        interval: Duration,
        work: F,
    ) -> Module
    where
        F: Fn(State) -> R + Send + Sync + 'static,
        R: Future<Output = Result<()>> + Send + 'static,
    {
        self.declare(Job::new(name, JobKind::Member(interval), work).watching(tables))
    }

    /// Adds a long-running task on every member, like [`Builder::member_task`](crate::Builder::member_task).
    pub fn member_task<F, R>(self, name: &str, work: F) -> Module
    where
        F: Fn(State) -> R + Send + Sync + 'static,
        R: Future<Output = Result<()>> + Send + 'static,
    {
        self.declare(Job::new(name, JobKind::MemberTask, work))
    }

    /// Adds a value that every member loads from tables, like [`Builder::cache`](crate::Builder::cache).
    pub fn cache<T, F, R>(self, name: &str, tables: impl IntoIterator<Item: AsRef<str>>, load: F) -> Module
    where
        T: Send + Sync + 'static,
        F: Fn(State) -> R + Send + Sync + 'static,
        R: Future<Output = Result<T>> + Send + 'static,
    {
        self.declare(cache_job(name, tables, false, load))
    }

    /// Adds a cache that may be stale, like [`Builder::stale_cache`](crate::Builder::stale_cache).
    pub fn stale_cache<T, F, R>(self, name: &str, tables: impl IntoIterator<Item: AsRef<str>>, load: F) -> Module
    where
        T: Send + Sync + 'static,
        F: Fn(State) -> R + Send + Sync + 'static,
        R: Future<Output = Result<T>> + Send + 'static,
    {
        self.declare(cache_job(name, tables, true, load))
    }

    /// Declares a presence group with a handler for absent names, like
    /// [`Builder::on_absent`](crate::Builder::on_absent).
    pub fn on_absent<F, R>(self, group: &str, handler: F) -> Module
    where
        F: Fn(State, String) -> R + Send + Sync + 'static,
        R: Future<Output = Result<()>> + Send + 'static,
    {
        self.declare(absence_job(group, handler))
    }

    /// Declares a presence group without a handler, for a module that only lists the present names.
    pub fn presence(self, group: &str) -> Module {
        self.on_absent(group, |_, _| std::future::ready(Ok(())))
    }
}
