//! Reads that run at their client's pace: dumps, and results of any size.
//!
//! Such a read has a thread and a connection of its own, and passes its output on in chunks. It is listed as a read, so
//! that operators and the limit of the write-ahead log can stop it.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use super::Database;
use crate::entry::Error;
use crate::state::activity::ActivityKind;
use crate::state::work_unit::{CancelOnDrop, WorkUnit};
use crate::state::{Holder, Reader};
use crate::support::errors::chain;

/// How long a whole stream may take.
pub(super) const STREAM_LIMIT: Duration = Duration::from_hours(24);
/// How many chunks may wait for the client.
const CHUNKS_MAX: usize = 1;
/// How long a chunk may wait.
const CHUNK_LIMIT: Duration = Duration::from_mins(1);
/// How often a read that waits for its client checks whether it was stopped.
const STOP_INTERVAL: Duration = Duration::from_millis(20);
/// The time between the text of an error and the error itself, which discards what has not been sent.
const ERROR_DELAY: Duration = Duration::from_millis(500);

/// The output of a running read. All chunks show the same state. Dropping it cancels the read.
pub struct Chunks {
    /// Comes before the chunks of `receiver`.
    first: Option<Bytes>,
    receiver: mpsc::Receiver<Bytes>,
    /// `None` once it was returned.
    outcome: Option<oneshot::Receiver<Result<(), Error>>>,
    _cancel: CancelOnDrop,
}

/// Passes chunks to the client.
pub(super) struct Sink {
    sender: mpsc::Sender<Bytes>,
    work_unit: Arc<WorkUnit>,
    cancelled: CancellationToken,
    runtime: Handle,
}

impl Database {
    /// Starts `read`, which is listed as `statement`. It may take `timeout` for each chunk.
    pub(super) fn start_stream(
        &self,
        statement: &str,
        timeout: Duration,
        read: impl FnOnce(&Reader, &Sink) -> Result<(), Error> + Send + 'static,
    ) -> Chunks {
        let shared = Arc::clone(&self.inner.shared);
        let work_unit = WorkUnit::new(timeout).charged_to(&shared.quotas, self.caller.account());
        work_unit.note_statement(statement);
        let hold = shared.wal.hold(Holder::Stream);
        let listing = shared.activity.start(ActivityKind::Read, self.caller.client(), work_unit);
        let ((sender, receiver), (report, outcome)) = (mpsc::channel(CHUNKS_MAX), oneshot::channel());
        let chunks =
            Chunks { first: None, receiver, outcome: Some(outcome), _cancel: CancelOnDrop::new(&listing.work_unit) };
        let sink = Sink {
            sender,
            work_unit: Arc::clone(&listing.work_unit),
            cancelled: self.inner.cancelled.clone(),
            // The timeouts must also work while the caller's runtime is blocked.
            runtime: self.inner.own_tasks.runtime().clone(),
        };
        self.inner.tasks.spawn_blocking(move || {
            let outcome = shared.readers.with_new(&listing.work_unit, |reader| read(reader, &sink));
            drop((hold, listing, sink));
            // The client may have left.
            drop(report.send(outcome));
        });
        chunks
    }
}

impl Chunks {
    /// Returns the next chunk, or `None` after the last. An error is the last item.
    pub async fn recv(&mut self) -> Option<Result<Bytes, Error>> {
        if let Some(chunk) = self.first.take() {
            return Some(Ok(chunk));
        }
        if let Some(chunk) = self.receiver.recv().await {
            return Some(Ok(chunk));
        }
        let outcome = self.outcome.as_mut()?.await;
        self.outcome = None;
        outcome.unwrap_or_else(|_| Err(Error::Fatal("a streamed read has panicked".to_owned()))).err().map(Err)
    }

    /// Puts `bytes` before the remaining output.
    pub fn prepend(&mut self, bytes: Bytes) {
        self.first = Some(match self.first.take() {
            Some(first) => [bytes, first].concat().into(),
            None => bytes,
        });
    }

    /// The chunks as the body of an HTTP response, which has no place for an error after its head. So the body gets
    /// the text that `describe` returns for the error, and then fails, which the client sees as an incomplete response.
    pub fn into_body(self, describe: fn(Error) -> Vec<u8>) -> impl Stream<Item = io::Result<Bytes>> + Send + 'static {
        let chunks = stream::unfold(self, |mut chunks| async { chunks.recv().await.map(|chunk| (chunk, chunks)) });
        chunks.flat_map(move |chunk| match chunk {
            Ok(bytes) => stream::iter([Ok(bytes)]).left_stream(),
            Err(error) => {
                tracing::debug!(error = chain(&error), "a streamed read was aborted");
                let failure = async {
                    tokio::time::sleep(ERROR_DELAY).await;
                    Err(io::Error::other("the read was aborted"))
                };
                stream::iter([Ok(Bytes::from(describe(error)))]).chain(stream::once(failure)).right_stream()
            }
        })
    }
}

impl Sink {
    /// Waits until the client has room for `chunk`. The read then has its full timeout for the next one.
    pub fn send(&self, chunk: impl Into<Bytes>) -> Result<(), Error> {
        let (work_unit, started) = (&self.work_unit, Instant::now());
        loop {
            if let Some(reason) = work_unit.stopped() {
                return Err(work_unit.failure(reason).into());
            }
            if self.cancelled.is_cancelled() {
                return Err(Error::ShuttingDown);
            }
            if work_unit.elapsed() > STREAM_LIMIT {
                return Err(Error::TooLong { what: "the stream", limit: STREAM_LIMIT });
            }
            match self.runtime.block_on(async { tokio::time::timeout(STOP_INTERVAL, self.sender.reserve()).await }) {
                Ok(Ok(place)) => {
                    place.send(chunk.into());
                    work_unit.renew();
                    return Ok(());
                }
                Ok(Err(_)) => return Err(Error::Cancelled { reason: "its client has disconnected".to_owned() }),
                Err(_) if started.elapsed() < CHUNK_LIMIT => {}
                Err(_) => return Err(Error::TooLong { what: "the wait for the client to read", limit: CHUNK_LIMIT }),
            }
        }
    }
}
