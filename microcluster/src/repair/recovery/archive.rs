//! The files that a recovery writes: the backup of the old database, and the archive for the other
//! members. Both are streamed.

use std::fs::{File, OpenOptions};
use std::io::{self, BufWriter};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use flate2::Compression;
use flate2::write::GzEncoder;
use microcluster_client::{Fingerprint, Name, Timestamp};
use serde::{Deserialize, Serialize};

use super::LogPosition;
use crate::db::offline_recovery::RecoveryId;
use crate::error::Chain;
use crate::repair::recovery_members::RaftMember;
use crate::state_dir::{FileError, MODE_SECRET, StateDir, failed, remove_file, sync_directory};
use crate::support::tar_gz::{self, ArchiveError};

/// The version of the archive's format. Others are rejected.
pub(super) const FORMAT: u32 = 2;
const META: &str = "recovery.json";
const STATE: &str = "state.db";
/// Bytes that must stay free on the disk after an archive is unpacked.
const SPARE_BYTES: u64 = 16 << 20;

/// The description of an archive; its first file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Meta {
    pub format: u32,
    /// The member that the cluster was recovered on.
    pub made_by: Name,
    pub made_by_fingerprint: Fingerprint,
    pub made_at: Timestamp,
    /// The recovery that made the archive.
    pub recovery: RecoveryId,
    /// The last log entry before the recovery.
    pub log_before: LogPosition,
    pub members: Vec<RaftMember>,
    /// The members whose addresses the operator has not edited. Each knows its own address better than the archive.
    #[serde(default)]
    pub unchanged_addresses: Vec<Name>,
    /// The size of the state file.
    pub state_bytes: u64,
}

/// Why an archive cannot be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReadError {
    #[error("it is corrupt or incomplete: {reason}")]
    Corrupt { reason: String },
    #[error("it has format {found}, but this version supports {FORMAT}; use the version that created it")]
    Format { found: u64 },
    #[error("not enough disk space for its database of {needed} bytes: {free} bytes are free")]
    NoSpace { needed: u64, free: u64 },
    #[error(transparent)]
    File(#[from] FileError),
}

impl From<ArchiveError> for ReadError {
    fn from(error: ArchiveError) -> ReadError {
        match error {
            ArchiveError::Corrupt { reason } => ReadError::Corrupt { reason },
            ArchiveError::Format { found, .. } => ReadError::Format { found },
            ArchiveError::Write(error) => failed("write", Path::new(STATE))(error).into(),
        }
    }
}

/// A backup that is deleted on drop: until the recovery commits, the original still exists, and the
/// next attempt needs the disk space.
#[derive(Debug)]
pub(super) struct Backup(Option<PathBuf>);

impl Backup {
    pub fn path(&self) -> &Path {
        self.0.as_deref().unwrap_or(Path::new(""))
    }

    /// Keeps the file, and returns its path.
    pub fn keep(mut self) -> PathBuf {
        self.0.take().unwrap_or_default()
    }
}

impl Drop for Backup {
    fn drop(&mut self) {
        if let Some(path) = self.0.take()
            && let Err(e) = remove_file(&path)
        {
            tracing::warn!(error = %Chain(&e), "cannot remove an unneeded backup");
        }
    }
}

/// Copies the database and the configuration of a member into an archive next to them.
pub(super) fn back_up(dir: &StateDir) -> Result<Backup, FileError> {
    let now = Timestamp::from_unix_seconds(Timestamp::now().unix_seconds()).unwrap_or(Timestamp::ZERO);
    // Without colons, because tar takes a name with a colon for a file on another machine.
    let time = now.to_string().replace(':', "");
    let name = |number: u32| match number {
        0 => dir.backup(&time),
        number => dir.backup(&format!("{time}-{number}")),
    };
    let free = (0..).map(name).find(|path| !path.exists());
    // The search ends, because there are more numbers than files in a folder.
    let path = free.unwrap_or_else(|| name(0));
    pack(&path, |tar| {
        tar.append_path_with_name(dir.daemon_config(), "daemon.yaml")?;
        if dir.database().exists() {
            // A volume may also hold former databases, and a `lost+found` that only root can read.
            tar.append_dir("database", dir.database())?;
            for name in dir.database_content().map_err(|error| error.source)? {
                let (path, name) = (dir.database().join(name), format!("database/{name}"));
                if path.is_dir() { tar.append_dir_all(name, path) } else { tar.append_path_with_name(path, name) }?;
            }
        }
        Ok(())
    })?;
    Ok(Backup(Some(path)))
}

/// Writes the archive of a state file.
pub(super) fn write(state: &Path, meta: Meta, to: &Path) -> Result<(), FileError> {
    pack(to, |tar| {
        let mut file = File::open(state)?;
        let meta = Meta { state_bytes: file.metadata()?.len(), ..meta };
        let text = serde_json::to_vec_pretty(&meta)?;
        tar.append_data(&mut header(text.len() as u64), META, text.as_slice())?;
        tar.append_data(&mut header(meta.state_bytes), STATE, &mut file)
    })
}

/// Reads the description of an archive.
pub(super) fn read_meta(path: &Path) -> Result<Meta, ReadError> {
    Ok(tar_gz::describe(tar_gz::unzipped(File::open(path).map_err(failed("open", path))?), META, FORMAT)?)
}

/// Reads an archive to its end, and writes its state into an existing file.
pub(super) fn read(path: &Path, state: &Path) -> Result<Meta, ReadError> {
    tar_gz::read_all(tar_gz::unzipped(File::open(path).map_err(failed("open", path))?), |files| {
        let meta: Meta = tar_gz::parse(META, &files.text(META)?, FORMAT)?;
        let mut content = files.sized(STATE, meta.state_bytes)?;
        let free = free_bytes(state.parent().unwrap_or(state))?;
        if free < meta.state_bytes.saturating_add(SPARE_BYTES) {
            return Err(ReadError::NoSpace { needed: meta.state_bytes, free });
        }
        let mut file = OpenOptions::new().write(true).truncate(true).open(state).map_err(failed("write", state))?;
        match tar_gz::copy(&mut content, &mut file) {
            Err(ArchiveError::Write(error)) => return Err(failed("write", state)(error).into()),
            copied => copied?,
        }
        file.sync_all().map_err(failed("sync", state))?;
        Ok(meta)
    })
}

/// The free space on the disk of a folder.
fn free_bytes(folder: &Path) -> Result<u64, FileError> {
    microcluster_db::internal::free_bytes(folder).map_err(failed("check the disk space of", folder))
}

/// Whether the disk of a folder is so full that an archive may have been copied only in part.
pub(super) fn is_full(folder: &Path) -> bool {
    free_bytes(folder).is_ok_and(|free| free < SPARE_BYTES)
}

/// Writes a compressed archive atomically.
fn pack(
    path: &Path,
    fill: impl FnOnce(&mut tar::Builder<GzEncoder<BufWriter<File>>>) -> io::Result<()>,
) -> Result<(), FileError> {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    // If this is interrupted, the next start removes the file by its name.
    let temporary = path.with_file_name(format!(".{name}.new"));
    let write = || {
        let file = OpenOptions::new().write(true).create(true).truncate(true).mode(MODE_SECRET).open(&temporary)?;
        let mut tar = tar::Builder::new(GzEncoder::new(BufWriter::new(file), Compression::fast()));
        tar.follow_symlinks(false);
        fill(&mut tar)?;
        let file = tar.into_inner()?.finish()?.into_inner().map_err(io::IntoInnerError::into_error)?;
        file.sync_all()?;
        std::fs::rename(&temporary, path)
    };
    write().map_err(failed("write", path)).inspect_err(|_| {
        // Frees the disk space immediately. If this fails, the next start removes the file.
        let _ = std::fs::remove_file(&temporary);
    })?;
    sync_directory(path.parent().unwrap_or(Path::new(".")))
}

fn header(bytes: u64) -> tar::Header {
    let mut header = tar::Header::new_gnu();
    header.set_size(bytes);
    header.set_mode(MODE_SECRET);
    header
}

#[cfg(test)]
mod tests {
    use microcluster_client::Role;
    use proptest::prelude::*;

    use super::*;
    use crate::fuzz::{almost, cases};

    fn meta() -> Meta {
        let member = |id: u64| RaftMember {
            id,
            name: format!("c{id}").parse().unwrap(),
            address: format!("10.0.0.{id}:9000").parse().unwrap(),
            role: Role::Voter,
        };
        Meta {
            format: FORMAT,
            made_by: "c1".parse().unwrap(),
            made_by_fingerprint: Fingerprint::of_der(b"c1"),
            made_at: Timestamp::from_unix_seconds(1_800_000_000).unwrap(),
            recovery: RecoveryId { term: 1_000_000_000, node: 1, index: 23, nonce: u64::MAX },
            log_before: LogPosition { term: 4, index: 22 },
            members: vec![member(1), member(2)],
            unchanged_addresses: vec![member(2).name],
            state_bytes: 0,
        }
    }

    /// An archive, and a file to unpack a state into.
    fn written(content: &[u8], meta: Meta) -> (tempfile::TempDir, PathBuf, PathBuf) {
        let dir = tempfile::tempdir().unwrap();
        let (state, archive, target) = (dir.path().join("s"), dir.path().join("a"), dir.path().join("t"));
        std::fs::write(&state, content).unwrap();
        std::fs::write(&target, "").unwrap();
        write(&state, meta, &archive).unwrap();
        (dir, archive, target)
    }

    fn packed(fill: impl FnOnce(&mut tar::Builder<GzEncoder<BufWriter<File>>>)) -> (tempfile::TempDir, String) {
        let (dir, archive, target) = written(b"x", meta());
        pack(&archive, |tar| {
            fill(tar);
            Ok(())
        })
        .unwrap();
        let error = read(&archive, &target).unwrap_err().to_string();
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 3, "nothing else was written");
        (dir, error)
    }

    fn put(tar: &mut tar::Builder<GzEncoder<BufWriter<File>>>, name: &str, content: &[u8]) {
        let mut header = header(content.len() as u64);
        // Written directly, because the builder rejects such names.
        header.as_gnu_mut().unwrap().name[..name.len()].copy_from_slice(name.as_bytes());
        header.set_cksum();
        tar.append(&header, content).unwrap();
    }

    #[test]
    fn archives_round_trip() {
        use std::os::unix::fs::PermissionsExt;
        let content: Vec<u8> = (0..1_000_000_u32).flat_map(u32::to_le_bytes).collect();
        let (_dir, archive, target) = written(&content, meta());
        assert_eq!(std::fs::metadata(&archive).unwrap().permissions().mode() & 0o777, MODE_SECRET);
        let expected = Meta { state_bytes: content.len() as u64, ..meta() };
        assert_eq!(read_meta(&archive).unwrap(), expected);
        assert_eq!(read(&archive, &target).unwrap(), expected);
        assert!(std::fs::read(target).unwrap() == content);
    }

    #[test]
    fn another_format_is_named() {
        let (_dir, archive, _) = written(b"x", Meta { format: 3, ..meta() });
        let said = read_meta(&archive).unwrap_err().to_string();
        assert!(said.contains("format 3, but this version supports 2"), "{said}");
    }

    #[test]
    fn archives_with_other_files_are_rejected() {
        let text = |bytes| serde_json::to_vec(&Meta { state_bytes: bytes, ..meta() }).unwrap();
        let (_dir, said) = packed(|tar| put(tar, "../escape", b"x"));
        assert!(said.contains("recovery.json is missing or out of order"), "{said}");
        let (_dir, said) = packed(|tar| {
            put(tar, META, &text(1));
            put(tar, "/tmp/escape", b"x");
        });
        assert!(said.contains("state.db is missing or out of order"), "{said}");
        let (_dir, said) = packed(|tar| {
            put(tar, META, &text(9));
            put(tar, STATE, b"x");
        });
        assert!(said.contains("size of state.db differs"), "{said}");
        let (_dir, said) = packed(|tar| {
            put(tar, META, &text(1));
            put(tar, STATE, b"x");
            put(tar, "more", b"x");
        });
        assert!(said.contains("an unexpected file"), "{said}");
        let (_dir, said) = packed(|tar| put(tar, META, &text(1)));
        assert!(said.contains("state.db is missing or out of order"), "{said}");
    }

    proptest! {
        #![proptest_config(cases(128))]

        #[test]
        fn a_corrupt_archive_is_rejected(change in any::<(prop::sample::Index, u8)>(), cut in any::<bool>()) {
            let content: Vec<u8> = (0..3_000_u32).flat_map(|n| n.wrapping_mul(2_654_435_761).to_le_bytes()).collect();
            let (_dir, archive, target) = written(&content, meta());
            let mut bytes = std::fs::read(&archive).unwrap();
            let at = change.0.index(bytes.len());
            if cut {
                bytes.truncate(at);
            } else {
                bytes[at] ^= change.1 | 1;
            }
            std::fs::write(&archive, &bytes).unwrap();
            // Some changes make no difference: the gzip header has unused bytes, and there are several ways to compress
            // the same data.
            if let Ok(found) = read(&archive, &target) {
                prop_assert_eq!(found, Meta { state_bytes: content.len() as u64, ..meta() });
                prop_assert!(std::fs::read(target).unwrap() == content, "byte {} of {}", at, bytes.len());
            }
        }

        #[test]
        fn any_description_is_read_or_rejected(
            text in almost(Just(()).prop_map(|()| serde_json::to_vec(&meta()).unwrap())),
        ) {
            let _ = tar_gz::parse::<Meta>(META, &text, FORMAT);
        }
    }
}
