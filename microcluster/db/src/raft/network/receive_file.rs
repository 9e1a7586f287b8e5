//! Receives a file that another member sends in chunks.

use std::io::{self, Write};
use std::path::Path;

use super::connection::{Frames, next_frame};
use super::message::{MessageError, kind};
use super::send_snapshot::{CHUNK_TIMEOUT, bounded};
use crate::entry::IncomingSnapshot;
use crate::state::check_space;
use crate::support::bulk_io::BulkWriter;
use crate::support::files::open_for_writing;
use crate::support::progress::Step;
use crate::support::tasks;

/// A synced file, which may have been corrupted on its way.
pub(crate) struct Received {
    file: IncomingSnapshot,
    found: (u64, u32),
    expected: (u64, u32),
}

impl Received {
    /// The file, if it has the announced size and CRC-32C. The error calls it `name`.
    pub fn intact(self, name: &str) -> Result<IncomingSnapshot, String> {
        if self.found != self.expected {
            return Err(format!("the received {name} is corrupt: {} of {} bytes", self.found.0, self.expected.0));
        }
        Ok(self.file)
    }
}

/// Writes chunks of `size` bytes in total to a new file in `dir`, and syncs it. The outer error is the connection's,
/// and the inner one the disk's.
pub(crate) async fn receive_file(
    frames: &mut Frames,
    dir: &Path,
    (size, checksum): (u64, u32),
    step: &Step,
    on_chunk: impl Fn(),
) -> io::Result<io::Result<Received>> {
    let owned = dir.to_owned();
    let create = move || IncomingSnapshot::create(&owned).and_then(|new| Ok((open_for_writing(new.path())?, new)));
    let (mut file, incoming) = match tasks::io(create).await {
        Ok((file, incoming)) => (BulkWriter::new(file), incoming),
        Err(error) => return Ok(Err(error)),
    };
    let (mut received, mut sum) = (0_u64, 0_u32);
    while received < size {
        let frame = bounded(CHUNK_TIMEOUT, next_frame(frames)).await?;
        if frame.kind != kind::CHUNK {
            return Err(io::Error::other(MessageError::Kind(frame.kind)));
        }
        received += frame.body.len() as u64;
        on_chunk();
        step.advance(frame.body.len() as u64);
        let (dir, missing) = (dir.to_owned(), size.saturating_sub(received));
        let store = move || -> io::Result<_> {
            // Writes and other transfers may have taken the space meanwhile.
            check_space(&dir, missing).map_err(io::Error::other)?;
            file.write_all(&frame.body).map(|()| (file, crc32c::crc32c_append(sum, &frame.body)))
        };
        (file, sum) = match tasks::io(store).await {
            Ok(stored) => stored,
            Err(error) => return Ok(Err(error)),
        };
    }
    let received = Received { file: incoming, found: (received, sum), expected: (size, checksum) };
    Ok(tasks::io(move || file.file()?.sync_all()).await.map(|()| received))
}
