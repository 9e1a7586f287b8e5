//! Locates and replaces the SQLite state file, `state-N.db`. The pointer file `current` names it, so a snapshot is
//! installed with one atomic rename.

use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use rusqlite::{Connection, OpenFlags};

use super::disk::corruption::verdict_of;
use super::disk::page_checksums::sidecar_of;
use super::error::WriterError;
use super::layout::STATE_PREFIX;
use super::position::read_position;
use super::work_unit::vfs;
use crate::support::disk_health::DiskHealth;
use crate::support::files::{self, File, with_suffix};
use crate::support::state_files;

pub(crate) use super::journal_mode::set_journal_mode;
pub(crate) use crate::support::bulk_io::remove_database as remove;

const POINTER: &str = state_files::CURRENT;

/// The present state file; the first one if the folder has none yet.
pub(crate) fn current(dir: &Path) -> io::Result<PathBuf> {
    let names = fs::read_dir(dir)?.map(|entry| Ok(entry?.file_name())).collect::<io::Result<Vec<_>>>()?;
    if names.iter().any(|name| name == POINTER) {
        return Ok(dir.join(generation_name(parse_pointer(&files::read_to_string(dir.join(POINTER))?)?.0)));
    }
    // `current` is written before the first state file.
    if let Some(name) = names.iter().find(|name| name.to_str().is_some_and(is_state)) {
        let what = format!("the file {POINTER}, which names the active state file, is missing next to {name:?}");
        return Err(io::Error::new(io::ErrorKind::InvalidData, what));
    }
    point_to(dir, 1, 0)?;
    files::sync(dir)?;
    Ok(dir.join(generation_name(1)))
}

/// Creates an empty state file, unless it exists.
pub(super) fn create_missing(path: &Path) -> io::Result<()> {
    match File::create_new(path) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
        _ => Ok(()),
    }
}

/// Opens an existing file of the state directory. Every connection that can write there must use this VFS, which
/// notices failed syncs.
pub(crate) fn connect(path: &Path) -> rusqlite::Result<Connection> {
    vfs::open(path, OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_NO_MUTEX, None)
}

/// The present state file, if there is one.
pub(crate) fn existing(dir: &Path) -> io::Result<Option<PathBuf>> {
    Ok(read_pointer(dir)?.map(|(generation, _)| dir.join(generation_name(generation))))
}

/// The log index of the snapshot with which the present state file began; 0 if the file began empty.
pub(crate) fn snapshot_index(dir: &Path) -> io::Result<u64> {
    Ok(parse_pointer(&files::read_to_string(dir.join(POINTER))?)?.1)
}

/// A file under the name of the next state file.
pub(crate) struct Staged {
    dir: PathBuf,
    generation: u64,
    snapshot: u64,
}

/// Replaces the present state file with `file`, and returns its new path. `file` must be a complete and synced SQLite
/// file in `dir`, with the snapshot of the log index `snapshot`. The caller removes the old file with [`remove`],
/// because connections may still use it.
pub(crate) fn install(dir: &Path, file: &Path, snapshot: u64) -> io::Result<PathBuf> {
    stage(dir, existing(dir)?.as_deref(), file, snapshot)?.activate(&DiskHealth::default())
}

/// The first half of [`install`], for the successor of `present`. After an error, `file` still has its name.
pub(crate) fn stage(dir: &Path, present: Option<&Path>, file: &Path, snapshot: u64) -> io::Result<Staged> {
    let generation = present.and_then(|path| generation_of(path.file_name()?.to_str()?)).unwrap_or(0) + 1;
    let path = dir.join(generation_name(generation));
    remove(&path)?;
    files::rename(file, &path)?;
    Ok(Staged { dir: dir.to_owned(), generation, snapshot })
}

/// Completes an [`install`] that a crash has interrupted. The staged file may be the only copy of a committed restore.
pub(super) fn complete_install(dir: &Path, health: &DiskHealth) -> Result<(), WriterError> {
    let Some((present, _)) = read_pointer(dir)? else { return Ok(()) };
    let generation = present.saturating_add(1);
    let path = dir.join(generation_name(generation));
    if path.try_exists()? {
        let snapshot = read_position(&connect(&path)?)?.last_applied.map_or(0, |log_id| log_id.index);
        Staged { dir: dir.to_owned(), generation, snapshot }.activate(health)?;
    }
    Ok(())
}

impl Staged {
    /// The second half of [`install`]. It can be repeated.
    pub fn activate(&self, health: &DiskHealth) -> io::Result<PathBuf> {
        health.open_and_sync(&self.dir)?;
        point_to(&self.dir, self.generation, self.snapshot)?;
        health.open_and_sync(&self.dir)?;
        Ok(self.dir.join(generation_name(self.generation)))
    }
}

/// The files that the writer thread has open, with their inodes if known.
#[derive(Default)]
pub struct LiveFiles(Mutex<Vec<(PathBuf, Option<u64>)>>);

impl LiveFiles {
    /// Called once the state file at `path` is open.
    pub(super) fn set(&self, path: &Path) {
        let identified = |path: PathBuf| {
            let inode = fs::metadata(&path).ok().map(|file| file.ino());
            (path, inode)
        };
        let (state, wal) = (identified(path.to_owned()), identified(with_suffix(path, "-wal")));
        *self.0.lock() = vec![state, wal, (path.with_file_name(POINTER), None)];
    }

    /// One that was deleted or replaced. Blocks.
    pub fn missing(&self) -> Option<PathBuf> {
        let files = self.0.lock().clone();
        let is_missing = |(path, inode): &(PathBuf, Option<u64>)| match fs::metadata(path) {
            Ok(file) => inode.is_some_and(|inode| inode != file.ino()),
            Err(error) => error.kind() == io::ErrorKind::NotFound,
        };
        files.into_iter().find(is_missing).map(|(path, _)| path)
    }
}

/// The size of a file; 0 if it is missing or cannot be measured.
pub(crate) fn bytes(path: &Path) -> u64 {
    fs::metadata(path).map_or(0, |file| file.len())
}

/// The size of a state file's write-ahead log.
pub(crate) fn wal_bytes(path: &Path) -> u64 {
    bytes(&with_suffix(path, "-wal"))
}

/// Shortens a state file's write-ahead log. SQLite has no locks on that file, so it may be opened and closed.
pub(crate) fn cut_wal(path: &Path, bytes: u64) -> io::Result<()> {
    files::open_for_writing(&with_suffix(path, "-wal"))?.set_len(bytes)
}

/// Removes all other state files with their checksums and verdicts, and what interrupted snapshots left.
pub(crate) fn remove_others(dir: &Path) -> io::Result<()> {
    let current = current(dir)?;
    let companions = [sidecar_of(&current), verdict_of(&current)];
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        if (is_state(name) && path != current)
            || (name.starts_with(state_files::SNAPSHOT_PREFIX) && !companions.contains(&path))
        {
            remove(&path)?;
        }
    }
    Ok(())
}

/// Brings all committed transactions onto stable storage. A checkpoint has already synced its pages in the state file,
/// so this function syncs the write-ahead log. It must not open the state file itself, because closing it would drop
/// SQLite's locks on the file. The writer thread's connection must be open.
pub(crate) fn sync(path: &Path, health: &DiskHealth) -> io::Result<()> {
    health.open_and_sync(&with_suffix(path, "-wal"))?;
    // SQLite does not sync the name of a write-ahead log that an earlier process has created.
    path.parent().map_or(Ok(()), |dir| health.open_and_sync(dir))
}

/// The present generation, and the log index of the snapshot with which it began.
fn read_pointer(dir: &Path) -> io::Result<Option<(u64, u64)>> {
    match files::read_to_string(dir.join(POINTER)) {
        Ok(text) => parse_pointer(&text).map(Some),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

fn parse_pointer(text: &str) -> io::Result<(u64, u64)> {
    let mut words = text.split_whitespace();
    match (words.next().and_then(generation_of), words.next().unwrap_or("0").parse(), words.next()) {
        (Some(generation), Ok(snapshot), None) => Ok((generation, snapshot)),
        _ => {
            let what = format!("the file {POINTER} names no state file: {text:?}");
            Err(io::Error::new(io::ErrorKind::InvalidData, what))
        }
    }
}

/// Each attempt writes the whole file, so a failed sync can be repeated. The caller syncs the directory.
fn point_to(dir: &Path, generation: u64, snapshot: u64) -> io::Result<()> {
    let temporary = dir.join(state_files::NEW_CURRENT);
    let mut file = File::create(&temporary)?;
    file.write_all(format!("{} {snapshot}\n", generation_name(generation)).as_bytes())?;
    file.sync_all()?;
    files::rename(&temporary, dir.join(POINTER))
}

fn generation_name(generation: u64) -> String {
    format!("{STATE_PREFIX}{generation}.db")
}

fn generation_of(name: &str) -> Option<u64> {
    name.strip_prefix(STATE_PREFIX)?.strip_suffix(".db")?.parse().ok()
}

pub(crate) fn is_state(name: &str) -> bool {
    name.starts_with(STATE_PREFIX) && name.ends_with(".db")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::support::fuzz::{almost, cases};

    #[test]
    fn an_installed_file_replaces_the_old_one() {
        let dir = tempfile::tempdir().unwrap();
        let first = current(dir.path()).unwrap();
        fs::write(&first, "old").unwrap();
        let incoming = dir.path().join("snapshot-in");
        fs::write(&incoming, "new").unwrap();
        let second = install(dir.path(), &incoming, 7).unwrap();
        assert_eq!(snapshot_index(dir.path()).unwrap(), 7);
        assert_eq!(current(dir.path()).unwrap(), second);
        assert_eq!(fs::read_to_string(&second).unwrap(), "new");
        fs::write(dir.path().join("snapshot-left"), "x").unwrap();
        remove_others(dir.path()).unwrap();
        assert!(!first.exists() && second.exists() && !dir.path().join("snapshot-left").exists());
    }

    #[test]
    fn a_damaged_pointer_is_named() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(POINTER), "../etc/passwd").unwrap();
        assert!(current(dir.path()).unwrap_err().to_string().contains("names no state file"));
    }

    proptest! {
        #![proptest_config(cases(256))]

        #[test]
        fn any_pointer_names_a_state_file_here_or_is_rejected(
            bytes in prop_oneof![
                almost(any::<(u64, u64)>().prop_map(|(n, snapshot)| format!("state-{n}.db {snapshot}\n").into_bytes())),
                proptest::collection::vec(any::<u8>(), 0..60),
            ],
        ) {
            let dir = tempfile::tempdir().unwrap();
            fs::write(dir.path().join(POINTER), &bytes).unwrap();
            if let Ok(path) = current(dir.path()) {
                prop_assert_eq!(path.parent(), Some(dir.path()), "{:?}", path);
            }
            let _ = snapshot_index(dir.path());
        }

        #[test]
        #[ignore = "slow"]
        fn a_pointer_is_read_as_it_was_written(generation in any::<u64>(), snapshot in any::<u64>()) {
            let dir = tempfile::tempdir().unwrap();
            point_to(dir.path(), generation, snapshot).unwrap();
            prop_assert_eq!(read_pointer(dir.path()).unwrap(), Some((generation, snapshot)));
        }
    }
}
