//! Sends a snapshot to a lagging follower, in chunks and with a checksum. The transfer uses its own connection, so that
//! it does not delay heartbeats.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use parking_lot::Mutex;
use tokio::io::{AsyncWriteExt, WriteHalf};
use tokio::time::Instant;

use super::PeerStream;
use super::client::Peers;
use super::connection::{Frames, next_frame};
use super::message::{self, Call, Reply, SnapshotStart, kind};
use super::peer_timeout::ResponseTimeout;
use crate::entry::{NodeId, Snapshot, SnapshotData, SnapshotStream, Vote};
use crate::support::errors::chain;
use crate::support::files::File;
use crate::support::progress::{INTERVAL, Meter, Progress, Step};
use crate::support::tasks;

pub(crate) const CHUNK_BYTES: usize = 256 << 10;
/// How long a member that has got a snapshot may make no progress with the entries after it.
const CATCH_UP: Duration = Duration::from_secs(30);
/// How long the receiver may take for one chunk.
pub(crate) const CHUNK_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the receiver may take to install the snapshot.
const INSTALL_TIMEOUT: Duration = Duration::from_mins(2);

/// Counts the snapshots on their way. The log is not shortened meanwhile, nor for a while afterwards, because the
/// receiver needs the entries after the snapshot.
#[derive(Clone, Default)]
pub(crate) struct SnapshotTransfers(Arc<Mutex<Transfers>>);

#[derive(Default)]
struct Transfers {
    running: usize,
    /// The members that have installed a snapshot, with the time of their last progress.
    catching_up: BTreeMap<NodeId, Instant>,
}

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
        self.0.lock().running += 1;
        SnapshotTransfer(self.clone())
    }

    /// A lagging member has fetched entries. After a snapshot, that keeps the log for longer.
    pub fn note_catching_up(&self) {
        let catching_up = &mut self.0.lock().catching_up;
        catching_up.retain(|_, progressed_at| progressed_at.elapsed() < CATCH_UP);
        catching_up.values_mut().for_each(|progressed_at| *progressed_at = Instant::now());
    }

    /// A member has the entries after its snapshot, so the log need not keep them.
    pub fn note_caught_up(&self, member: NodeId) {
        self.0.lock().catching_up.remove(&member);
    }

    /// Whether the log should not be shortened.
    pub fn is_recent(&self) -> bool {
        let Transfers { running, catching_up } = &*self.0.lock();
        *running > 0 || catching_up.values().any(|progressed_at| progressed_at.elapsed() < CATCH_UP)
    }

    /// Whether a snapshot is being sent.
    pub fn is_running(&self) -> bool {
        self.0.lock().running > 0
    }
}

impl SnapshotTransfer {
    /// The receiver has installed the snapshot, and will fetch the entries after it.
    pub fn arrived(self, receiver: NodeId) {
        self.0.0.lock().catching_up.insert(receiver, Instant::now());
    }
}

impl Drop for SnapshotTransfer {
    fn drop(&mut self) {
        let mut state = self.0.0.lock();
        state.running = state.running.saturating_sub(1);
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
    // Connects before it reads the state, because a member that is down causes many retries.
    let (mut frames, mut writer) = peers.dedicated(target, address).await.map_err(SendError::Unreachable)?;
    let transfer = transfers.begin();
    let SnapshotStream { meta, size, checksum, bytes, upkeep } = tokio::select! {
        biased;
        Err(error) = next_frame(&mut frames) => return Err(SendError::Broken(error)),
        prepared = prepare(peers, target, address, dir, snapshot) => prepared?,
    };
    let index = meta.last_log_id.map(|last| last.index);
    tracing::info!(peer = target, %address, size, index, "sending a snapshot");
    let mut start = Vec::new();
    let encoded = message::put_frame(&mut start, kind::SNAPSHOT, 1, &SnapshotStart { vote, meta, size, checksum });
    encoded.map_err(|error| SendError::Broken(io::Error::other(error)))?;
    let sent = tokio::select! {
        biased;
        never = upkeep.then(|()| std::future::pending()) => never,
        sent = transmit(&start, bytes, &mut frames, &mut writer) => sent,
    };
    match sent.map_err(SendError::Broken)? {
        Reply::Snapshot(vote) => {
            transfer.arrived(target);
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

/// Sends the frame `start` and the bytes of a file behind it, and returns the reply.
pub(super) async fn transmit(
    start: &[u8],
    bytes: Box<dyn Read + Send>,
    frames: &mut Frames,
    writer: &mut WriteHalf<PeerStream>,
) -> io::Result<Reply> {
    let source = Arc::new(Mutex::new(bytes));
    let reply = transmit_chunks(start, &source, frames, writer).await;
    // On a full disk, removing a copy blocks until it is freed.
    drop(tasks::blocking("removal of a snapshot", move || drop(source)).await);
    reply
}

async fn transmit_chunks(
    start: &[u8],
    source: &Arc<Mutex<Box<dyn Read + Send>>>,
    frames: &mut Frames,
    writer: &mut WriteHalf<PeerStream>,
) -> io::Result<Reply> {
    let mut buffer = Vec::with_capacity(CHUNK_BYTES + 64);
    writer.write_all(start).await?;
    loop {
        let (source, mut chunk) = (Arc::clone(source), Vec::with_capacity(CHUNK_BYTES));
        let read = move || source.lock().by_ref().take(CHUNK_BYTES as u64).read_to_end(&mut chunk).map(|_| chunk);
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

/// Pins and measures the state. It may be newer than the snapshot that openraft knows. Then openraft sends some entries
/// that the member has.
async fn prepare(
    peers: &Peers,
    target: NodeId,
    address: &str,
    dir: &Path,
    snapshot: Snapshot,
) -> Result<SnapshotStream, SendError> {
    // openraft sends what the state machine gives it.
    let SnapshotData::Own(own) = snapshot.snapshot else {
        return Err(SendError::Broken(io::Error::other("a member sends only its own state")));
    };
    let (receiver, dir) = (Receiver { peers, target, address, bytes: own.announced_bytes() }, dir.to_owned());
    receiver.waits("waiting for the leader to check a snapshot", move |meter| own.stream(&dir, &meter)).await
}

/// The member for which a snapshot is prepared.
struct Receiver<'a> {
    peers: &'a Peers,
    target: NodeId,
    address: &'a str,
    /// The size of the snapshot.
    bytes: u64,
}

impl Receiver<'_> {
    /// Runs blocking work, and announces its start, its progress and its failure. Dropping the call cancels the work.
    async fn waits<T: Send + 'static>(
        &self,
        action: &str,
        work: impl FnOnce(Meter) -> io::Result<T> + Send + 'static,
    ) -> Result<T, SendError> {
        let step = Step::unlisted(action, self.bytes);
        let meter = step.meter();
        let mut work = std::pin::pin!(tasks::io(move || work(meter)));
        loop {
            self.announce(step.progress()).await?;
            let Ok(result) = tokio::time::timeout(INTERVAL, &mut work).await else { continue };
            if let Err(error) = &result {
                let error = Some(format!("on the leader, {}", chain(error)));
                self.announce(Progress { error, ..step.progress() }).await?;
            }
            return result.map_err(SendError::Broken);
        }
    }

    /// A lost announcement is no failure: the receiver checks its disk again, and the transfer has its own connection.
    async fn announce(&self, progress: Progress) -> Result<(), SendError> {
        let call = Call::SnapshotAhead(progress);
        if let Ok(Reply::Failed(reason)) =
            self.peers.ask(self.target, self.address, call, ResponseTimeout::LIVENESS).await
        {
            return Err(SendError::Rejected(reason));
        }
        Ok(())
    }
}

pub(crate) fn measure(path: &Path, meter: &Meter) -> io::Result<(u64, u32)> {
    let mut file = File::open(path)?;
    let mut chunk = vec![0; CHUNK_BYTES];
    let (mut size, mut checksum) = (0, 0);
    loop {
        let length = file.read(&mut chunk)?;
        if length == 0 {
            return Ok((size, checksum));
        }
        size += length as u64;
        meter.advance(length as u64)?;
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
mod tests {
    use std::pin::Pin;

    use super::super::{PeerConnector, PeerStream};
    use super::*;
    use crate::entry::SnapshotMeta;
    use crate::harness::Cluster;
    use crate::state::OwnState;

    struct Nobody;

    impl PeerConnector for Nobody {
        fn connect(&self, _: String) -> Pin<Box<dyn Future<Output = io::Result<PeerStream>> + Send>> {
            Box::pin(async { Err(io::Error::other("no member")) })
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn the_state_is_not_read_for_a_member_that_is_down() {
        let cluster = Cluster::new(1).await;
        let own = OwnState::new(Arc::clone(&cluster.db(1).inner.shared));
        let snapshot = Snapshot { meta: SnapshotMeta::default(), snapshot: SnapshotData::Own(Arc::new(own)) };
        let (peers, transfers) = (Peers::new(Arc::new(Nobody), Arc::default()), SnapshotTransfers::default());
        // The check of the disk would fail there.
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
        transfers.begin().arrived(2);
        transfers.note_caught_up(3);
        assert!(transfers.is_recent());
        transfers.note_caught_up(2);
        assert!(!transfers.is_recent());
    }

    #[tokio::test(start_paused = true)]
    async fn the_log_is_kept_while_the_receiver_catches_up() {
        let transfers = SnapshotTransfers::default();
        transfers.begin().arrived(2);
        for (pause, is_kept) in [(CATCH_UP * 2 / 3, true), (CATCH_UP * 2 / 3, true), (CATCH_UP, false)] {
            tokio::time::sleep(pause).await;
            transfers.note_catching_up();
            assert_eq!(transfers.is_recent(), is_kept);
        }
    }
}
