//! Receives a snapshot from the leader, verifies it and passes it to Raft for installation.

use std::io;
use std::panic::resume_unwind;
use std::sync::Arc;

use super::Service;
use crate::entry::{Snapshot, SnapshotData};
use crate::raft::network::connection::Frames;
use crate::raft::network::message::{Frame, Reply, SnapshotStart};
use crate::raft::network::progress::{note_failure, start_receiving};
use crate::raft::network::receive_file::receive_file;
use crate::state::term_starts;
use crate::support::progress::Progress;
use crate::support::{state_files, tasks};

/// Lists the leader's progress with a snapshot, or rejects a snapshot that would not fit.
pub(crate) fn prepare(service: &Service, progress: Progress) -> Reply {
    if let Err(error) = start_receiving(&service.shared, &service.dir.join(state_files::STATE), progress.total_bytes) {
        return Reply::Failed(error.to_string());
    }
    service.shared.steps.set_notice(Some(progress));
    Reply::Done
}

/// Receives the snapshot that `start` announces and installs it.
pub(crate) async fn receive(service: &Service, start: Frame, frames: &mut Frames) -> io::Result<Reply> {
    let start: SnapshotStart = start.decode().map_err(io::Error::other)?;
    tracing::info!(size = start.size, index = start.meta.last_log_id.map(|last| last.index), "receiving a snapshot");
    // The installation would wait behind the entry that cannot be applied.
    if let Some(shortage) = &*service.shared.shortage.borrow() {
        return Ok(Reply::Failed(shortage.rejection().to_string()));
    }
    let step = match start_receiving(&service.shared, &service.dir.join(state_files::STATE), start.size) {
        Ok(step) => step,
        Err(error) => return Ok(Reply::Failed(error.to_string())),
    };
    if let Err(differs) = service.agree_on_snapshot(start.vote, start.meta.last_log_id).await {
        return Ok(Reply::Failed(differs.to_string()));
    }
    let (dir, expected) = (service.dir.join(state_files::STATE), (start.size, start.checksum));
    let received = receive_file(frames, &dir, expected, &step, || service.consensus.note_leader(start.vote)).await?;
    let received = received.inspect_err(|error| note_failure(&service.shared, &step, error));
    let incoming = match received.map_err(|error| error.to_string()).and_then(|file| file.intact("snapshot")) {
        Ok(incoming) => incoming,
        Err(reason) => return Ok(Reply::Failed(reason)),
    };
    let file = incoming.path().to_owned();
    let history = match tasks::caught(move || term_starts::of_file(&file)).await {
        Ok(Ok(history)) => history,
        Ok(Err(error)) => return Ok(Reply::Failed(format!("cannot read the snapshot: {error}"))),
        Err(panic) => resume_unwind(panic),
    };
    if let Err(differs) = service.agree_on_history(start.vote, history).await {
        return Ok(Reply::Failed(differs.to_string()));
    }
    let snapshot = Snapshot { meta: start.meta, snapshot: SnapshotData::Incoming(Arc::new(incoming)) };
    Ok(service.consensus.install_snapshot(start.vote, snapshot).await)
}
