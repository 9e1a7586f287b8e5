//! The staging directory of a recovery, and the steps that move its files into place.

use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use crate::config::MemberConfig;
use crate::db::offline_recovery::{RecoveryId, link_replaced};
use crate::state_dir::{
    FileError, MODE_PUBLIC, StateDir, failed, remove_directory, remove_file, sync_directory, write_file,
};
use crate::state_files;

/// Holds the old database until it is removed.
const REPLACED: &str = "replaced";

/// The folder of a recovery that is not decided. Dropping this removes the folder.
#[derive(Debug)]
pub(super) struct Staging(PathBuf);

impl Staging {
    /// Creates the folder, in place of one that a crash has left.
    pub fn begin(dir: &StateDir) -> Result<Staging, FileError> {
        let path = dir.recovering();
        remove_directory(&path)?;
        DirBuilder::new().mode(0o700).create(&path).map_err(failed("create", &path))?;
        Ok(Staging(path))
    }

    /// The new database.
    pub fn database(&self) -> PathBuf {
        self.0.join(state_files::DATABASE)
    }

    /// The archive for the other members.
    pub fn archive(&self) -> PathBuf {
        self.0.join(state_files::RECOVERY_ARCHIVE)
    }

    /// Writes the new configuration of the member.
    pub fn put_config(&self, config: &MemberConfig) -> Result<(), FileError> {
        let path = self.0.join(state_files::DAEMON_CONFIG);
        let text = crate::yaml::to_string(config).map_err(|e| failed("write", &path)(std::io::Error::other(e)))?;
        // With a copy next to the database, as every member has it.
        write_file(&self.database().join(state_files::DAEMON_CONFIG), text.as_bytes(), MODE_PUBLIC)?;
        write_file(&path, text.as_bytes(), MODE_PUBLIC)
    }

    /// Writes which recovery the new database comes from.
    pub fn put_mark(&self, recovery: RecoveryId) -> Result<(), FileError> {
        let path = self.0.join(state_files::LAST_RECOVERY);
        let text = serde_json::to_vec(&recovery).map_err(|e| failed("write", &path)(e.into()))?;
        write_file(&path, &text, MODE_PUBLIC)
    }

    /// Keeps the tables for `restore --undo`. They are in the backup too, so a failure must not prevent the recovery.
    pub fn put_replaced_tables(&self, dir: &StateDir) {
        if let Err(error) = link_replaced(&dir.database(), &self.database()) {
            tracing::warn!(%error, "the tables that the last restore replaced are only in the backup of the database");
        }
    }

    /// Decides the recovery. All files in the folder must be complete and on stable storage. The caller then runs
    /// [`finish`]. After an error nothing is decided.
    pub fn decide(self, dir: &StateDir) -> Result<(), FileError> {
        dir.check_space_to_replace(&self.database())?;
        sync_directory(&self.0)?;
        fs::rename(&self.0, dir.recovered()).map_err(failed("rename", &self.0))
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        // Fails after the decision, which has renamed the folder. The next start removes what else is left.
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// Finishes a recovery that is decided, and removes one that is not. Idempotent, also after a crash.
pub(crate) fn finish(dir: &StateDir) -> Result<(), FileError> {
    remove_directory(&dir.recovering())?;
    let recovered = dir.recovered();
    if !recovered.exists() {
        return Ok(());
    }
    // The rename that decides the recovery must be on stable storage before anything else changes.
    sync_directory(dir.path())?;
    if recovered.join(state_files::DATABASE).exists() {
        dir.replace_database(&recovered.join(state_files::DATABASE), &recovered.join(REPLACED))?;
    }
    // The recovery takes the place of a rebuild that was under way.
    remove_file(&dir.join_record())?;
    let places = [
        (state_files::DAEMON_CONFIG, dir.daemon_config()),
        (state_files::RECOVERY_ARCHIVE, dir.recovery_archive()),
        (state_files::LAST_RECOVERY, dir.last_recovery()),
    ];
    for (name, place) in places {
        if recovered.join(name).exists() {
            move_into(&recovered.join(name), &place, dir)?;
        }
    }
    remove_directory(&recovered)?;
    sync_directory(dir.path())
}

fn move_into(from: &Path, to: &Path, dir: &StateDir) -> Result<(), FileError> {
    fs::rename(from, to).map_err(failed("rename", from))?;
    sync_directory(dir.path())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(path: &Path, content: &str) {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }

    fn get(path: PathBuf) -> String {
        fs::read_to_string(path).unwrap_or_default()
    }

    /// A state directory with a recovery in `recovering` or `recovered`.
    fn with_recovery(name: &str) -> (tempfile::TempDir, StateDir) {
        let parent = tempfile::tempdir().unwrap();
        let dir = StateDir::open(parent.path()).unwrap();
        put(&dir.database().join("file"), "old");
        put(&dir.daemon_config(), "old");
        let made = dir.path().join(name);
        put(&made.join("database/file"), "new");
        put(&made.join("daemon.yaml"), "new");
        put(&made.join("recovery_db.tar.gz"), "new");
        put(&made.join("last_recovery.json"), "new");
        put(&dir.join_record(), "old");
        (parent, dir)
    }

    fn state(dir: &StateDir) -> [String; 5] {
        let database = dir.database().join("file");
        [database, dir.daemon_config(), dir.recovery_archive(), dir.last_recovery(), dir.join_record()].map(get)
    }

    #[test]
    fn an_undecided_recovery_changes_nothing() {
        let (_parent, dir) = with_recovery("recovering");
        finish(&dir).unwrap();
        assert_eq!(state(&dir), ["old", "old", "", "", "old"]);
        assert!(!dir.recovering().exists());
    }

    /// Each state that a crash can leave between two steps.
    #[test]
    fn a_decided_recovery_is_finished_from_every_step() {
        let rename = |dir: &StateDir, from: &str, to: &str| {
            fs::rename(dir.path().join(from), dir.path().join(to)).unwrap();
        };
        let steps = [
            ("database", "recovered/replaced"),
            ("recovered/database", "database"),
            ("recovered/daemon.yaml", "daemon.yaml"),
            ("recovered/recovery_db.tar.gz", "recovery_db.tar.gz"),
            ("recovered/last_recovery.json", "last_recovery.json"),
        ];
        for done in 0..=steps.len() {
            let (_parent, dir) = with_recovery("recovered");
            for (from, to) in &steps[..done] {
                rename(&dir, from, to);
            }
            for _ in 0..2 {
                finish(&dir).unwrap();
                assert_eq!(state(&dir), ["new", "new", "new", "new", ""], "after {done} steps");
                assert!(!dir.recovered().exists());
            }
        }
        let (_parent, dir) = with_recovery("recovered");
        finish(&dir).unwrap();
        fs::create_dir(dir.recovered()).unwrap();
        finish(&dir).unwrap();
        assert_eq!(state(&dir), ["new", "new", "new", "new", ""], "after a crash while the folder was removed");
    }
}
