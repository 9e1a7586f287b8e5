//! Resets the state directory: removes the cluster's files, but keeps databases that may still be needed.

use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};

use super::database_volume::former_databases;
use super::files::{
    FileError, MODE_PUBLIC, create_directory, failed, read_file, remove_directory, remove_file, remove_temporary_files,
    stems, sync_directory, write_file,
};
use super::{BACKUP, BACKUP_PREFIX, SERVER_TRUSTED, StateDir};
use crate::config::MemberConfig;
use crate::error::Chain;
use crate::state_files;
use crate::test_breakpoints;

/// Exists while a reset is decided and not finished.
const RESET_MARKER: &str = state_files::RESETTING;
/// Content of the marker if the reset keeps the database.
const KEEP_DATABASE: &str = "keep the database";
/// Content of the marker, before the cluster's ID, if the reset also deletes scheduled backups.
const DELETE_BACKUPS: &str = "delete the backups of ";

/// Exists while the `post_remove` of this removed member is due. It contains the argument `force`.
const PENDING_POST_REMOVE: &str = state_files::PENDING_POST_REMOVE;
/// Where a reset leaves the database that it keeps.
const REMOVED: &str = state_files::REMOVED_DATABASE;
/// Where a rebuild leaves the corrupt database.
const CORRUPT: &str = state_files::DAMAGED_DATABASE;

impl StateDir {
    /// Whether a reset is decided and not finished.
    pub fn is_resetting(&self) -> bool {
        self.path.join(RESET_MARKER).exists()
    }

    /// Decides a reset. If it is interrupted, the next start finishes it.
    pub fn mark_reset(&self) -> Result<(), FileError> {
        write_file(&self.path.join(RESET_MARKER), b"", MODE_PUBLIC)
    }

    /// Decides a reset that moves the database to [`kept_database`](Self::kept_database).
    pub fn mark_reset_keeping_database(&self) -> Result<(), FileError> {
        write_file(&self.path.join(RESET_MARKER), KEEP_DATABASE.as_bytes(), MODE_PUBLIC)
    }

    /// Decides a reset that also deletes the scheduled backups of the cluster with this ID, which must live on.
    pub fn mark_reset_deleting_backups(&self, cluster: &str) -> Result<(), FileError> {
        write_file(&self.path.join(RESET_MARKER), format!("{DELETE_BACKUPS}{cluster}").as_bytes(), MODE_PUBLIC)
    }

    /// The argument `force` of this member's own `post_remove`, if that hook is due.
    pub fn pending_post_remove(&self) -> Result<Option<bool>, FileError> {
        Ok(read_file(&self.path.join(PENDING_POST_REMOVE))?.map(|force| force != "false"))
    }

    /// Records the value of [`StateDir::pending_post_remove`]. It survives a reset.
    pub fn set_pending_post_remove(&self, force: Option<bool>) -> Result<(), FileError> {
        let path = self.path.join(PENDING_POST_REMOVE);
        match force {
            Some(force) => write_file(&path, force.to_string().as_bytes(), MODE_PUBLIC),
            None if path.exists() => remove_file(&path).and_then(|()| sync_directory(&self.path)),
            None => Ok(()),
        }
    }

    /// Removes everything that belongs to a cluster; the member's own key pair stays until the next bootstrap or join.
    /// The next start finishes an interrupted reset, because half of a member must not come back.
    pub fn reset(&self) -> Result<(), FileError> {
        let marker = self.path.join(RESET_MARKER);
        let decided = read_file(&marker)?;
        if decided.is_none() {
            self.mark_reset()?;
        }
        let keeps_database = decided.as_deref() == Some(KEEP_DATABASE);
        if keeps_database {
            self.keep_databases()?;
        }
        let _locked = self.lock_key_pairs();
        self.keep_server_addresses()?;
        remove_file(&self.daemon_config())?;
        test_breakpoints::reached("configuration removed", &self.path);
        remove_file(&self.join_record())?;
        remove_file(&self.known_members())?;
        remove_file(&self.rebuild_count())?;
        remove_file(&self.path.join(state_files::DIVERGED_REBUILDS))?;
        for file in [self.recovery_archive(), self.rejected_archive(), self.last_recovery(), self.former_pairs()] {
            remove_file(&file)?;
        }
        // Backups hold the cluster's key, as the database does, so they are kept together.
        if !keeps_database {
            self.remove_backups()?;
        }
        if let Some(cluster) = decided.as_deref().and_then(|marker| marker.strip_prefix(DELETE_BACKUPS))
            && let Err(error) = self.remove_scheduled_backups(cluster)
        {
            // No later start could finish the reset.
            let dir = self.path.join(state_files::BACKUPS);
            tracing::error!(dir = %dir.display(), %error, "a reset has left scheduled backups; remove them by hand");
        }
        self.remove_cluster_key_pairs()?;
        for directory in [&self.certificates(), &*self.path] {
            remove_temporary_files(directory).map_err(failed("clear", directory))?;
        }
        let recovery = [self.recovering(), self.recovered()];
        self.remove_database()?;
        for directory in
            [self.truststore(), self.corrupt_database()].into_iter().chain(recovery).chain(self.older_databases()?)
        {
            remove_directory(&directory)?;
        }
        test_breakpoints::reached("database removed", &self.path);
        let truststore = self.truststore();
        create_directory(&truststore).map_err(failed("create", &truststore))?;
        sync_directory(&self.path)?;
        remove_file(&marker)?;
        sync_directory(&self.path)
    }

    /// The addresses of the servers belong to the machine. An unreadable configuration must not prevent a reset.
    fn keep_server_addresses(&self) -> Result<(), FileError> {
        let config = || -> Result<Option<MemberConfig>, Box<dyn Error>> {
            Ok(read_file(&self.daemon_config())?.map(|text| crate::yaml::from_str(&text)).transpose()?)
        };
        let config = config().unwrap_or_else(|error| {
            let error = Chain(&*error);
            tracing::warn!(%error, "cannot read daemon.yaml; repeat `microctl servers set` for additional servers");
            None
        });
        let Some(config) = config.filter(|config| !config.servers.is_empty()) else { return Ok(()) };
        let path = self.pre_init_servers();
        let text = crate::yaml::to_string(&config.servers).map_err(std::io::Error::other);
        write_file(&path, text.map_err(failed("write", &path))?.as_bytes(), MODE_PUBLIC)
    }

    /// Moves the database out of the reach of every reset. A corrupt one is moved, too, because it may have data that
    /// only this member had.
    fn keep_databases(&self) -> Result<(), FileError> {
        if self.has_database() {
            self.move_database(&self.kept_database())?;
        }
        for corrupt in [self.corrupt_database()].into_iter().filter(|it| it.exists()).chain(self.older_databases()?) {
            fs::rename(&corrupt, self.kept_database()).map_err(failed("rename", &corrupt))?;
            sync_directory(&former_databases(&self.path))?;
        }
        Ok(())
    }

    fn remove_backups(&self) -> Result<(), FileError> {
        for backup in stems(&self.path, BACKUP)?.iter().filter(|name| name.starts_with(BACKUP_PREFIX)) {
            remove_file(&self.path.join(format!("{backup}.{BACKUP}")))?;
        }
        Ok(())
    }

    fn remove_cluster_key_pairs(&self) -> Result<(), FileError> {
        for server in self.shared_key_pairs()? {
            let paths = self.key_pair(&server);
            match paths.remove() {
                // No later start could finish the reset. The server reports the files that remain.
                Err(error) if paths.check_replaceable().is_err() => {
                    tracing::error!(server, error = %Chain(&error), "a reset has left a file; remove it by hand");
                }
                removed => removed?,
            }
        }
        remove_file(&self.trust_file())?;
        // A rename needs no disk space.
        let trusted = self.key_pair(SERVER_TRUSTED).certificate;
        if trusted.is_file() {
            fs::rename(&trusted, self.retired_certificate()).map_err(failed("rename", &trusted))?;
        }
        ["cluster", SERVER_TRUSTED].into_iter().try_for_each(|name| self.key_pair(name).remove())
    }

    /// Where the next reset leaves the database that it keeps.
    pub fn kept_database(&self) -> PathBuf {
        kept_database(&self.path)
    }

    /// Where a rebuild leaves the corrupt database.
    pub fn corrupt_database(&self) -> PathBuf {
        former_databases(&self.path).join(CORRUPT)
    }

    /// Moves a corrupt database, if there is one, to `database.damaged`, where an operator can examine it. Replaces an
    /// earlier one, unless that had diverged.
    pub fn set_aside_corrupt_database(&self) -> Result<(), FileError> {
        let (database, aside) = (self.database(), self.corrupt_database());
        if self.has_database() {
            let has_log = fs::read_dir(database.join(state_files::LOG)).is_ok_and(|mut files| files.next().is_some());
            if aside.exists() && !has_log && !self.is_moving_database() {
                // A start after the first move has made this empty database.
                self.remove_database()?;
            } else {
                self.retire_corrupt_database()?;
                self.move_database(&aside)?;
            }
        }
        sync_directory(&self.path)
    }
}

/// Where the next reset of a state directory leaves the database that it keeps: the first free path of
/// `database.removed`, `database.removed.1`, `.2` and so on.
pub(crate) fn kept_database(state_dir: &Path) -> PathBuf {
    let parent = former_databases(state_dir);
    let numbered = (1..).map(|number: u32| parent.join(format!("{REMOVED}.{number}")));
    let mut places = std::iter::once(parent.join(REMOVED)).chain(numbered);
    // The search ends, because there are more numbers than files in a folder.
    places.find(|place| !place.exists()).unwrap_or_else(|| parent.join(REMOVED))
}

#[cfg(test)]
mod tests {
    use super::super::files::MODE_SECRET;
    use super::super::tests::files;
    use super::*;

    #[test]
    fn reset_keeps_only_the_identity() {
        let parent = tempfile::tempdir().unwrap();
        let dir = StateDir::open(parent.path()).unwrap();
        for name in ["server", "cluster", "own", "shared"] {
            let paths = dir.key_pair(name);
            write_file(&paths.certificate, b"c", MODE_PUBLIC).unwrap();
            write_file(&paths.key, b"k", MODE_SECRET).unwrap();
            write_file(&paths.authority, b"a", MODE_PUBLIC).unwrap();
        }
        write_file(&dir.key_pair("shared").shared, b"", MODE_PUBLIC).unwrap();
        fs::write(dir.path().join(".cluster.key.new"), "half").unwrap();
        write_file(&dir.daemon_config(), b"name: c1", MODE_PUBLIC).unwrap();
        let recovered = [dir.recovery_archive(), dir.rejected_archive(), dir.last_recovery(), dir.backup("2026")];
        for file in recovered.into_iter().chain([dir.join_record(), dir.known_members()]) {
            write_file(&file, b"{}", MODE_SECRET).unwrap();
        }
        write_file(&dir.truststore().join("c1.yaml"), b"x", MODE_PUBLIC).unwrap();
        fs::create_dir_all(dir.database().join("log")).unwrap();
        dir.reset().unwrap();
        let left = ["certificates", "daemon.lock", "server.ca", "server.crt", "server.key", "truststore"];
        assert_eq!(files(dir.path()), left);
        assert_eq!(files(&dir.certificates()), ["own.ca", "own.crt", "own.key"], "the operator's own pair stays");
        assert_eq!(files(&dir.truststore()), [""; 0]);
        assert!(!dir.is_resetting());
    }

    #[test]
    fn repeated_resets_keep_every_database() {
        let parent = tempfile::tempdir().unwrap();
        let dir = StateDir::open(parent.path()).unwrap();
        let kept = |folder: &str| fs::read_to_string(dir.path().join(folder).join("log")).unwrap();
        write_file(&dir.backup("2026"), b"x", MODE_SECRET).unwrap();
        for (content, folder) in [("first", "database.removed"), ("second", "database.removed.1")] {
            fs::create_dir_all(dir.database()).unwrap();
            fs::write(dir.database().join("log"), content).unwrap();
            dir.mark_reset_keeping_database().unwrap();
            // Interrupted after the first step, and begun again.
            dir.reset().unwrap();
            dir.mark_reset_keeping_database().unwrap();
            dir.reset().unwrap();
            assert_eq!(kept(folder), content);
            assert!(!dir.database().exists() && !dir.is_resetting());
            assert!(dir.backup("2026").exists());
        }
        fs::create_dir_all(dir.database()).unwrap();
        dir.reset().unwrap();
        assert!(!dir.database().exists() && !dir.backup("2026").exists());
        assert_eq!([kept("database.removed"), kept("database.removed.1")], ["first", "second"], "both stay");
    }
}
