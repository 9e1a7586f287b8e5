//! Makes a backup on one member, while the cluster keeps serving.

use std::io::{self, BufWriter, Write};

use bytes::Bytes;
use futures_util::{Stream, stream};
use http::StatusCode;
use microcluster_client::BackupDescription;
use tokio::sync::mpsc;

use super::checksummed_archive::{self, FORMAT};
use super::cluster_identity::ClusterIdentity;
use super::hashing::HashOn;
use crate::db::progress::Step;
use crate::db::{self, AsInternal, CopyError, DatabaseCopy, Duty, Level, Need, SnapshotError, level};
use crate::error::{Chain, Error};
use crate::membership::tables::members::{self, MemberRow};
use crate::node::Node;
use crate::repair::storage_probe::storage_fault;
use crate::state::State;
use crate::tasks::blocking;

/// How many chunks of a backup may wait for their reader, and the approximate size of each.
const CHUNKS_MAX: usize = 4;
const CHUNK_BYTES: usize = 64 << 10;

/// `None` marks the end of a complete backup.
type Chunk = io::Result<Option<Bytes>>;

/// A snapshot of the database with its description.
#[derive(Debug)]
pub(crate) struct CreatedBackup {
    pub description: BackupDescription,
    copy: DatabaseCopy,
    step: Step,
}

/// Why a backup failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CreateError {
    #[error("{0}; without a quorum, this member may lack the newest writes: `--local` backs up its own replica")]
    NoQuorum(#[source] db::Error),
    #[error("cannot copy the database: {cause}")]
    Copy { cause: String, is_disk_full: bool },
    #[error("cannot back up this member's database: {0}; run `microctl status` for advice")]
    Unsound(String),
}

/// Checks the whole database before a scheduled backup, for which retention deletes an older one.
pub(super) async fn check_source(node: &Node) -> Result<(), CreateError> {
    node.source_check.run().await.map_err(|error| CreateError::Unsound(error.to_string()))
}

/// Pins the database with all writes that the cluster has acknowledged, or this member's replica if `is_local`.
pub(crate) async fn take(state: &State, node: &Node, is_local: bool) -> Result<CreatedBackup, CreateError> {
    if !is_local {
        // `--local` may rescue a last copy whose indexes are corrupt. Checksums are verified in either case.
        let check = || node.replica_condition().check(Duty::SupplyCopy).map_err(|it| CreateError::Unsound(it.detail));
        check()?;
        node.system_db.linearize().await.map_err(CreateError::NoQuorum)?;
        // One of the writes that it has just applied may have failed.
        check()?;
    }
    // A cluster that cannot write, for example with a full disk, still needs its backup.
    let identity = match ClusterIdentity::local(node).await {
        None if !is_local => ClusterIdentity::establish(node).await.ok(),
        identity => identity,
    };
    let (copy, (rows, level)) = match node.system_db.internal().copy(|db| Ok((members::all(db)?, level(db)?))).await {
        Ok(copied) => copied,
        Err(error) => {
            let is_disk_full = Need::of(&error) == Some(Need::DiskSpace)
                || matches!(error, CopyError::Snapshot(SnapshotError::DiskFull { .. }));
            let corruption = node.system_db.internal().corruption().of_state().filter(|_| !is_disk_full);
            let cause = corruption.unwrap_or_else(|| node.system_db.internal().disk().explain(&error));
            let cause = match storage_fault(node).await {
                Some(fault) if !cause.contains(&fault.to_string()) => format!("{cause}: {fault}"),
                _ => cause,
            };
            return Err(CreateError::Copy { cause, is_disk_full });
        }
    };
    let cluster = node.cluster_certificate.current().fingerprint();
    let mut description = BackupDescription::new(FORMAT, node.now(), node.name.clone(), cluster);
    description.version = state.version().to_owned();
    description.sdk_version = Some(env!("CARGO_PKG_VERSION").to_owned());
    description.owner = identity.map(|identity| identity.to_string());
    (description.log_term, description.log_index) = copy.log;
    describe_state(&mut description, rows, &level, copy.bytes);
    let step = node.system_db.internal().steps().start("writing a backup", 0);
    Ok(CreatedBackup { description, copy, step })
}

/// Puts the members, the level and the size of a database into the description of its backup.
pub(super) fn describe_state(description: &mut BackupDescription, members: Vec<MemberRow>, level: &Level, bytes: u64) {
    let joined = members.into_iter().filter(|row| !row.role.is_joining());
    description.members = joined.map(|row| (row.identity.name, row.identity.address)).collect();
    description.schema = level.all_kinds().collect();
    description.database_bytes = bytes;
}

impl CreatedBackup {
    /// Writes the backup. Blocks.
    pub fn write<W: Write>(self, to: W, hash_on: HashOn) -> io::Result<W> {
        Ok(checksummed_archive::write(Counted(to, &self.step), &self.description, self.copy, hash_on)?.0)
    }

    /// Returns the backup as a stream, and the task that feeds it. An incomplete stream ends with an error.
    pub fn chunks(
        self,
        hash_on: HashOn,
    ) -> (impl Stream<Item = io::Result<Bytes>>, impl Future<Output = io::Result<()>>) {
        let (sender, chunks) = mpsc::channel(CHUNKS_MAX);
        let pipe = BufWriter::with_capacity(CHUNK_BYTES, Pipe(sender.clone()));
        let write = async move {
            let written = blocking("backup", move || self.write(pipe, hash_on).and_then(|mut pipe| pipe.flush())).await;
            let written = written.map_err(io::Error::other).and_then(|written| written);
            let end = written.as_ref().map(|()| None).map_err(|error| io::Error::other(Chain(error).to_string()));
            // The reader may be gone.
            drop(sender.send(end).await);
            written
        };
        // A channel that closes without the end marker has lost its writer.
        let next = |chunks: Option<mpsc::Receiver<Chunk>>| async {
            let mut chunks = chunks?;
            match chunks.recv().await {
                Some(Ok(chunk)) => Some((Ok(chunk?), Some(chunks))),
                Some(Err(error)) => Some((Err(error), None)),
                None => Some((Err(io::Error::other("the backup was cancelled")), None)),
            }
        };
        (stream::unfold(Some(chunks), next), write)
    }
}

/// Counts the written bytes as progress.
struct Counted<'a, W>(W, &'a Step);

impl<W: Write> Write for Counted<'_, W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes).inspect(|written| self.1.advance(*written as u64))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// Sends each write as a chunk. Blocks while the reader is slower.
struct Pipe(mpsc::Sender<Chunk>);

impl Write for Pipe {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let sent = self.0.blocking_send(Ok(Some(Bytes::copy_from_slice(bytes))));
        sent.map_err(|_| io::Error::new(io::ErrorKind::BrokenPipe, "the reader of the backup has disconnected"))?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl From<CreateError> for Error {
    fn from(error: CreateError) -> Error {
        let message = Chain(&error).to_string();
        match &error {
            CreateError::NoQuorum(_) => Error::unavailable(error.to_string()).retry_after(1),
            CreateError::Copy { is_disk_full: true, .. } => Error::new(StatusCode::INSUFFICIENT_STORAGE, message),
            CreateError::Copy { .. } | CreateError::Unsound(_) => Error::internal(message),
        }
    }
}
