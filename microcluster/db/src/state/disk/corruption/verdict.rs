//! The file `snapshot-damage-N`, which exists while `state-N.db` is known to be corrupt.
//!
//! Earlier versions delete it at startup, so it cannot outlive one of their salvages.
//!
//! The file lists the corrupt pages, and a background check completes the list, so the member knows them even if it
//! loses its checksums. There is no list if the corruption is in the write-ahead log or the schema, or if the disk is
//! full. Without its checksums, the member then treats every page as corrupt.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::support::disk_health::DiskHealth;
use crate::support::errors::ignore_missing;
use crate::support::files::{self, File, with_suffix};
use crate::support::state_files;

/// Seeds the checksum of the file.
const FORMAT: u32 = 0x444d_4701;

/// Stored with postcard, after its checksum.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CorruptionVerdict {
    pub reason: String,
    /// The right checksums of the corrupt pages, by offset. They stay in force if all others are discarded.
    pub pages: BTreeMap<u64, u32>,
    /// `pages` cannot describe the corruption, as with a corrupt frame of the write-ahead log.
    pub needs_checksums: bool,
    /// Only an integrity check without findings ends the verdict.
    pub is_malformed: bool,
}

/// Where the verdict of a state file is stored.
pub(crate) fn path_of(state: &Path) -> PathBuf {
    let stem = state.file_stem().unwrap_or_default().to_string_lossy();
    state.with_file_name(format!("{}{}", state_files::DAMAGE_PREFIX, stem.rsplit('-').next().unwrap_or_default()))
}

impl CorruptionVerdict {
    /// The verdict of a state file. One that cannot be decoded still counts.
    pub fn load(state: &Path) -> io::Result<Option<CorruptionVerdict>> {
        let (path, mut bytes) = (path_of(state), Vec::new());
        if !path.try_exists()? {
            return Ok(None);
        }
        File::open(path)?.read_to_end(&mut bytes)?;
        let valid = bytes.split_first_chunk().filter(|(sum, body)| **sum == checksum(body));
        Ok(Some(valid.and_then(|(_, body)| postcard::from_bytes(body).ok()).unwrap_or_else(|| CorruptionVerdict {
            reason: "an earlier check has found corruption".to_owned(),
            needs_checksums: true,
            is_malformed: true,
            ..CorruptionVerdict::default()
        })))
    }
}

/// Replaces or removes the verdict of a state file.
pub(super) fn store(state: &Path, verdict: Option<&CorruptionVerdict>, health: &DiskHealth) -> io::Result<()> {
    let path = path_of(state);
    let stored = match verdict {
        // A full disk usually has space for an empty file. An earlier verdict stays.
        Some(verdict) => write(&path, verdict).inspect_err(|_| drop(File::create_new(&path))),
        None => ignore_missing(files::remove_file(path.as_path())),
    };
    stored.and(path.parent().map_or(Ok(()), |dir| health.open_and_sync(dir)))
}

fn write(path: &Path, verdict: &CorruptionVerdict) -> io::Result<()> {
    let body = postcard::to_vec(verdict).map_err(io::Error::other)?;
    let temporary = with_suffix(path, ".new");
    let mut file = File::create(&temporary)?;
    file.write_all(&[&checksum(&body)[..], &body].concat())?;
    file.sync_all()?;
    files::rename(&temporary, path)
}

fn checksum(body: &[u8]) -> [u8; 4] {
    crc32c::crc32c_append(FORMAT, body).to_le_bytes()
}
