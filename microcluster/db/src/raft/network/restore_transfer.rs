//! The client side of a restore: distributes the restore file, and fetches the state if this member lacks the file.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::io::AsyncWriteExt;

use super::client::Peers;
use super::connection::next_frame;
use super::message::{self, Reply, RestoreFileStart, StateStart, kind};
use super::progress::{note_failure, start_receiving, steps_of};
use super::receive_file::receive_file;
use super::send_snapshot::{SendError, transmit};
use crate::entry::{IncomingSnapshot, NodeId, Peer};
use crate::state::Replica;
use crate::support::files::File;
use crate::support::progress::{done_bytes, unless_stalled};
use crate::support::tasks;

/// How long a member may show no progress while it copies its state.
const STALL_MAX: Duration = Duration::from_mins(10);
/// Pause before all members are asked again for their state.
const PAUSE: Duration = Duration::from_secs(1);

/// Sends the file of a restore to another member, and returns when it is on stable storage there.
pub(crate) async fn send_file(
    peers: &Peers,
    target: NodeId,
    address: &str,
    start: &RestoreFileStart,
    path: &Path,
) -> Result<(), SendError> {
    let (mut frames, mut writer) = peers.dedicated(target, address).await.map_err(SendError::Unreachable)?;
    let mut frame = Vec::new();
    start.put(&mut frame).map_err(|error| SendError::Broken(io::Error::other(error)))?;
    let path = path.to_owned();
    let file = tasks::io(move || File::open(path)).await.map_err(SendError::Broken)?;
    match transmit(&frame, Box::new(file), &mut frames, &mut writer).await.map_err(SendError::Broken)? {
        Reply::Stored => Ok(()),
        reply => Err(SendError::unexpected(reply)),
    }
}

/// Gets the state of the first of these members that has applied the log up to `least`. Asks until one has.
pub(crate) async fn fetch_state(
    peers: &Peers,
    shared: &Replica,
    nodes: impl Fn() -> BTreeMap<NodeId, Peer>,
    least: u64,
    dir: PathBuf,
) -> (u64, IncomingSnapshot) {
    loop {
        for (id, peer) in nodes() {
            match fetch_from(peers, shared, id, &peer.address, least, &dir).await {
                Ok(fetched) => return fetched,
                Err(error) => tracing::warn!(member = %peer, %error, "cannot fetch the state from a member"),
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
}

async fn fetch_from(
    peers: &Peers,
    shared: &Replica,
    target: NodeId,
    address: &str,
    least: u64,
    dir: &Path,
) -> io::Result<(u64, IncomingSnapshot)> {
    let (mut frames, mut writer) = peers.dedicated(target, address).await?;
    let mut tried = Vec::new();
    message::put_frame(&mut tried, kind::STATE, 1, &least).map_err(io::Error::other)?;
    writer.write_all(&tried).await?;
    writer.flush().await?;
    let copied = || async { done_bytes(&steps_of(peers, target, address).await) };
    let response =
        unless_stalled(STALL_MAX, copied, next_frame(&mut frames)).await.ok_or(io::ErrorKind::TimedOut)??;
    if response.kind != kind::STATE {
        let reply: Reply = response.decode().map_err(io::Error::other)?;
        return Err(io::Error::other(SendError::unexpected(reply)));
    }
    let start: StateStart = response.decode().map_err(io::Error::other)?;
    let step = start_receiving(shared, dir, start.size)?;
    let stored = receive_file(&mut frames, dir, (start.size, start.checksum), &step, || ()).await?;
    let incoming =
        stored.inspect_err(|error| note_failure(shared, &step, error))?.intact("state").map_err(io::Error::other)?;
    Ok((start.index, incoming))
}
