//! The log writer thread. It batches all pending changes into one write and one fsync (group commit).

use std::io;
use std::sync::Arc;
use std::time::Duration;

use microcluster_client::Backoff;
use openraft::storage::IOFlushed;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tracing::error;

use super::LogOptions;
use super::error::LogError;
use super::format::{GroupEncoder, Mark, Record};
use super::index::Discontinuity;
use super::startup_scan::{FIRST, Tail, remove_segments, segment_name};
use super::state::SharedLog;
use crate::entry::{Entry, TypeConfig};
use crate::support::disk_health::{WRITE_LOG, is_full, is_transient};
use crate::support::pace::Pace;
use crate::support::worker::{Serve, Worker, wait_for_other_threads};

/// How many changes may wait for the writer thread.
pub(super) const QUEUE_MAX: usize = 256;

/// The writer thread writes a group once it has this many bytes. A large entry may exceed the limit.
const GROUP_BYTES_MAX: usize = 4 << 20;

/// Between the attempts of a read or a write.
pub(super) const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(2), Duration::from_millis(200));

/// A request to the writer thread.
pub(super) enum WriterRequest {
    /// Makes the change with this ticket durable, and then responds.
    Change(Change, u64, Done),
    /// Checks the disk without a write.
    Probe,
    /// Ends the thread after all earlier requests.
    Close,
}

/// A change of the log.
pub(super) enum Change {
    Append(Vec<Entry>),
    /// A vote, a truncation or a purge.
    Mark(Mark),
}

/// The receiver of the result of a change.
pub(super) enum Done {
    /// openraft's callback.
    Flushed(IOFlushed<TypeConfig>),
    /// A method of [`LogStore`](super::LogStore).
    Reply(oneshot::Sender<Result<(), LogError>>),
}

impl Done {
    fn send(self, result: Result<(), LogError>) {
        match self {
            Self::Flushed(callback) => callback.io_completed(result.map_err(io::Error::from)),
            // The receiver is gone if the caller was cancelled. The change stays.
            Self::Reply(sender) => drop(sender.send(result)),
        }
    }
}

/// The handle of the writer thread. Dropping it joins the thread, so the sender of the queue must be dropped first.
pub(super) struct WriterThread(Worker, Arc<SharedLog>);

impl WriterThread {
    /// Waits until the thread has ended.
    pub(super) fn join(&mut self) {
        self.0.join();
    }
}

impl Drop for WriterThread {
    fn drop(&mut self) {
        self.1.closing.cancel();
        self.join();
    }
}

/// Starts the writer thread at the end of the log.
pub(super) fn spawn(
    shared: Arc<SharedLog>,
    options: LogOptions,
    tail: Option<Tail>,
    last_group: u64,
    obsolete: Vec<u64>,
) -> io::Result<(mpsc::Sender<WriterRequest>, WriterThread)> {
    let (sender, receiver) = mpsc::channel(QUEUE_MAX);
    let writer = Writer {
        shared: Arc::clone(&shared),
        options,
        tail,
        last_group,
        obsolete,
        group: GroupEncoder::default(),
        open: None,
        records: Vec::new(),
        waiting: Vec::new(),
        ticket: 0,
        stopped: None,
    };
    Ok((sender, WriterThread(Worker::spawn(writer, receiver)?, shared)))
}

struct Writer {
    shared: Arc<SharedLog>,
    options: LogOptions,
    /// The end of the newest segment; `None` for an empty log.
    tail: Option<Tail>,
    /// The number of the last group written.
    last_group: u64,
    /// The segments to remove.
    obsolete: Vec<u64>,
    /// The group being built, if `open`.
    group: GroupEncoder,
    /// The place of the group that is being built; `None` if there is no such group.
    open: Option<GroupPosition>,
    /// The records of the group, for the index.
    records: Vec<Record>,
    /// The callers that wait for the group.
    waiting: Vec<Done>,
    /// The ticket of the last change in the group.
    ticket: u64,
    /// Why the thread rejects all changes after a failed write. [`LogInMemory`](super::state::LogInMemory) has the same
    /// reason, but a caller that queues a change often holds its lock.
    stopped: Option<Arc<str>>,
}

/// The place of a group.
#[derive(Clone, Copy)]
enum GroupPosition {
    /// After the last group.
    Tail,
    /// At the start of a new segment.
    NewSegment,
}

impl Serve for Writer {
    type Job = WriterRequest;
    const NAME: &'static str = "raft-log";

    fn pace(&self) -> Arc<Pace> {
        Arc::clone(&self.shared.pace)
    }

    fn serve(
        mut self: Box<Self>,
        first: WriterRequest,
        waiting: &mut mpsc::Receiver<WriterRequest>,
    ) -> Option<Box<Self>> {
        for request in std::iter::once(first).chain(std::iter::from_fn(|| waiting.try_recv().ok())).take(QUEUE_MAX) {
            match request {
                WriterRequest::Change(change, ticket, done) => self.change(change, ticket, done),
                WriterRequest::Probe => self.probe(),
                WriterRequest::Close => {
                    self.flush();
                    return None;
                }
            }
        }
        self.flush();
        Some(self)
    }

    fn reject(request: WriterRequest) {
        if let WriterRequest::Change(_, _, done) = request {
            done.send(Err(LogError::Closed));
        }
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.shared.lock().end();
        self.shared.flushed.notify_waiters();
    }
}

impl Writer {
    /// Adds a change to the group. `done` gets the result once the group is written.
    fn change(&mut self, change: Change, ticket: u64, done: Done) {
        if let Err(error) = self.check() {
            return done.send(Err(error));
        }
        match change {
            Change::Append(entries) => {
                for entry in &entries {
                    self.open_group();
                    let position = self.group.entry(entry);
                    self.records.push(Record::Entry(entry.log_id, position));
                    self.close_large_group();
                }
            }
            Change::Mark(mark) => {
                self.open_group();
                self.group.mark(&mark);
                self.records.push(Record::Mark(mark));
            }
        }
        assert!(ticket > self.ticket, "changes reach the disk in the order of their tickets");
        self.ticket = ticket;
        self.waiting.push(done);
        self.close_large_group();
    }

    /// Syncs the newest segment, which has no unsynced data. So the device gets a flush, and no bytes.
    fn probe(&self) {
        let (Some(tail), Ok(())) = (&self.tail, self.check()) else { return };
        let (storage, disk) = (self.shared.storage(), &self.shared.disk);
        // First, because a sync may fail on a read-only file system, and that would be final.
        if storage.is_read_only() {
            return disk.note_failure(WRITE_LOG, &io::Error::from_raw_os_error(libc::EROFS));
        }
        disk.note_success(WRITE_LOG);
        let begun = Instant::now();
        match tail.file.sync().map_err(LogError::io("sync", storage.path(&segment_name(tail.segment)))) {
            Ok(()) => self.shared.sync_times.observe(begun.elapsed().as_secs_f64()),
            Err(error) => disk.stop(error.with_causes()),
        }
    }

    fn open_group(&mut self) {
        if self.open.is_some() {
            return;
        }
        debug_assert!(self.records.is_empty(), "a group starts without records");
        match &self.tail {
            Some(tail) if tail.position < self.options.segment_bytes => {
                self.group.start(tail.segment, tail.position);
                self.open = Some(GroupPosition::Tail);
            }
            full => {
                let summary = *self.shared.lock().index().summary();
                self.group.start(full.as_ref().map_or(FIRST, |tail| tail.segment + 1), 0);
                self.group.mark(&Mark::Begin(summary));
                self.open = Some(GroupPosition::NewSegment);
            }
        }
    }

    fn close_large_group(&mut self) {
        if self.open.is_some() && self.group.len() >= GROUP_BYTES_MAX {
            self.flush();
        }
    }

    /// Writes the group and responds to the callers that wait for it.
    fn flush(&mut self) {
        let result = match self.open.take() {
            Some(place) => self.write(place).and_then(|()| self.publish(place)),
            // There is no group if the change had no entries, or if its last entries filled a large group.
            None => self.shared.lock().mark_durable(self.ticket).map(|()| Vec::new()),
        };
        self.records.clear();
        let result = result.map_err(|error| self.stop(&error));
        self.shared.flushed.notify_waiters();
        for done in self.waiting.drain(..) {
            done.send(match &result {
                Ok(_) => Ok(()),
                Err(reason) => Err(LogError::Stopped(Arc::clone(reason))),
            });
        }
        // After the responses, so that no caller waits for the removal.
        let Ok(obsolete) = result else { return };
        self.obsolete.extend(obsolete);
        if !self.obsolete.is_empty() {
            let removed = remove_segments(self.shared.storage(), &mut self.obsolete);
            self.shared.disk.note("shorten its Raft log", &removed);
        }
    }

    /// One write, one sync.
    fn write(&mut self, place: GroupPosition) -> Result<(), LogError> {
        // After a failed write or sync, the content of the file is unknown, so no group may follow.
        self.check()?;
        let storage = self.shared.storage();
        let mut tail = match (place, self.tail.take()) {
            (GroupPosition::Tail, Some(tail)) => tail,
            (_, tail) => {
                let segment = tail.map_or(FIRST, |tail| tail.segment + 1);
                let name = segment_name(segment);
                let file = repeat(&self.shared, || storage.create(&name));
                let file = file.map_err(LogError::io("create", storage.path(&name)))?;
                Tail { segment, file, last_write: 0, position: 0, allocated: 0 }
            }
        };
        let segment = tail.segment;
        let io = |action| move |error| LogError::io(action, storage.path(&segment_name(segment)))(error);
        let bytes = self.group.finish(self.last_group + 1);
        let end = tail.position + bytes.len() as u64;
        if end > tail.allocated {
            // See `LogOptions::allocate_bytes`.
            tail.allocated = end.next_multiple_of(self.options.allocate_bytes.max(1));
            bytes.resize((tail.allocated - tail.position) as usize, 0);
        }
        repeat(&self.shared, || tail.file.write_at(bytes, tail.position)).map_err(io("write"))?;
        let begun = Instant::now();
        let stop = |error: &LogError| self.shared.disk.stop(error.with_causes());
        tail.file.sync().map_err(io("sync")).inspect_err(stop)?;
        self.shared.sync_times.observe(begun.elapsed().as_secs_f64());
        if matches!(place, GroupPosition::NewSegment) {
            storage.sync_dir().map_err(io("sync the directory of")).inspect_err(stop)?;
        }
        // A sync of the state may have failed meanwhile.
        self.check()?;
        debug_assert!(end <= tail.allocated, "a group lies in the allocated part of its segment");
        tail.position = end;
        self.last_group += 1;
        self.tail = Some(tail);
        Ok(())
    }

    /// Adds the written group to the index. Returns the segments that are now obsolete.
    fn publish(&mut self, place: GroupPosition) -> Result<Vec<u64>, LogError> {
        let mut state = self.shared.lock();
        if let Some(tail) = &self.tail {
            if matches!(place, GroupPosition::NewSegment) {
                state.index_mut().add_segment(tail.segment, Arc::clone(&tail.file));
            }
            if let Some(newest) = state.index_mut().newest_mut() {
                newest.bytes = tail.position;
            }
        }
        debug_assert!(self.tail.is_some() && self.open.is_none(), "only a written group enters the index");
        // Cannot happen, because `LogInMemory::append` checks the order of entries.
        let gap = |gap: Discontinuity| LogError::NotConsecutive { expected: gap.expected, found: gap.found };
        state.flushed(&self.records).map_err(gap)?;
        state.mark_durable(self.ticket)?;
        Ok(state.index_mut().take_removable())
    }

    /// Fails after a failed write, and after any failed sync of this member.
    fn check(&self) -> Result<(), LogError> {
        let reason = self.stopped.clone().or_else(|| self.shared.disk.failed_sync().map(Arc::from));
        reason.map_or(Ok(()), |reason| Err(LogError::Stopped(reason)))
    }

    /// From now on, rejects all changes.
    fn stop(&mut self, error: &LogError) -> Arc<str> {
        if let Some(reason) = &self.stopped {
            return Arc::clone(reason);
        }
        let reason: Arc<str> = Arc::from(error.with_causes());
        error!(error = %reason, "the Raft log is no longer writable");
        self.shared.lock().stop(Arc::clone(&reason));
        self.stopped = Some(Arc::clone(&reason));
        reason
    }
}

/// Repeats `write` after a transient error. A transaction of the state machine may have filled the disk for a moment.
fn repeat<T>(shared: &SharedLog, write: impl Fn() -> io::Result<T>) -> io::Result<T> {
    let (mut backoff, mut has_waited) = (RETRY_BACKOFF, false);
    loop {
        match write() {
            Err(error) if is_transient(&error) && !shared.closing.is_cancelled() => {
                has_waited = true;
                shared.disk.note_failure(WRITE_LOG, &error);
                if is_full(&error) {
                    shared.needs_space.notify_one();
                }
                wait_for_other_threads(backoff.next_delay());
            }
            written => {
                if has_waited && written.is_ok() {
                    shared.disk.note_success(WRITE_LOG);
                }
                return written;
            }
        }
    }
}
