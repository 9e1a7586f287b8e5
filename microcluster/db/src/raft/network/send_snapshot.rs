//! Sends a snapshot to a lagging follower, in chunks and with a checksum. The transfer uses its own connection, so that
//! it does not delay heartbeats.

use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde::Serialize;
use tokio::io::{AsyncWriteExt, WriteHalf};
use tokio::time::Instant;

use super::PeerStream;
use super::client::Peers;
use super::connection::{Frames, next_frame};
use super::message::{self, Reply, SnapshotStart, kind};
use crate::entry::{IncomingSnapshot, NodeId, Snapshot, SnapshotData, SnapshotMeta, Vote};
use crate::support::tasks;

pub(crate) const CHUNK_BYTES: usize = 256 << 10;
/// How long a member that has got a snapshot may take to fetch the entries after it.
const CATCH_UP: Duration = Duration::from_secs(30);
/// How long the receiver may take for one chunk.
pub(crate) const CHUNK_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the receiver may take to install the snapshot.
const INSTALL_TIMEOUT: Duration = Duration::from_secs(120);

/// Counts the snapshots on their way. The log is not shortened meanwhile, nor for a while afterwards, because the
/// receiver needs the entries after the snapshot.
#[derive(Clone, Default)]
pub(crate) struct SnapshotTransfers(Arc<Mutex<(usize, Option<Instant>)>>);

/// A snapshot on its way.
pub(crate) struct SnapshotTransfer(SnapshotTransfers);

/// Why a member did not install a snapshot.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SendError {
    #[error("{0}")]
    Unreachable(io::Error),
    #[error("the transfer failed: {0}")]
    Broken(io::Error),
    #[error("the member rejected it: {0}")]
    Rejected(String),
}

impl SnapshotTransfers {
    /// Counts a snapshot until the guard is dropped.
    pub fn begin(&self) -> SnapshotTransfer {
        self.0.lock().0 += 1;
        SnapshotTransfer(self.clone())
    }

    /// Whether the log should not be shortened.
    pub fn is_recent(&self) -> bool {
        let (count, ended) = *self.0.lock();
        count > 0 || ended.is_some_and(|ended| ended.elapsed() < CATCH_UP)
    }
}

impl SnapshotTransfer {
    /// The receiver has installed the snapshot, and will fetch the entries after it.
    pub fn arrived(self) {
        self.0.0.lock().1 = Some(Instant::now());
    }
}

impl Drop for SnapshotTransfer {
    fn drop(&mut self) {
        let mut state = self.0.0.lock();
        state.0 = state.0.saturating_sub(1);
    }
}

/// Sends a snapshot, and returns the vote of the member that has installed it.
pub(crate) async fn send(
    peers: &Peers,
    transfers: &SnapshotTransfers,
    target: NodeId,
    address: &str,
    dir: &Path,
    vote: Vote,
    snapshot: Snapshot,
) -> Result<Vote, SendError> {
    // Connects before it copies the state, because a member that is down causes many retries.
    let (mut frames, mut writer) = peers.dedicated(target, address).await.map_err(SendError::Unreachable)?;
    let transfer = transfers.begin();
    let (meta, file) = copy(snapshot, dir.to_owned()).await.map_err(SendError::Broken)?;
    let (size, checksum) = {
        let path = file.path().to_owned();
        tasks::io(move || measure(&path)).await.map_err(SendError::Broken)?
    };
    tracing::info!(peer = target, %address, size, snapshot = %meta.snapshot_id, "sending a snapshot");
    let start = SnapshotStart { vote, meta, size, checksum };
    let sent = transmit(kind::SNAPSHOT, &start, file.path(), &mut frames, &mut writer).await;
    if let Some(copy) = Arc::into_inner(file) {
        // Dropping the copy removes the rest of it, and so does the next start.
        let _ = tasks::io(move || copy.remove())
            .await
            .inspect_err(|error| tracing::debug!(%error, "cannot delete the snapshot copy incrementally"));
    }
    match sent.map_err(SendError::Broken)? {
        Reply::Snapshot(vote) => {
            transfer.arrived();
            Ok(vote)
        }
        reply => Err(SendError::unexpected(reply)),
    }
}

impl SendError {
    pub(super) fn unexpected(reply: Reply) -> SendError {
        match reply {
            Reply::Failed(reason) => SendError::Rejected(reason),
            reply => SendError::Broken(io::Error::other(format!("unexpected reply: {reply:?}"))),
        }
    }
}

/// Sends a frame of this kind and a file behind it, and returns the reply.
pub(super) async fn transmit(
    kind: u8,
    start: &impl Serialize,
    file: &Path,
    frames: &mut Frames,
    writer: &mut WriteHalf<PeerStream>,
) -> io::Result<Reply> {
    let mut buffer = Vec::with_capacity(CHUNK_BYTES + 64);
    message::put_frame(&mut buffer, kind, 1, start).map_err(io::Error::other)?;
    writer.write_all(&buffer).await?;
    let path = file.to_owned();
    let source = Arc::new(tasks::io(move || std::fs::File::open(path)).await?);
    loop {
        let (source, mut chunk) = (Arc::clone(&source), Vec::with_capacity(CHUNK_BYTES));
        let read = move || (&*source).take(CHUNK_BYTES as u64).read_to_end(&mut chunk).map(|_| chunk);
        let chunk = tasks::io(read).await?;
        if chunk.is_empty() {
            break;
        }
        buffer.clear();
        message::put_raw_frame(&mut buffer, kind::CHUNK, 1, &chunk);
        tokio::select! {
            biased;
            // The receiver needs no more chunks.
            reply = next_frame(frames) => return reply?.decode().map_err(io::Error::other),
            written = bounded(CHUNK_TIMEOUT, writer.write_all(&buffer)) => written?,
        }
    }
    writer.flush().await?;
    bounded(INSTALL_TIMEOUT, next_frame(frames)).await?.decode().map_err(io::Error::other)
}

/// The copy may be newer than the snapshot that openraft knows. Then openraft sends some entries that the member has.
async fn copy(snapshot: Snapshot, dir: PathBuf) -> io::Result<(SnapshotMeta, Arc<IncomingSnapshot>)> {
    match *snapshot.snapshot {
        SnapshotData::Incoming(file) => Ok((snapshot.meta, file)),
        SnapshotData::Own(own) => {
            let (meta, file) = tasks::io(move || own.copy_to(&dir)).await?;
            Ok((meta, Arc::new(file)))
        }
    }
}

pub(crate) fn measure(path: &Path) -> io::Result<(u64, u32)> {
    let mut file = std::fs::File::open(path)?;
    let mut chunk = vec![0; CHUNK_BYTES];
    let (mut size, mut checksum) = (0, 0);
    loop {
        let length = file.read(&mut chunk)?;
        if length == 0 {
            return Ok((size, checksum));
        }
        size += length as u64;
        checksum = crc32c::crc32c_append(checksum, &chunk[..length]);
    }
}

/// Does `work` within `limit`.
pub(crate) async fn bounded<T>(limit: Duration, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    tokio::time::timeout(limit, work)
        .await
        .unwrap_or_else(|_| Err(io::Error::new(io::ErrorKind::TimedOut, format!("no progress within {limit:?}"))))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::pin::Pin;

    use super::super::{PeerConnector, PeerStream};
    use super::*;
    use crate::harness::Cluster;
    use crate::state::OwnState;

    struct Nobody;

    impl PeerConnector for Nobody {
        fn connect(&self, _: String) -> Pin<Box<dyn Future<Output = io::Result<PeerStream>> + Send>> {
            Box::pin(async { Err(io::Error::other("no member")) })
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn the_state_is_not_copied_for_a_member_that_is_down() {
        let cluster = Cluster::new(1).await;
        let own = OwnState::new(Arc::clone(&cluster.db(1).inner.shared));
        let snapshot = Snapshot { meta: SnapshotMeta::default(), snapshot: Box::new(SnapshotData::Own(Arc::new(own))) };
        let (peers, transfers) = (Peers::new(Arc::new(Nobody), Arc::default()), SnapshotTransfers::default());
        // A copy would fail there.
        let dir = Path::new("/nowhere");
        let error = send(&peers, &transfers, 2, "127.0.0.1:2", dir, Vote::new(1, 1), snapshot).await.unwrap_err();
        assert_eq!(error.to_string(), "no member");
        assert!(!transfers.is_recent(), "no snapshot was sent");
    }

    #[test]
    fn the_log_is_kept_after_a_snapshot_has_arrived() {
        let transfers = SnapshotTransfers::default();
        let (one, other) = (transfers.begin(), transfers.begin());
        drop(one);
        assert!(transfers.is_recent(), "the other snapshot is on its way");
        drop(other);
        assert!(!transfers.is_recent(), "neither has arrived");
        transfers.begin().arrived();
        assert!(transfers.is_recent());
    }
}
