//! All member jobs, member tasks and caches of a daemon: starts them, waits for them, and connects caches with readers.

use std::sync::Arc;
use std::time::Duration;

use microcluster_client::UpgradeReport;
use tokio::time::Instant;
use tracing::Instrument;

use super::Jobs;
use super::cache_contact::Contact;
use super::cache_sources::Sources;
use super::definition::{Job, JobKind};
use super::member_job::MemberJob;
use super::retry_backoff::recovery_time;
use crate::node::Node;
use crate::state::State;
use crate::tasks::Tasks;

/// How long `pre_remove` and `on_stop` wait for the current runs of the member jobs.
const OVERLAP_WAIT: Duration = Duration::from_secs(1);

/// The member jobs, member tasks and caches of a daemon.
#[derive(Default)]
pub(crate) struct MemberJobs {
    pub(super) all: Vec<Arc<MemberJob>>,
    pub(super) contact: Contact,
    pub(super) sources: Sources,
}

/// Starts the member jobs. They stop with `node`, and start again with its successor after a rebuild or a move.
pub(crate) fn spawn_member_jobs(jobs: &Arc<Jobs>, state: &State, node: &Arc<Node>, tasks: &Tasks) {
    for job in &jobs.member_jobs.all {
        let name = format!("{} {}", job.job.member_noun().unwrap_or("job"), job.job.name);
        let context = (jobs.clone(), job.clone(), state.clone(), node.clone());
        state.supervisor().spawn(tasks, &name, &context, |(jobs, job, state, node), task| async move {
            let span = tracing::info_span!("job", job = &*job.job.name, member = node.name.as_str());
            job.supervise(&jobs, &state, &node, &task).instrument(span).await;
        });
    }
    if jobs.member_jobs.all.iter().any(|job| job.job.cache().is_some() && !job.job.allows_stale()) {
        let context = (jobs.clone(), node.clone());
        state.supervisor().spawn(tasks, "catch-up for caches", &context, |(jobs, node), _| async move {
            jobs.member_jobs.contact.track(&node).await;
        });
    }
}

impl MemberJobs {
    /// Separates the member jobs from those of the job runner.
    pub fn split_off(jobs: Vec<Job>) -> (MemberJobs, Vec<Job>) {
        let (member_jobs, others): (Vec<_>, _) = jobs.into_iter().partition(|job| job.member_noun().is_some());
        let all = member_jobs.into_iter().map(MemberJob::new).map(Arc::new).collect();
        (MemberJobs { all, ..MemberJobs::default() }, others)
    }

    /// Waits for the current runs.
    pub async fn are_idle(&self) {
        for job in &self.all {
            job.is_idle().await;
        }
    }

    /// Waits briefly for the member jobs, which could undo the work of `hook`. The phase must prevent further runs.
    pub async fn finish_before(&self, hook: &str) {
        let deadline = Instant::now() + OVERLAP_WAIT;
        for job in self.all.iter().filter(|job| matches!(job.job.kind, JobKind::Member(_))) {
            if tokio::time::timeout_at(deadline, job.is_idle()).await.is_err() {
                tracing::warn!(
                    job = &*job.job.name,
                    hook,
                    "a member job is still running after {OVERLAP_WAIT:?}; it overlaps the hook, and may undo it"
                );
            }
        }
    }

    /// Adds the work that has yet to show whether it fails. The failures themselves are in the member's health record.
    pub fn add_unproven(&self, report: &mut UpgradeReport, is_upgrading: bool) {
        for job in &self.all {
            let progress = job.progress.borrow();
            let subject = format!("{} {:?}", job.job.member_noun().unwrap_or("job"), job.job.name);
            let problem = match job.job.kind {
                _ if progress.value.is_some() || progress.has_lasted => continue,
                _ if progress.awaits_upgrade && is_upgrading => {
                    report.untested.push(format!("the {subject} needs the new schema"));
                    continue;
                }
                JobKind::MemberTask => format!("has not run for {} s yet", recovery_time(Duration::ZERO).as_secs()),
                _ if progress.last_run.is_none() || progress.awaits_upgrade => "has not finished its first run".into(),
                _ => continue,
            };
            report.application_problems.push(format!("The {subject} {problem}."));
        }
    }

    /// The tables of the caches that `reader` has read.
    pub(super) fn source_tables(&self, reader: &MemberJob) -> Vec<String> {
        let sources = self.sources.of(&reader.job.name);
        let caches = self.all.iter().filter(|cache| sources.contains(&cache.job.name));
        caches.flat_map(|cache| cache.job.dependencies()).collect()
    }

    /// Makes the readers of a cache run again, because they may have got its stale value.
    pub(super) fn rerun_readers(&self, cache: &MemberJob) {
        let readers = self.sources.readers_of(&cache.job.name);
        for reader in self.all.iter().filter(|job| readers.contains(&job.job.name)) {
            reader.note_recovered_source();
        }
    }
}
