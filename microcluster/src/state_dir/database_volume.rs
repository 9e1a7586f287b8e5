//! Moves and removes the database. If `database/` is a mount point or a link, the directory itself has to stay: its
//! content is moved instead, and former databases are kept inside it, on the same volume.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use microcluster_db::internal::free_bytes;

use super::StateDir;
use super::files::{FileError, Links, MODE_PUBLIC, StagedFile, failed, remove_directory, remove_file, sync_directory};
use crate::state_files;

/// Collects the content of a volume, until one rename completes the move.
const MOVING: &str = state_files::MOVING;
/// What belongs to the database; a volume may hold other files. The log comes first, because no member starts without
/// it.
const CONTENT: [&str; 6] = [
    state_files::LOG,
    state_files::STATE,
    state_files::DAEMON_CONFIG,
    state_files::CONDEMNED,
    state_files::CONDEMNED_FOR_DAMAGE,
    state_files::DIVERGED,
];

impl StateDir {
    /// Whether there is a database, or a part of one.
    pub fn has_database(&self) -> bool {
        match is_volume(&self.path) {
            true => self.is_moving_database() || !content(&self.database()).is_ok_and(|names| names.is_empty()),
            false => self.database().exists(),
        }
    }

    /// The names in `database/` that belong to the database.
    pub fn database_content(&self) -> Result<Vec<&'static str>, FileError> {
        content(&self.database())
    }

    pub(super) fn is_moving_database(&self) -> bool {
        self.database().join(MOVING).exists()
    }

    /// Moves the database to a free path in [`former_databases`]. A second call completes an interrupted one.
    pub(super) fn move_database(&self, to: &Path) -> Result<(), FileError> {
        let mut from = self.database();
        if is_volume(&self.path) {
            let moving = from.join(MOVING);
            DirBuilder::new().recursive(true).mode(0o700).create(&moving).map_err(failed("create", &moving))?;
            for name in content(&from)? {
                let (old, new) = (from.join(name), moving.join(name));
                // A start after an interruption has created it again.
                if new.exists() { remove(&old) } else { fs::rename(&old, new).map_err(failed("rename", &old)) }?;
                sync_directory(&moving).and_then(|()| sync_directory(&from))?;
            }
            from = moving;
        }
        fs::rename(&from, to).map_err(failed("rename", &from))?;
        sync_directory(&former_databases(&self.path))
    }

    pub(super) fn remove_database(&self) -> Result<(), FileError> {
        let database = self.database();
        if !is_volume(&self.path) {
            return remove_directory(&database);
        }
        content(&database)?.into_iter().chain([MOVING]).try_for_each(|name| remove(&database.join(name)))?;
        sync_directory(&database)
    }

    /// Fails unless [`StateDir::replace_database`] has space for `new`. On a volume, it removes the old database first.
    pub fn check_space_to_replace(&self, new: &Path) -> Result<(), FileError> {
        let database = self.database();
        if !is_volume(&self.path) {
            return Ok(());
        }
        let freed: u64 = content(&database)?.into_iter().map(|name| bytes_in(&database.join(name))).sum();
        match self.free_database_bytes()?.saturating_add(freed) >= bytes_in(new) {
            true => Ok(()),
            false => Err(failed("copy the new database to", &database)(io::ErrorKind::StorageFull.into())),
        }
    }

    /// The free space on the disk of the database.
    pub fn free_database_bytes(&self) -> Result<u64, FileError> {
        let disk = former_databases(&self.path);
        free_bytes(&self.database().join(state_files::STATE))
            .or_else(|_| free_bytes(&disk))
            .map_err(failed("measure", &disk))
    }

    /// The space that a rebuild would have, after it has removed the last one's corrupt files. Fails if the disk
    /// rejects writes for another reason than space.
    pub fn space_for_rebuild(&self) -> Result<u64, FileError> {
        match StagedFile::write(&former_databases(&self.path).join("probe"), b"\n", MODE_PUBLIC, Links::Replace) {
            Err(error) if error.source.kind() != io::ErrorKind::StorageFull => Err(error),
            _ => {
                let freed = self.irreplaceable_database()?.map_or_else(|| bytes_in(&self.corrupt_database()), |_| 0);
                Ok(self.free_database_bytes()?.saturating_add(freed))
            }
        }
    }

    /// Puts the directory `new` in place of the database. `trash` is a free path next to `new`, which the caller
    /// removes. After an interruption, call this again if `new` still exists.
    pub fn replace_database(&self, new: &Path, trash: &Path) -> Result<(), FileError> {
        let rename = |from: &Path, to: &Path| {
            fs::rename(from, to).map_err(failed("rename", from))?;
            trash.parent().into_iter().chain([self.path()]).try_for_each(sync_directory)
        };
        let database = self.database();
        if is_volume(&self.path) {
            self.remove_database()?;
            copy_content(new, &database).map_err(failed("copy the new database to", &database))?;
            return rename(new, trash);
        }
        if database.exists() {
            rename(&database, trash)?;
        }
        rename(new, &database)
    }
}

/// The directory in which a rebuild or a reset leaves the database of a state directory.
pub(super) fn former_databases(state_dir: &Path) -> PathBuf {
    if is_volume(state_dir) { state_dir.join(state_files::DATABASE) } else { state_dir.to_owned() }
}

fn is_volume(state_dir: &Path) -> bool {
    is_mount_or_link(&state_dir.join(state_files::DATABASE))
}

pub(super) fn is_mount_or_link(dir: &Path) -> bool {
    // Device numbers do not reveal a bind mount. Linux rejects a rename across mounts before it looks for the file.
    let is_mounted = || {
        let renamed = fs::rename(dir.join(".absent"), dir.with_file_name(".absent"));
        renamed.is_err_and(|error| error.kind() == io::ErrorKind::CrossesDevices)
    };
    dir.is_dir() && (dir.is_symlink() || is_mounted())
}

/// Those of [`CONTENT`] that a volume has.
fn content(volume: &Path) -> Result<Vec<&'static str>, FileError> {
    let existing = |name| volume.join(name).try_exists().map(|exists| exists.then_some(name)).transpose();
    CONTENT.into_iter().filter_map(existing).collect::<io::Result<_>>().map_err(failed("read", volume))
}

/// The size of a file or of a directory's content, without what cannot be measured.
fn bytes_in(path: &Path) -> u64 {
    match path.symlink_metadata() {
        Ok(found) if found.is_dir() => {
            fs::read_dir(path).into_iter().flatten().flatten().map(|it| bytes_in(&it.path())).sum()
        }
        found => found.map_or(0, |file| file.len()),
    }
}

fn remove(path: &Path) -> Result<(), FileError> {
    if path.is_dir() { remove_directory(path) } else { remove_file(path) }
}

fn copy_content(from: &Path, to: &Path) -> io::Result<()> {
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let copy = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            DirBuilder::new().mode(0o700).create(&copy)?;
            copy_content(&entry.path(), &copy)?;
        } else {
            fs::copy(entry.path(), &copy)?;
            File::open(copy)?.sync_all()?;
        }
    }
    File::open(to)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::super::tests::files;
    use super::*;

    #[test]
    fn a_linked_database_stays_on_its_volume() {
        let (parent, volume) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let dir = StateDir::open(parent.path()).unwrap();
        std::os::unix::fs::symlink(volume.path(), dir.database()).unwrap();
        let put = |directory: PathBuf, text: &str| {
            fs::create_dir_all(&directory).unwrap();
            fs::write(directory.join("file"), text).unwrap();
        };
        let text = |directory: &str| fs::read_to_string(volume.path().join(directory).join("file")).unwrap();
        put(dir.database().join("unrelated"), "the operator's");
        assert!(!dir.has_database());

        // An interrupted move, and a start after it.
        put(dir.database().join(MOVING).join("log"), "old");
        put(dir.database().join("state"), "old");
        put(dir.database().join("log"), "empty");
        dir.set_aside_corrupt_database().unwrap();
        assert_eq!([text("database.damaged/log"), text("database.damaged/state")], ["old"; 2]);

        put(parent.path().join("new/log"), "recovered");
        dir.replace_database(&parent.path().join("new"), &parent.path().join("trash")).unwrap();
        dir.mark_reset_keeping_database().unwrap();
        dir.reset().unwrap();
        assert_eq!(text("database.removed/log"), "recovered");
        assert_eq!(files(volume.path()), ["database.removed", "database.removed.1", "unrelated"]);
        assert!(dir.database().is_symlink() && !dir.has_database());
    }
}
