//! Locates and replaces the SQLite state file, `state-N.db`. The pointer file `current` names it, so a snapshot is
//! installed with one atomic rename.

pub(crate) mod files;

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use crate::support::errors::ignore_missing;
#[cfg(test)]
use crate::tests::power_loss::files as disk;
#[cfg(not(test))]
use files as disk;

const POINTER: &str = "current";

/// The present state file; the first one if the folder has none yet.
pub(crate) fn current(dir: &Path) -> io::Result<PathBuf> {
    if let Some((generation, _)) = read_pointer(dir)? {
        return Ok(dir.join(generation_name(generation)));
    }
    // `current` is written before the first state file.
    for entry in fs::read_dir(dir)? {
        let name = entry?.file_name();
        if name.to_str().is_some_and(is_state) {
            let what = format!("the file {POINTER}, which names the active state file, is missing next to {name:?}");
            return Err(io::Error::new(io::ErrorKind::InvalidData, what));
        }
    }
    point_to(dir, 1, 0)?;
    Ok(dir.join(generation_name(1)))
}

/// The present state file, if there is one.
pub(crate) fn existing(dir: &Path) -> io::Result<Option<PathBuf>> {
    Ok(read_pointer(dir)?.map(|(generation, _)| dir.join(generation_name(generation))))
}

/// The log index of the snapshot with which the present state file began; 0 if the file began empty.
pub(crate) fn snapshot_index(dir: &Path) -> io::Result<u64> {
    Ok(read_pointer(dir)?.map_or(0, |(_, snapshot)| snapshot))
}

/// A file under the name of the next state file.
pub(crate) struct Staged {
    dir: PathBuf,
    generation: u64,
    snapshot: u64,
}

/// Replaces the present state file with `file`, and returns its new path. `file` must be a complete SQLite file in
/// `dir`, with the snapshot of the log index `snapshot`. The caller removes the old file with [`remove`], because
/// connections may still use it.
pub(crate) fn install(dir: &Path, file: &Path, snapshot: u64) -> io::Result<PathBuf> {
    stage(dir, file, snapshot)?.activate()
}

/// The first half of [`install`]. After an error, `file` still has its name.
pub(crate) fn stage(dir: &Path, file: &Path, snapshot: u64) -> io::Result<Staged> {
    let generation = read_pointer(dir)?.map_or(0, |(generation, _)| generation) + 1;
    let path = dir.join(generation_name(generation));
    remove(&path)?;
    disk::sync(file).map_err(permanent)?;
    disk::rename(file, &path)?;
    Ok(Staged { dir: dir.to_owned(), generation, snapshot })
}

impl Staged {
    /// The second half of [`install`]. It can be repeated.
    pub fn activate(&self) -> io::Result<PathBuf> {
        sync_dir(&self.dir).map_err(permanent)?;
        point_to(&self.dir, self.generation, self.snapshot)?;
        Ok(self.dir.join(generation_name(self.generation)))
    }
}

/// Hides the kind of a failed sync, so that no caller takes it for a shortage and repeats it.
fn permanent(error: io::Error) -> io::Error {
    io::Error::other(format!("a sync has failed: {error}"))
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
    fs::OpenOptions::new().write(true).open(with_suffix(path, "-wal"))?.set_len(bytes)
}

/// Removes all other state files, and what interrupted snapshots left.
pub(crate) fn remove_others(dir: &Path) -> io::Result<()> {
    let current = current(dir)?;
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        if (is_state(name) && path != current) || name.starts_with("snapshot-") {
            remove(&path)?;
        }
    }
    Ok(())
}

/// Brings all committed transactions onto stable storage. A checkpoint has already synced its pages in the state file,
/// so this function syncs the write-ahead log. It must not open the state file itself, because closing it would drop
/// SQLite's locks on the file.
pub(crate) fn sync(path: &Path) -> io::Result<()> {
    ignore_missing(disk::sync(&with_suffix(path, "-wal"))).map_err(permanent)?;
    // SQLite does not sync the name of a write-ahead log that an earlier process has created.
    path.parent().map_or(Ok(()), sync_dir).map_err(permanent)
}

/// Syncs the folder, so that names created or renamed in it survive a power loss.
pub(crate) fn sync_dir(dir: &Path) -> io::Result<()> {
    disk::sync_dir(dir)
}

/// The present generation, and the log index of the snapshot with which it began.
fn read_pointer(dir: &Path) -> io::Result<Option<(u64, u64)>> {
    let text = match fs::read_to_string(dir.join(POINTER)) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    let mut words = text.split_whitespace();
    let generation = words.next().and_then(|name| name.strip_prefix("state-")?.strip_suffix(".db")?.parse().ok());
    match (generation, words.next().unwrap_or("0").parse(), words.next()) {
        (Some(generation), Ok(snapshot), None) => Ok(Some((generation, snapshot))),
        _ => {
            let what = format!("the file {POINTER} names no state file: {text:?}");
            Err(io::Error::new(io::ErrorKind::InvalidData, what))
        }
    }
}

fn point_to(dir: &Path, generation: u64, snapshot: u64) -> io::Result<()> {
    let temporary = dir.join("current.tmp");
    disk::write(&temporary, &format!("{} {snapshot}\n", generation_name(generation)))?;
    disk::sync(&temporary)?;
    disk::rename(&temporary, &dir.join(POINTER))?;
    sync_dir(dir)
}

fn generation_name(generation: u64) -> String {
    format!("state-{generation}.db")
}

fn is_state(name: &str) -> bool {
    name.starts_with("state-") && name.ends_with(".db")
}

/// Removes a state file, and SQLite's files beside it.
pub(crate) fn remove(path: &Path) -> io::Result<()> {
    for path in [path.to_owned(), with_suffix(path, "-wal"), with_suffix(path, "-shm")] {
        ignore_missing(disk::remove(&path))?;
    }
    Ok(())
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    PathBuf::from(name)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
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
        fn any_pointer_names_a_state_file_here_or_is_refused(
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
