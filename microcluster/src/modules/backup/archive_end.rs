//! Tells from the start and the end of a backup whether it is complete, without reading the rest.

use std::io::Read;

use super::checksummed_archive::unzipped;

/// How many bytes [`is_complete`] needs from the end of a backup.
pub(super) const END_BYTES: u64 = 4;
const BLOCK_BYTES: u64 = 512;

/// Whether a backup that starts so has this end. gzip ends with the length of its content modulo 2³², and the headers
/// of the first two files determine that length.
pub(super) fn is_complete(start: impl Read, end: &[u8]) -> bool {
    let mut tar = tar::Archive::new(unzipped(start));
    let Some(Ok(state)) = tar.entries().ok().and_then(|mut files| files.nth(1)) else { return false };
    // The checksums and their header have one block each, and two empty blocks end the archive.
    let blocks = state.size().div_ceil(BLOCK_BYTES) + 4;
    state.raw_file_position().wrapping_add(blocks.wrapping_mul(BLOCK_BYTES)).to_le_bytes()[..END_BYTES as usize] == *end
}

#[cfg(test)]
mod tests {
    use microcluster_client::{BackupDescription, Fingerprint, Timestamp};

    use super::*;
    use crate::modules::backup::HashOn;
    use crate::modules::backup::checksummed_archive::{FORMAT, write};

    #[test]
    fn no_fragment_of_a_backup_is_complete() {
        let is_complete = |file: &[u8]| is_complete(file, &file[file.len().saturating_sub(END_BYTES as usize)..]);
        let mut backup =
            BackupDescription::new(FORMAT, Timestamp::ZERO, "c1".parse().unwrap(), Fingerprint::of_der(b"c"));
        for length in [0_u64, 1, 512, 513] {
            let state: Vec<u8> = (0..length).map(|number| number.to_le_bytes()[0]).collect();
            backup.database_bytes = length;
            let file = write(Vec::new(), &backup, &state[..], HashOn::Caller).unwrap();
            assert!(is_complete(&file), "{length}");
            assert_eq!((0..file.len()).find(|cut| is_complete(&file[..*cut])), None, "{length}");
        }
    }
}
