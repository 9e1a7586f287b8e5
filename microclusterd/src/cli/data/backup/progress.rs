//! Shows the progress of a backup while it is streamed.
//!
//! The compressed size is unknown until the end, but the backup starts with the size of its database. So the meter
//! decompresses the stream and counts those bytes. It does this only for a terminal.

use std::io::{self, Write};

use flate2::write::GzDecoder;
use microcluster_client::BackupDescription;

use crate::cli::terminal::progress::ProgressLine;

/// The description is the first file of the archive, after a header of this size.
const TAR_HEADER_BYTES: usize = 512;
const DESCRIPTION_BYTES_MAX: usize = 1 << 20;

pub(super) struct Meter {
    progress: ProgressLine,
    archive: GzDecoder<Archive>,
}

/// Counts the bytes of an archive, and reads the size of its database.
#[derive(Default)]
struct Archive {
    bytes: u64,
    start: Vec<u8>,
    database_bytes: Option<u64>,
}

impl Meter {
    pub fn new() -> Meter {
        let mut progress = ProgressLine::new("backed up", None);
        progress.show(0);
        Meter { progress, archive: GzDecoder::new(Archive::default()) }
    }

    pub fn count(&mut self, chunk: &[u8]) {
        if self.progress.is_visible() && self.archive.write_all(chunk).is_ok() {
            let archive = self.archive.get_ref();
            archive.database_bytes.into_iter().for_each(|total| self.progress.set_total(total));
            self.progress.show(archive.bytes);
        }
    }
}

impl Write for Archive {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.bytes += bytes.len() as u64;
        if self.database_bytes.is_none() && self.start.len() < DESCRIPTION_BYTES_MAX {
            self.start.extend_from_slice(bytes);
            let json = serde_json::Deserializer::from_slice(self.start.get(TAR_HEADER_BYTES..).unwrap_or_default());
            let description = json.into_iter::<BackupDescription>().next().and_then(Result::ok);
            self.database_bytes = description.map(|description| description.database_bytes);
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
