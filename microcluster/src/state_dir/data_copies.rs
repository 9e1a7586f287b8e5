//! The copies of a cluster's data that a reset leaves: kept databases, and backups.
//!
//! Only the default directory of scheduled backups is ever changed, and only if it is part of the state directory. A
//! mount, a link or another directory may be shared with other machines, or may hang, so it is only named.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use microcluster_client::BackupDescription;
use rustix::fs::Access;
use serde::Deserialize;

use super::database_volume::{former_databases, is_mount_or_link};
use super::files::{read_file, remove_temporary_files};
use super::{BACKUP_PREFIX, StateDir};
use crate::state_files;
use crate::support::tar_gz;

/// The part of `last_backup.json` that names the directory.
#[derive(Deserialize)]
struct LastBackup {
    dir: PathBuf,
}

impl StateDir {
    /// The copies that stay after a reset that deletes the database, and the backups of the cluster with this ID.
    pub fn copies_after_deletion(&self, cluster: Option<&str>) -> Vec<PathBuf> {
        let may_delete = |dir: &Path| rustix::fs::access(dir, Access::WRITE_OK).is_ok();
        let is_deleted = |file: &Path| {
            let is_of_cluster = |cluster| is_unfinished(file) || is_backup_of(cluster, file);
            file.parent().is_some_and(may_delete) && cluster.is_some_and(is_of_cluster)
        };
        [kept_databases(&self.path), scheduled_backups(&self.path, is_deleted)].concat()
    }

    /// Deletes the backups of the cluster with this ID from the default directory.
    pub(super) fn remove_scheduled_backups(&self, cluster: &str) -> io::Result<()> {
        let dir = self.path.join(state_files::BACKUPS);
        if is_elsewhere(&dir) || !dir.try_exists()? {
            return Ok(());
        }
        // First, so that a cancelled backup cannot get its final name after the listing.
        remove_temporary_files(&dir)?;
        entries(&dir)?.iter().filter(|file| is_backup_of(cluster, file)).try_for_each(fs::remove_file)?;
        File::open(dir)?.sync_all()
    }
}

/// The copies that the machine of a daemon without a cluster has.
pub(crate) fn data_copies(state_dir: &Path) -> Vec<PathBuf> {
    [kept_databases(state_dir), with_prefix(state_dir, BACKUP_PREFIX), scheduled_backups(state_dir, |_| false)].concat()
}

fn kept_databases(state_dir: &Path) -> Vec<PathBuf> {
    with_prefix(&former_databases(state_dir), state_files::REMOVED_DATABASE)
}

/// The files in the default directory, or that directory if it cannot be listed, and any other one that was in use.
fn scheduled_backups(state_dir: &Path, is_deleted: impl Fn(&Path) -> bool) -> Vec<PathBuf> {
    let default = state_dir.join(state_files::BACKUPS);
    let mut copies = match (!is_elsewhere(&default)).then(|| entries(&default)) {
        Some(Ok(files)) => files.into_iter().filter(|file| !is_deleted(file)).collect(),
        Some(Err(error)) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        Some(Err(_)) | None => vec![default.clone()],
    };
    // The daemon records the default directory with a canonical path.
    let recorded_default = state_dir.canonicalize().map_or(default, |dir| dir.join(state_files::BACKUPS));
    let record = read_file(&state_dir.join(state_files::LAST_BACKUP)).ok().flatten();
    let last = record.and_then(|text| serde_json::from_str::<LastBackup>(&text).ok());
    copies.extend(last.map(|last| last.dir).filter(|dir| *dir != recorded_default));
    copies
}

/// Whether a directory is a mount point or a link.
fn is_elsewhere(dir: &Path) -> bool {
    // Unlike the portable check, this does not wait for the server of a network share.
    #[cfg(target_os = "linux")]
    {
        use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags, statx};
        let flags = AtFlags::SYMLINK_NOFOLLOW | AtFlags::NO_AUTOMOUNT | AtFlags::STATX_DONT_SYNC;
        let found = statx(CWD, dir, flags, StatxFlags::TYPE);
        if found.is_ok_and(|found| found.stx_attributes.contains(StatxAttributes::MOUNT_ROOT)) {
            return true;
        }
    }
    dir.is_symlink() || is_mount_or_link(dir)
}

/// Whether a regular file is a backup of the cluster with this ID, from before or after any recovery.
fn is_backup_of(cluster: &str, file: &Path) -> bool {
    let owner = || {
        let archive = tar_gz::unzipped(File::open(file).ok()?);
        tar_gz::describe::<BackupDescription>(archive, tar_gz::BACKUP_DESCRIPTION, tar_gz::BACKUP_FORMAT).ok()?.owner
    };
    is_regular(file) && owner().is_some_and(|owner| owner.split('/').next() == Some(cluster))
}

fn is_unfinished(file: &Path) -> bool {
    is_regular(file) && file.file_name().is_some_and(super::files::is_temporary)
}

fn is_regular(file: &Path) -> bool {
    file.symlink_metadata().is_ok_and(|file| file.is_file())
}

fn with_prefix(dir: &Path, prefix: &str) -> Vec<PathBuf> {
    let mut paths = entries(dir).unwrap_or_default();
    paths.retain(|path| path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(prefix.as_bytes())));
    paths
}

fn entries(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = fs::read_dir(dir)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    paths.sort();
    Ok(paths)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use flate2::Compression;
    use flate2::write::GzEncoder;
    use microcluster_client::{Fingerprint, Timestamp};

    use super::*;

    fn write_backup(path: &Path, owner: Option<&str>) {
        let (name, certificate) = ("c1".parse().unwrap(), Fingerprint::of_der(b"a"));
        let mut description = BackupDescription::new(tar_gz::BACKUP_FORMAT, Timestamp::now(), name, certificate);
        description.owner = owner.map(str::to_owned);
        let (text, mut header) = (serde_json::to_vec(&description).unwrap(), tar::Header::new_gnu());
        header.set_size(text.len() as u64);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        let mut archive = tar::Builder::new(GzEncoder::new(File::create(path).unwrap(), Compression::fast()));
        archive.append_data(&mut header, tar_gz::BACKUP_DESCRIPTION, &text[..]).unwrap();
        archive.into_inner().unwrap().finish().unwrap();
    }

    /// Resets the directory as a removal from the cluster `a` does, and returns the copies that it has announced.
    fn delete_data(dir: &StateDir) -> Vec<PathBuf> {
        let announced = dir.copies_after_deletion(Some("a"));
        dir.mark_reset_deleting_backups("a").unwrap();
        dir.reset().unwrap();
        assert_eq!(announced, data_copies(dir.path()));
        announced
    }

    #[test]
    fn only_the_backups_of_the_cluster_are_deleted() {
        let parent = tempfile::tempdir().unwrap();
        let dir = StateDir::open(parent.path()).unwrap();
        assert_eq!(delete_data(&dir), [] as [PathBuf; 0]);
        let backups = dir.path().join("backups");
        let owners = [("new", Some("a/1")), ("old", Some("a/0")), ("other", Some("ab/0")), ("unknown", None)];
        owners.into_iter().for_each(|(file, owner)| write_backup(&backups.join(file), owner));
        write_backup(&dir.path().join("manual"), Some("a/1"));
        symlink("../manual", backups.join("link")).unwrap();
        for file in [backups.join(".c1.tar.gz.new"), backups.join("notes"), dir.backup("2026")] {
            fs::write(file, "text").unwrap();
        }
        fs::create_dir(dir.kept_database()).unwrap();
        fs::write(dir.path().join("last_backup.json"), serde_json::json!({"dir": backups}).to_string()).unwrap();
        let kept = ["database.removed", "backups/link", "backups/notes", "backups/other", "backups/unknown"];
        assert_eq!(delete_data(&dir), kept.map(|path| dir.path().join(path)));
    }

    #[test]
    fn a_linked_or_another_directory_is_only_named() {
        let (parent, share) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let dir = StateDir::open(parent.path()).unwrap();
        write_backup(&share.path().join("own"), Some("a/0"));
        fs::write(dir.path().join("last_backup.json"), serde_json::json!({"dir": share.path()}).to_string()).unwrap();
        assert_eq!(delete_data(&dir), [share.path()]);
        symlink(share.path(), dir.path().join("backups")).unwrap();
        assert_eq!(delete_data(&dir), [&dir.path().join("backups"), share.path()]);
        assert!(share.path().join("own").exists());
        assert!(is_elsewhere(Path::new("/proc")) && !is_elsewhere(&dir.truststore()));
    }

    #[test]
    fn a_reset_by_an_operator_keeps_the_backups() {
        let parent = tempfile::tempdir().unwrap();
        let dir = StateDir::open(parent.path()).unwrap();
        let backup = dir.path().join("backups/own");
        write_backup(&backup, Some("a/0"));
        dir.mark_reset().unwrap();
        dir.reset().unwrap();
        assert_eq!(data_copies(dir.path()), [backup]);
    }
}
