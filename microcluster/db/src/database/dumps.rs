//! SQL dumps. They are listed as reads, so that operators and the limit of the write-ahead log can stop them.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::Database;
use crate::entry::Error;
use crate::state::activity::ActivityKind;
use crate::state::work_unit::WorkUnit;
use crate::state::{Contents, Holder, dump};
use crate::support::errors::chain;
use crate::support::internal_handle::Internal;
use crate::write::client;

/// How many chunks of a dump may wait for its reader.
const CHUNKS_MAX: usize = 1;
/// What the list of running statements shows.
const STATEMENT: &str = ".dump";
/// How long a chunk may wait.
const CHUNK_LIMIT: Duration = Duration::from_secs(60);
/// How often a dump that waits for its reader checks whether it was stopped.
const STOP_INTERVAL: Duration = Duration::from_millis(20);
/// How long a whole dump may take.
const DUMP_LIMIT: Duration = Duration::from_secs(24 * 3600);
/// The time between the comment with an error and the error itself, which discards what has not been sent.
const ERROR_DELAY: Duration = Duration::from_millis(500);

type Chunk = Result<Bytes, Error>;

impl Database {
    /// Dumps the application's tables as an SQL script that recreates them, or with `schema_only` the schema of all
    /// tables. The read is linearizable. A dump has no secrets of the cluster, no feeds, and no rows of credential
    /// tables.
    ///
    /// # Errors
    /// [`Error::TooLarge`] if the dump exceeds 256 MiB; otherwise the same as [`Database::read`].
    pub async fn dump(&self, schema_only: bool) -> Result<String, Error> {
        self.dump_contents(self.without_secrets(Contents { schema_only, ..Contents::default() })).await
    }

    fn without_secrets(&self, contents: Contents) -> Contents {
        let without_rows = self.inner.credential_tables.get().cloned().unwrap_or_default();
        Contents { application_only: contents.application_only || !contents.schema_only, without_rows, ..contents }
    }

    pub(crate) async fn dump_contents(&self, contents: Contents) -> Result<String, Error> {
        self.linearize().await?;
        let permissions = self.caller.permissions.clone();
        let shared = Arc::clone(&self.inner.shared);
        self.read_sql_blocking(STATEMENT, move |readers, work_unit| {
            let _hold = shared.wal.hold(Holder::Dump);
            readers.with_work_unit(work_unit, |reader| {
                reader.in_transaction(|connection| {
                    dump::dump(connection, contents.permitted(connection, permissions.as_deref())?)
                })
            })
        })
        .await
    }
}

/// Writes the database as SQL.
impl Internal<Database> {
    /// Sets the tables whose rows no dump has. Only the first call has an effect.
    pub fn set_credential_tables(&self, tables: Vec<String>) {
        self.inner.credential_tables.get_or_init(|| tables);
    }

    /// [`Database::dump`] in chunks, for databases of any size. All chunks show the same state. An error is the last
    /// item, and follows an SQL comment with its message, because an HTTP response has no other place for it.
    ///
    /// # Errors
    /// As [`Database::linearize`].
    pub async fn dump_stream(&self, contents: Contents) -> Result<mpsc::Receiver<Chunk>, Error> {
        let contents = self.without_secrets(contents);
        self.inner.shared.wal.admit_slow_read().await;
        self.linearize().await?;
        let (sender, receiver) = mpsc::channel(CHUNKS_MAX + 1);
        let last = sender.clone().reserve_owned().await.map_err(|_| Error::ShuttingDown)?;
        let (shared, permissions, client) = (Arc::clone(&self.inner.shared), self.caller.permissions.clone(), client());
        // The timeouts must also work while the caller's runtime is blocked.
        let runtime = self.inner.own_tasks.runtime().clone();
        let sink = Sink { sender, last, cancelled: self.inner.cancelled.clone(), runtime };
        let work_unit = WorkUnit::new(DUMP_LIMIT).charged_to(&shared.quotas, self.caller.account());
        work_unit.note_statement(STATEMENT);
        let (hold, listing) =
            (shared.wal.hold(Holder::Dump), shared.activity.start(ActivityKind::Read, client, work_unit));
        self.inner.tasks.spawn_blocking(move || {
            let dumped = shared.readers.with_new(&listing.work_unit, |reader| {
                reader.in_transaction(|connection| {
                    let contents = contents.permitted(connection, permissions.as_deref())?;
                    let mut send = |text: &mut String| sink.send(std::mem::take(text), &listing.work_unit);
                    dump::write_dump(connection, contents, &mut send)
                })
            });
            drop((hold, listing));
            if let Err(error) = dumped {
                sink.fail(error);
            }
        });
        Ok(receiver)
    }
}

/// Passes chunks to the reader of a dump.
struct Sink {
    sender: mpsc::Sender<Chunk>,
    /// The place of an error. Without it, the channel of a slow reader would close like that of a complete dump.
    last: mpsc::OwnedPermit<Chunk>,
    cancelled: CancellationToken,
    runtime: Handle,
}

impl Sink {
    fn send(&self, text: String, work_unit: &WorkUnit) -> Result<(), Error> {
        let started = Instant::now();
        loop {
            if let Some(reason) = work_unit.stopped() {
                return Err(work_unit.failure(reason).into());
            }
            if self.cancelled.is_cancelled() {
                return Err(Error::ShuttingDown);
            }
            match self.runtime.block_on(async { tokio::time::timeout(STOP_INTERVAL, self.sender.reserve()).await }) {
                Ok(Ok(place)) => {
                    place.send(Ok(text.into()));
                    return Ok(());
                }
                Ok(Err(_)) => return Err(Error::Cancelled { reason: "its reader has disconnected".to_owned() }),
                Err(_) if started.elapsed() < CHUNK_LIMIT => {}
                Err(_) => return Err(Error::TooLong { what: "the reader of a dump", limit: CHUNK_LIMIT }),
            }
        }
    }

    fn fail(self, error: Error) {
        tracing::debug!(error = chain(&error), "a dump was aborted");
        let comment = format!("\n-- The dump is incomplete: {}\n", error.to_string().replace(['\n', '\r'], " "));
        // A reader that has timed out is not waited for again.
        if !matches!(error, Error::TooLong { .. }) && self.send(comment, &WorkUnit::unlimited()).is_ok() {
            std::thread::sleep(ERROR_DELAY);
        }
        self.last.send(Err(error));
    }
}
