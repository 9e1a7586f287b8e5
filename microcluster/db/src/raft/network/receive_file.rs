//! Receives a file that another member sends in chunks.

use std::io::{self, Write};
use std::path::Path;

use super::connection::{Frames, next_frame};
use super::message::{MessageError, kind};
use super::send_snapshot::{CHUNK_TIMEOUT, bounded};
use crate::entry::IncomingSnapshot;
use crate::support::bulk_io::BulkWriter;
use crate::support::files::open_for_writing;
use crate::support::progress::Step;
use crate::support::tasks;

/// Writes chunks of `size` bytes in total to a new file in `dir`, and syncs it. `note` sees each chunk. Returns the
/// file and how many bytes came. The outer error is the connection's, and the inner one the disk's.
pub(crate) async fn receive_file(
    frames: &mut Frames,
    dir: &Path,
    size: u64,
    step: &Step,
    mut note: impl FnMut(&[u8]),
) -> io::Result<io::Result<(IncomingSnapshot, u64)>> {
    let dir = dir.to_owned();
    let create = move || IncomingSnapshot::create(&dir).and_then(|new| Ok((open_for_writing(new.path())?, new)));
    let (mut file, incoming) = match tasks::io(create).await {
        Ok((file, incoming)) => (BulkWriter::new(file), incoming),
        Err(error) => return Ok(Err(error)),
    };
    let mut received = 0_u64;
    while received < size {
        let frame = bounded(CHUNK_TIMEOUT, next_frame(frames)).await?;
        if frame.kind != kind::CHUNK {
            return Err(io::Error::other(MessageError::Kind(frame.kind)));
        }
        received += frame.body.len() as u64;
        note(&frame.body);
        step.advance(frame.body.len() as u64);
        file = match tasks::io(move || file.write_all(&frame.body).map(|()| file)).await {
            Ok(file) => file,
            Err(error) => return Ok(Err(error)),
        };
    }
    Ok(tasks::io(move || file.file()?.sync_all()).await.map(|()| (incoming, received)))
}
