//! Implements openraft's state machine traits: applies entries, and builds and installs snapshots.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{Stream, TryStreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{OptionalSend, RaftSnapshotBuilder};
use tokio_util::sync::CancellationToken;

use super::budgets::Budgets;
use super::copy_replay::find_unrepeatable_writes;
use super::disk::shortage::{Need, Retry, Shortage};
use super::error::{ApplyError, WriterError};
use super::position::Position;
use super::replica::Replica;
use super::snapshot::OwnState;
use super::unrepeatable_writes::UnrepeatableWrites;
use super::writer::Writer;
use crate::entry::{
    Applied, Entry, IncomingSnapshot, LogId, Snapshot, SnapshotData, SnapshotMeta, StoredMembership, TypeConfig,
};
use crate::support::disk_health::DiskHealth;
use crate::support::errors::chain;
use crate::support::progress::Meter;
use crate::support::tasks;

/// The pause before a sync that could not start is repeated.
const SYNC_RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Gets the state of another member that has applied the log up to an index at least, as a file in a folder with its
/// index. `None` when the database is closed.
pub(crate) type FetchState = dyn Fn(u64, PathBuf) -> BoxFuture<'static, Option<(u64, IncomingSnapshot)>> + Send + Sync;

/// The SQLite state behind openraft's trait.
#[derive(Clone)]
pub(crate) struct StateMachine {
    writer: Arc<Writer>,
    shared: Arc<Replica>,
    dir: PathBuf,
    applied_at_start: Option<LogId>,
    fetch: Arc<OnceLock<Box<FetchState>>>,
    retry_until: Arc<OnceLock<CancellationToken>>,
    failed: CancellationToken,
}

impl StateMachine {
    /// Opens the state in `dir` and starts its writer thread. Blocks.
    pub fn open(dir: &Path, budgets: Budgets, disk: Arc<DiskHealth>) -> Result<StateMachine, WriterError> {
        let (writer, shared, position) = Writer::start(dir, budgets, disk)?;
        let applied_at_start = position.last_applied;
        Ok(StateMachine {
            writer: Arc::new(writer),
            shared,
            dir: dir.to_owned(),
            applied_at_start,
            fetch: Arc::default(),
            retry_until: Arc::default(),
            failed: CancellationToken::new(),
        })
    }

    /// The data that the writer thread shares.
    pub fn shared(&self) -> &Arc<Replica> {
        &self.shared
    }

    /// The last log id that was applied when the state was opened.
    pub fn applied_at_start(&self) -> Option<LogId> {
        self.applied_at_start
    }

    /// Sets how this member gets the state of another one, if it lacks the file of a restore.
    pub fn fetch_with(&self, fetch: Box<FetchState>) {
        // Set once, when the database is opened.
        drop(self.fetch.set(fetch));
    }

    /// From now on, and until `cancelled` fires, waits out a shortage of disk space or memory instead of failing.
    pub fn retry_until(&self, cancelled: CancellationToken) {
        // Set once, when Raft has started.
        drop(self.retry_until.set(cancelled));
    }

    /// Fires when a step has failed permanently. Nothing is applied afterwards.
    pub fn failed(&self) -> CancellationToken {
        self.failed.clone()
    }

    /// Reports that a step has failed permanently.
    fn fail(&self, error: impl std::error::Error + 'static) -> io::Error {
        self.failed.cancel();
        with_causes(error)
    }

    async fn retry<T, E, F>(&self, mut step: impl FnMut() -> F) -> Result<T, E>
    where
        E: std::error::Error + 'static,
        F: Future<Output = Result<T, E>>,
    {
        match self.retry_until.get() {
            Some(cancelled) => {
                let Replica { shortage, disk, corruption, .. } = &*self.shared;
                Retry { dir: &self.dir, shortage, disk, corruption, cancelled }.run(step).await
            }
            None => step().await,
        }
    }

    /// Syncs the state. Unless a sync itself has failed, errors are waited out, and entries are applied meanwhile.
    async fn sync(&self) -> Result<Position, WriterError> {
        const ACTION: &str = "compact its Raft log";
        loop {
            let (synced, disk) = (self.writer.sync().await, &self.shared.disk);
            let is_transient = synced.as_ref().is_err_and(|error| disk.check().is_ok() && Need::of(error).is_some());
            disk.note(ACTION, &synced);
            let Some(cancelled) = self.retry_until.get().filter(|_| is_transient) else { return synced };
            if cancelled.run_until_cancelled(tokio::time::sleep(SYNC_RETRY_PAUSE)).await.is_none() {
                return synced;
            }
        }
    }

    /// Replaces the state with that of another member, which is at one of these entries or later. Returns the entries
    /// after it.
    async fn replace_state(&self, mut entries: Vec<Entry>) -> Result<Vec<Entry>, WriterError> {
        let least = entries.first().map_or(0, |entry| entry.log_id.index);
        tracing::warn!(least, "this member lacks a restore file; fetching the state from another member");
        let fetch = self.fetch.get().ok_or(WriterError::Ended)?;
        let (index, file) = fetch(least, self.dir.clone()).await.ok_or(WriterError::Ended)?;
        let position = self.retry(|| self.writer.install(file.path().to_owned(), index)).await?;
        // A leader has skipped the restore that its caller waits for. The caller sends it again, and gets the outcome.
        self.shared.waiters.close();
        let applied = position.last_applied.map_or(0, |log_id| log_id.index);
        entries.retain(|entry| entry.log_id.index > applied);
        Ok(entries)
    }

    /// Waits before an inherited entry that this binary cannot apply, until another voter has applied it.
    async fn wait_before(&self, log_id: LogId, cause: String) -> Result<(), WriterError> {
        let Replica { inherited, shortage, .. } = &*self.shared;
        if inherited.is_replacement(log_id) {
            inherited.give_up(log_id.index);
            return Ok(());
        }
        tracing::error!(
            error = cause,
            "this member cannot apply a committed write, and waits until another voter has applied it; start all \
             voters, or install the release that wrote it"
        );
        let cancelled = self.retry_until.get().ok_or(WriterError::Ended)?;
        shortage.send_replace(Some(Shortage::of_release(cause)));
        cancelled.run_until_cancelled(inherited.wait_before(log_id.index)).await.ok_or(WriterError::Ended)?;
        shortage.send_replace(None);
        Ok(())
    }

    /// Adds the later writes that fail too, so that the operator knows the whole loss, and needs only one more start.
    async fn with_later_writes(&self, first: UnrepeatableWrites) -> UnrepeatableWrites {
        tracing::warn!("this binary cannot apply a logged write; checking the rest of the log on a copy");
        let cancelled = self.retry_until.get().cloned().unwrap_or_default();
        match cancelled.run_until_cancelled(find_unrepeatable_writes(&self.shared, &self.dir)).await {
            Some(Ok(Some(all))) => all,
            Some(Err(error)) => {
                tracing::warn!(error = %chain(&*error), "cannot check the rest of the log; later writes may fail too");
                first
            }
            Some(Ok(None)) | None => first,
        }
    }

    /// The writer thread.
    pub fn writer(&self) -> &Arc<Writer> {
        &self.writer
    }

    /// The folder of the state.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Applies committed entries, in as few transactions as possible.
    pub async fn apply_entries(&self, entries: Vec<Entry>) -> io::Result<()> {
        let applied = *self.shared.applied.borrow();
        // The state of another member may already contain them.
        if entries.last().is_some_and(|last| (1..=applied).contains(&last.log_id.index)) {
            return Ok(());
        }
        // Only once Raft runs, because openraft's test suite applies entries with gaps.
        assert!(
            self.retry_until.get().is_none() || are_in_order(applied, &entries),
            "entries are applied in the order of the log"
        );
        let mut entries: Arc<[Entry]> = entries.into();
        loop {
            match self.retry(|| self.writer.apply(Arc::clone(&entries))).await {
                Err(WriterError::LacksFile { rest }) => {
                    entries = self.replace_state(rest).await.map_err(|error| self.fail(error))?.into()
                }
                Err(WriterError::Apply(error @ ApplyError::Waits { log_id, .. })) => {
                    Box::pin(self.wait_before(log_id, error.to_string())).await.map_err(|error| self.fail(error))?;
                }
                Err(WriterError::Apply(ApplyError::Diverged(first))) => {
                    let all = Box::pin(self.with_later_writes(*first)).await;
                    return Err(self.fail(ApplyError::Diverged(Box::new(all))));
                }
                applied => return applied.map_err(|error| self.fail(error)),
            }
        }
    }

    async fn own(&self) -> io::Result<Snapshot> {
        let source = OwnState::new(Arc::clone(&self.shared));
        let meta = || {
            let state = source.clone();
            async { tasks::blocking("snapshot position", move || state.meta()).await.map_err(io::Error::other)? }
        };
        let meta = self.retry(meta).await.map_err(|error| io::Error::other(self.shared.disk.explain(&error)))?;
        Ok(Snapshot { meta, snapshot: SnapshotData::Own(Arc::new(source)) })
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let position = self.writer.position().await.map_err(with_causes)?;
        Ok((position.last_applied, Arc::unwrap_or_clone(position.membership)))
    }

    async fn apply<S>(&mut self, mut committed: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        let (mut entries, mut responders) = (Vec::new(), Vec::new());
        while let Some((entry, responder)) = committed.try_next().await.map_err(|error| self.fail(error))? {
            entries.push(entry);
            responders.extend(responder);
        }
        self.apply_entries(entries).await?;
        responders.into_iter().for_each(|responder| responder.send(Applied));
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: SnapshotData) -> io::Result<()> {
        let incoming = match snapshot {
            SnapshotData::Incoming(incoming) => incoming,
            SnapshotData::Own(own) => {
                let dir = self.dir.clone();
                let copied = tasks::io(move || own.copy_to(&dir, &Meter::default())).await;
                Arc::new(copied.map_err(|error| self.fail(error))?.1)
            }
        };
        let index = meta.last_log_id.map_or(0, |log_id| log_id.index);
        let installed = self.retry(|| self.writer.install(incoming.path().to_owned(), index)).await;
        let installed_at = installed.map_err(|error| self.fail(error))?.last_applied;
        if installed_at != meta.last_log_id {
            let error = format!("the snapshot's file is at the log id {installed_at:?}, not at the announced one");
            return Err(self.fail(io::Error::other(error)));
        }
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let snapshot = self.own().await?;
        // Before the first entry, there is no state to send.
        Ok(snapshot.meta.last_log_id.is_some().then_some(snapshot))
    }
}

impl RaftSnapshotBuilder<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotData;

    /// The state file itself is the snapshot, so it only needs a sync. openraft then purges the log up to the snapshot.
    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let synced = self.sync().await.map_err(with_causes)?;
        // The state may have moved on since the sync, but the log may be purged only up to the synced index.
        let meta =
            SnapshotMeta { last_log_id: synced.last_applied, last_membership: Arc::unwrap_or_clone(synced.membership) };
        Ok(Snapshot { meta, ..self.own().await? })
    }
}

/// openraft shows only the message of an error.
fn with_causes(error: impl std::error::Error + 'static) -> io::Error {
    io::Error::other(chain(&error))
}

/// Whether the entries leave no gap after `applied` or between them, and never go back to an earlier leader.
fn are_in_order(applied: u64, entries: &[Entry]) -> bool {
    let follows = |one: LogId, next: LogId| next.index == one.index + 1 && next.leader_id >= one.leader_id;
    entries.first().is_none_or(|first| first.log_id.index <= applied + 1)
        && entries.windows(2).all(|pair| follows(pair[0].log_id, pair[1].log_id))
}
