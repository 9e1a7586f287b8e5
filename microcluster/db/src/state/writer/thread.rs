//! The jobs of the writer thread. A job that fails can be repeated: the thread rolls back, and the next job first
//! completes what was interrupted.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use rusqlite::config::DbConfig;
use tokio::sync::{mpsc, oneshot};

use super::{Executed, WriterJob, last_recovery, open_applier};
use crate::entry::{Entry, NodeId, is_mark, is_restore};
use crate::state::activity::ActivityKind;
use crate::state::apply::{Applier, Candidate, OnDivergence};
use crate::state::disk::corruption::means_corruption;
use crate::state::disk::deleted_rows;
use crate::state::disk::page_checksums::{Attached, PageChecksums};
use crate::state::disk::shortage::Need;
use crate::state::divergence::Divergence;
use crate::state::error::{ApplyError, Panicked, WriterError};
use crate::state::execution::written_tables::Written;
use crate::state::position::Position;
use crate::state::replica::Replica;
use crate::state::replica::digests::Digest;
use crate::state::restore;
use crate::state::state_file::{self, Staged};
use crate::state::vacuum::{ReadEntries, catch_up, finish};
use crate::state::verification::digest;
use crate::state::wal::checkpoint::{Checkpointer, check_growth, truncate};
use crate::state::wal::limit::WalLimit;
use crate::state::work_unit::{WorkUnit, without_depth_limit};
use crate::support::bulk_io;
use crate::support::errors::chain;
use crate::support::files;
use crate::support::pace::Pace;
use crate::support::tasks::panic_message;
use crate::support::test_breakpoints;
use crate::support::worker::Serve;

pub(super) struct WriterThread {
    dir: PathBuf,
    path: PathBuf,
    applier: Applier,
    checksums: Attached,
    shared: Arc<Replica>,
    checkpointer: Arc<Checkpointer>,
    wal_limit: WalLimit,
    /// A job has failed, and the connection has not been replaced since.
    needs_reset: bool,
    /// A file that may already be the state after a crash, so nothing more may be applied to the present one.
    staged: Option<Staged>,
    /// The former name of the last file that was staged.
    staged_from: Option<PathBuf>,
}

impl Serve for WriterThread {
    type Job = WriterJob;
    const NAME: &'static str = "sqlite-writer";

    fn pace(&self) -> Arc<Pace> {
        Arc::clone(&self.shared.pace)
    }

    fn serve(mut self: Box<Self>, job: WriterJob, _: &mut mpsc::Receiver<WriterJob>) -> Option<Box<Self>> {
        // The receiver is gone if the caller was cancelled.
        match job {
            WriterJob::Execute { candidates, leader, done } => self.execute(candidates, leader, done),
            WriterJob::Apply { entries, done } => drop(done.send(self.attempt(|state| state.apply(&entries)))),
            WriterJob::Install { file, snapshot, done } => {
                drop(done.send(self.attempt(|state| state.install(&file, snapshot))));
            }
            WriterJob::Exchange { copy, mut read, done } => drop(done.send(self.exchange(&copy, &mut *read))),
            WriterJob::SetDivergence { index, reason, done } => {
                drop(done.send(self.attempt(|state| state.set_divergence(index, reason))));
            }
            WriterJob::CheckWal { done } => {
                self.check_wal();
                drop(done.send(Ok(())));
            }
            WriterJob::FreeSpace { done } => drop(done.send(self.attempt(WriterThread::free_space))),
            WriterJob::Position { done } => drop(done.send(Ok((self.applier.position().clone(), self.path.clone())))),
            WriterJob::Close { done } => {
                self.close();
                drop(done.send(Ok(())));
                return None;
            }
        }
        Some(self)
    }
}

impl WriterThread {
    pub fn new(
        dir: &Path,
        path: PathBuf,
        applier: Applier,
        checksums: Attached,
        shared: &Arc<Replica>,
        checkpointer: &Arc<Checkpointer>,
    ) -> WriterThread {
        WriterThread {
            dir: dir.to_owned(),
            path,
            applier,
            checksums,
            shared: Arc::clone(shared),
            checkpointer: Arc::clone(checkpointer),
            wal_limit: WalLimit::new(Arc::clone(shared), Arc::clone(checkpointer)),
            needs_reset: false,
            staged: None,
            staged_from: None,
        }
    }

    /// Runs a job on a usable connection. After a failure, rolls back and frees what it can.
    fn attempt<T>(&mut self, job: impl FnOnce(&mut WriterThread) -> Result<T, WriterError>) -> Result<T, WriterError> {
        let result = self.caught(|state| state.recover().and_then(|()| job(state)));
        match &result {
            Ok(_) | Err(WriterError::LacksFile { .. }) => {}
            Err(error) => {
                self.needs_reset = true;
                let waits = matches!(error, WriterError::Apply(ApplyError::Waits { .. }));
                if let Some(need) = waits.then_some(Need::OtherRelease).or_else(|| Need::of(error))
                    && let Err(error) = self.caught(|state| state.release(need))
                {
                    tracing::debug!(error = %chain(&error), "cannot recover yet; the next job tries again");
                }
            }
        }
        result
    }

    /// Turns a panic into an error. Notes corruption before the caller gets the error, so that it already finds it.
    fn caught<T>(&mut self, work: impl FnOnce(&mut WriterThread) -> Result<T, WriterError>) -> Result<T, WriterError> {
        let result = catch_unwind(AssertUnwindSafe(|| work(self))).unwrap_or_else(|panic| {
            // So nothing is used that the panic has left half changed.
            self.needs_reset = true;
            Err(Panicked(panic_message(&*panic).to_owned()).into())
        });
        if let Some(error) = result.as_ref().err().filter(|error| means_corruption(*error)) {
            self.shared.corruption.report(chain(error));
        }
        result
    }

    /// Frees the memory of idle connections, and the disk space of the failed transaction.
    fn release(&mut self, need: Need) -> Result<(), WriterError> {
        if need == Need::Memory {
            self.shared.readers.unpin_all();
            self.shared.readers.forget_schema();
        }
        // Even if no new connection can be opened, the old one has rolled back.
        let recovered = self.recover();
        self.limit_wal(need == Need::DiskSpace).and(recovered)
    }

    /// Completes what a failed job has left undone.
    fn recover(&mut self) -> Result<(), WriterError> {
        if self.staged.is_some() || self.needs_reset {
            let shared = Arc::clone(&self.shared);
            let _entered = shared.gate.enter_as_writer();
            if self.needs_reset {
                self.applier.reset_connection()?;
                self.follow_new_connection()?;
                self.needs_reset = false;
                // Requests of a partly applied entry may have changed the schema.
                shared.readers.forget_schema();
            }
            self.switch_to_staged()?;
            if let Some(index) = self.applied_index().filter(|index| *index > *shared.applied.borrow()) {
                self.publish(index, Written { everything: true, ..Written::default() });
                // The outcomes were lost with the error. The callers send their requests again, and the sessions
                // answer.
                shared.waiters.close();
            }
        }
        Ok(())
    }

    fn execute(
        &mut self,
        candidates: VecDeque<Candidate>,
        leader: (u64, NodeId),
        done: oneshot::Sender<Result<Executed, WriterError>>,
    ) {
        if candidates.iter().any(|candidate| self.shared.divergence.check(candidate.request.scope).is_err()) {
            return drop(done.send(Err(WriterError::Diverged)));
        }
        let mut done = Some(done);
        let executed = self.attempt(|state| {
            state.follow_disk_space()?;
            let _entered = state.shared.gate.enter_as_writer();
            // The open transaction may start the write-ahead log again, which a kept view would prevent.
            state.shared.readers.pause_view();
            let propose = |command, rest| drop(done.take().map(|done| done.send(Ok((command, rest)))));
            Ok(state.applier.execute_first(
                candidates,
                leader,
                (&state.shared.activity, &state.shared.quotas),
                propose,
            )?)
        });
        match (executed, done) {
            (Err(error), Some(done)) => drop(done.send(Err(error))),
            (Err(error), None) => tracing::debug!(error = %chain(&error), "an executed entry will be applied again"),
            // A rejected write may have filled the disk, which the Raft log now needs for the rejection.
            (Ok(()), _) if self.applier.connection().is_autocommit() => self.check_wal(),
            (Ok(()), _) => {}
        }
    }

    fn apply(&mut self, entries: &[Entry]) -> Result<(), WriterError> {
        let work_unit = WorkUnit::unlimited().charged_to(&self.shared.quotas, None);
        let listing = self.shared.activity.start(ActivityKind::Apply, String::new(), work_unit);
        // An earlier attempt may have applied some of the entries.
        let mut done = entries.partition_point(|entry| Some(entry.log_id.index) <= self.applied_index());
        if let Some(last) = entries[..done].last()
            && self.shared.digests.get(last.log_id.index) == Digest::Unknown
        {
            self.start_digest(last);
        }
        for group in groups(&entries[done..]) {
            let Some(last) = group.last() else { continue };
            self.shared.visible.fetch_max(last.log_id.index, Ordering::AcqRel);
            if is_restore(last) {
                match listing.work_unit.enter(|| without_depth_limit(|| self.restore(last))) {
                    Err(WriterError::Apply(ApplyError::LacksFile { .. })) => {
                        return Err(WriterError::LacksFile { rest: entries[done..].to_vec() });
                    }
                    restored => restored?,
                }
                done += 1;
                continue;
            }
            done += group.len();
            self.follow_disk_space()?;
            let responded = {
                let _entered = self.shared.gate.enter_as_writer();
                self.applier.node_id = self.shared.node_id.get().copied();
                let inherited_until = self.shared.inherited.last_index();
                self.applier.on_divergence = OnDivergence::Record { inherited_until };
                self.shared.readers.pause_view();
                listing.work_unit.enter(|| self.applier.apply(group))?
            };
            self.start_digest(last);
            self.publish(last.log_id.index, self.applier.take_written());
            self.shared.waiters.respond(responded);
            self.follow_new_connection()?;
            self.checkpointer.after_commit(self.applier.connection(), &self.path)?;
            if self.wal_limit.is_due(&self.path) {
                self.wal_limit.check(self.applier.connection(), &self.path, false)?;
            }
            self.shared.readers.resume_view();
        }
        Ok(())
    }

    /// Lets deletions overwrite the pages that they free, unless the space for that may be lacking.
    fn follow_disk_space(&mut self) -> rusqlite::Result<()> {
        let is_on = self.shared.overwrites_freed_pages();
        if self.applier.overwrite_freed_pages(is_on)? && !is_on {
            deleted_rows::note(&self.path, false);
        }
        Ok(())
    }

    /// With a `reason`, stores a divergence at `index`. Without one, removes a divergence at or before `index`.
    fn set_divergence(&mut self, index: u64, reason: Option<String>) -> Result<(), WriterError> {
        let known = self.applier.divergence().cloned();
        let divergence = match reason {
            Some(reason) => known.or(Some(Divergence { index, reason, failed_on: None })),
            None => known.filter(|known| known.index > index),
        };
        if divergence.as_ref() != self.applier.divergence() {
            let _entered = self.shared.gate.enter_as_writer();
            self.applier.set_divergence(divergence.as_ref())?;
            self.shared.readers.forget_schema();
        }
        self.shared.divergence.publish(divergence.as_ref());
        Ok(self.follow_new_connection()?)
    }

    /// Pins the state for a digest, if `entry` is a mark. It must be the last applied entry.
    fn start_digest(&self, entry: &Entry) {
        if is_mark(entry) {
            digest::start(entry.log_id.index, self.path.clone(), &self.shared);
        }
    }

    /// Tells readers and table watches of the entries up to `index`.
    fn publish(&self, index: u64, written: Written) {
        if written.everything || written.schema {
            self.shared.divergence.publish(self.applier.divergence());
            self.shared.readers.forget_schema();
        }
        self.shared.applied.send_replace(index);
        self.shared.tables.advance(index, written);
    }

    fn follow_new_connection(&mut self) -> rusqlite::Result<()> {
        if self.applier.take_reopened() {
            self.checkpointer.follow(self.applier.connection_mut())?;
        }
        Ok(())
    }

    /// An executed entry holds its space until it is committed, which the Raft log may need that space for.
    fn free_space(&mut self) -> Result<(), WriterError> {
        self.applier.discard_pending()?;
        self.limit_wal(true)
    }

    fn check_wal(&mut self) {
        if let Err(error) = self.caught(|state| state.limit_wal(false)) {
            tracing::debug!(error = %chain(&error), "cannot reset the write-ahead log");
        }
    }

    fn limit_wal(&mut self, needs_space: bool) -> Result<(), WriterError> {
        if needs_space {
            bulk_io::free_now();
        }
        if !self.applier.connection().is_autocommit() {
            return Ok(());
        }
        self.shared.readers.pause_view();
        let checked = self.wal_limit.check(self.applier.connection(), &self.path, needs_space);
        self.shared.readers.resume_view();
        checked
    }

    /// Puts the application's tables of a file in place of those in the state.
    fn restore(&mut self, entry: &Entry) -> Result<(), WriterError> {
        self.applier.discard_pending()?;
        let index = entry.log_id.index;
        let file = restore::needed_file(&self.dir, entry)?;
        let (responded, replaces) = restore::apply(&mut self.applier, &self.path, &file, entry)?;
        self.reached("restore applied");
        if replaces {
            self.replace(&file, index)?;
            self.reached("restore in place");
            tracing::info!(index, "the application's tables were restored");
        } else {
            self.publish(index, self.applier.take_written());
        }
        self.shared.waiters.respond(responded);
        Ok(())
    }

    fn exchange(&mut self, file: &Path, read: &mut ReadEntries) -> Result<(), WriterError> {
        self.attempt(|_| Ok(()))?;
        // Outside of an attempt, because a failure of the copy says nothing about the state.
        let index = self.applied_index().unwrap_or(0);
        let mut copy = Applier::open(file)?;
        catch_up(&mut copy, index, read)?;
        copy.set_divergence(self.applier.divergence())?;
        finish(copy)?;
        files::sync(file)?;
        // Keep the old file if corruption was found during the copy, because replacing it would clear the verdict.
        if let Some(reason) = self.shared.corruption.verdict() {
            return Err(WriterError::Io(std::io::Error::other(reason)));
        }
        self.attempt(|state| state.replace(file, index))?;
        deleted_rows::note(&self.path, true);
        Ok(())
    }

    fn install(&mut self, file: &Path, snapshot: u64) -> Result<Position, WriterError> {
        // Otherwise an earlier attempt has moved the file, and `recover` has done the rest.
        if self.staged_from.as_deref() != Some(file) {
            self.replace(file, snapshot)?;
        }
        Ok(self.applier.position().clone())
    }

    /// Makes `file` the state, which is at the log index `snapshot`.
    fn replace(&mut self, file: &Path, snapshot: u64) -> Result<(), WriterError> {
        let shared = Arc::clone(&self.shared);
        shared.visible.fetch_max(snapshot, Ordering::AcqRel);
        shared.access_index.raise(snapshot);
        let _entered = shared.gate.enter_as_writer();
        self.applier.discard_pending()?;
        self.staged = Some(state_file::stage(&self.dir, Some(&self.path), file, snapshot)?);
        self.staged_from = Some(file.to_owned());
        self.switch_to_staged()?;
        self.publish(self.applied_index().unwrap_or(0), Written { everything: true, ..Written::default() });
        Ok(())
    }

    fn switch_to_staged(&mut self) -> Result<(), WriterError> {
        let Some(staged) = &self.staged else { return Ok(()) };
        let path = staged.activate(&self.shared.disk)?;
        let checksums = PageChecksums::attach(&path, &self.shared.corruption)?;
        let mut applier = open_applier(&path, &checksums, &self.shared.disk)?;
        let recovery = last_recovery(&applier)?;
        self.checkpointer.follow(applier.connection_mut())?;
        applier.access_index = self.shared.access_index.clone();
        (self.applier, self.staged) = (applier, None);
        self.checkpointer.close();
        let old = std::mem::replace(&mut self.path, path.clone());
        self.shared.live_files.set(&path);
        self.shared.readers.switch(path);
        let discarded = std::mem::replace(&mut self.checksums, checksums).discard();
        self.shared.corruption.follow(&self.path);
        if let Err(error) = state_file::remove(&old).and(discarded) {
            tracing::warn!(%error, file = %old.display(), "cannot remove a replaced state file until the next start");
        }
        self.shared.recovery.send_replace(recovery);
        Ok(())
    }

    /// SQLite moves the write-ahead log into the file when its last connection is closed.
    fn close(self) {
        self.shared.readers.close_idle();
        self.checkpointer.stop();
        let connection = self.applier.connection();
        if let Err(error) = check_growth(connection, &self.path) {
            let kept = connection.set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, true);
            tracing::debug!(error = %chain(&error), ?kept, "the write-ahead log stays until the next start");
        } else if self.shared.disk.check().is_ok() {
            // Another program's connection would keep the log, and outdate the checksums when it closes.
            let emptied = truncate(connection, &self.path).map_err(|error| chain(&error));
            tracing::debug!(?emptied, "closing the state file");
        }
        self.shared.corruption.stop_storing();
    }

    fn applied_index(&self) -> Option<u64> {
        self.applier.position().last_applied.map(|log_id| log_id.index)
    }

    /// Stops here in a test that has a breakpoint after this step.
    fn reached(&self, step: &str) {
        if let Some(state_dir) = self.dir.ancestors().nth(2) {
            test_breakpoints::reached(step, state_dir);
        }
    }
}

/// The entries that share a transaction. A mark ends its group, so that the state can be pinned there. A restore has a
/// group of its own, because it replaces the file.
fn groups(entries: &[Entry]) -> impl Iterator<Item = &[Entry]> {
    entries.chunk_by(|one, next| !is_mark(one) && !is_restore(one) && !is_restore(next))
}
