//! Handles the RPCs of a restore: stores the restore file, and sends the state to a member that lacks the file.

use std::io;
use std::sync::Arc;

use tokio::io::{AsyncReadExt, AsyncWriteExt, WriteHalf};

use super::Service;
use crate::entry::SnapshotSource;
use crate::raft::PeerStream;
use crate::raft::network::connection::Frames;
use crate::raft::network::message::{self, Frame, Reply, RestoreFileStart, StateStart, kind};
use crate::raft::network::receive_file::receive_file as receive;
use crate::raft::network::send_snapshot::{CHUNK_BYTES, CHUNK_TIMEOUT, bounded, measure};
use crate::state::{OwnState, check_space, restore, state_file};
use crate::support::files;
use crate::support::state_files;
use crate::support::tasks::{self, blocking};

/// Stores the file that `start` announces, where the log entry of the restore finds it.
pub(crate) async fn receive_file(service: &Service, start: Frame, frames: &mut Frames) -> io::Result<Reply> {
    let start = RestoreFileStart::of(&start).map_err(io::Error::other)?;
    let dir = service.dir.join(state_files::STATE);
    if let Err(error) = check_space(&dir, start.size) {
        return Ok(Reply::Failed(error.to_string()));
    }
    tracing::info!(size = start.size, "receiving a restore file");
    let step = service.shared.steps.start("receiving a restore file", start.size);
    let received = receive(frames, &dir, (start.size, start.checksum), &step, || ()).await?;
    let incoming = match received.map_err(|error| error.to_string()).and_then(|file| file.intact("file")) {
        Ok(incoming) => incoming,
        Err(reason) => return Ok(Reply::Failed(reason)),
    };
    let (path, disk) = (restore::file_path(&dir, start.file), Arc::clone(&service.shared.disk));
    let stored = tasks::io(move || files::rename(incoming.path(), path).and_then(|()| disk.open_and_sync(&dir))).await;
    Ok(stored.map_or_else(|error| Reply::Failed(error.to_string()), |()| Reply::Stored))
}

/// Removes the file of a restore that has failed before its log entry.
pub(crate) async fn discard_file(service: &Service, file: u64) -> Reply {
    let path = restore::file_path(&service.dir.join(state_files::STATE), file);
    let removed = tasks::io(move || state_file::remove(&path)).await;
    removed.map_or_else(|error| Reply::Failed(error.to_string()), |()| Reply::Done)
}

/// Sends this member's state, if it has applied the log up to the index in the frame.
pub(crate) async fn send_state(service: &Service, call: &Frame, writer: &mut WriteHalf<PeerStream>) -> io::Result<()> {
    let least: u64 = call.decode().map_err(io::Error::other)?;
    let mut buffer = Vec::with_capacity(CHUNK_BYTES + 64);
    let applied = *service.shared.applied.borrow();
    if applied < least {
        let reply = Reply::Failed(format!("it has applied the log only up to {applied}"));
        message::put_frame(&mut buffer, kind::REPLY, call.number, &reply).map_err(io::Error::other)?;
        writer.write_all(&buffer).await?;
        return writer.flush().await;
    }
    let (state, dir) = (OwnState::new(Arc::clone(&service.shared)), service.dir.join(state_files::STATE));
    let step = service.shared.steps.start("copying its database for another member", 0);
    let meter = step.meter();
    let copy = move || {
        let (meta, file) = state.copy_to(&dir, &meter)?;
        let (size, checksum) = measure(file.path(), &meter)?;
        io::Result::Ok((StateStart { index: meta.last_log_id.map_or(0, |log_id| log_id.index), size, checksum }, file))
    };
    let (start, file) = blocking("copy of the state", copy).await.map_err(io::Error::other)??;
    drop(step);
    tracing::info!(size = start.size, index = start.index, "sending the state to a member that lacks a restore file");
    message::put_frame(&mut buffer, kind::STATE, call.number, &start).map_err(io::Error::other)?;
    writer.write_all(&buffer).await?;
    let mut source = tokio::fs::File::open(file.path()).await?;
    let mut chunk = vec![0; CHUNK_BYTES];
    loop {
        let length = source.read(&mut chunk).await?;
        if length == 0 {
            return writer.flush().await;
        }
        buffer.clear();
        message::put_raw_frame(&mut buffer, kind::CHUNK, call.number, &chunk[..length]);
        bounded(CHUNK_TIMEOUT, writer.write_all(&buffer)).await?;
    }
}
