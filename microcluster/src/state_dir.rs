//! The state directory: its file layout.

mod data_copies;
mod database_volume;
mod diverged_rebuilds;
mod exclusive_lock;
mod files;
mod kept_keys;
mod reset;

use std::collections::BTreeMap;
use std::io;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

use crate::config::MemberConfig;
use crate::error::Chain;
use crate::state_files;

pub(crate) use data_copies::data_copies;
pub(crate) use diverged_rebuilds::DivergedRebuild;
pub(crate) use exclusive_lock::{GO_ADVICE, OpenError, is_marked_running, reject_go_directory};
pub(crate) use files::{
    FileError, Links, MODE_PUBLIC, MODE_SECRET, StagedFile, failed, ignore_missing, read_file, read_pem_file,
    remove_directory, remove_file, sync_directory, write_file,
};
use files::{check_replaceable, stems};
pub(crate) use reset::kept_database;

/// Extension of the file that holds a new key pair until it is in its own files.
const PENDING: &str = "pair";
/// Extension of the empty file that marks a key pair of the cluster.
const SHARED: &str = "shared";

/// The name of the copy of the member's own key pair, as the cluster knows it. No server can have this name.
pub(crate) const SERVER_TRUSTED: &str = state_files::TRUSTED_PAIR;

/// How the names of backups begin and end.
const BACKUP_PREFIX: &str = state_files::BACKUP_PREFIX;
const BACKUP: &str = "tar.gz";

/// A state directory that this process has locked. Clones share the lock; dropping the last one releases it.
#[derive(Clone, Debug)]
pub(crate) struct StateDir {
    path: Arc<PathBuf>,
    /// Locked while the daemon runs.
    lock: Arc<exclusive_lock::Lock>,
    /// Locked while a key pair is read or replaced.
    key_pairs: Arc<Mutex<()>>,
}

// A replacement of files that a panic interrupts can be finished.
impl UnwindSafe for StateDir {}
impl RefUnwindSafe for StateDir {}

/// The files of a key pair.
#[derive(Clone, Debug)]
pub(crate) struct KeyPairPaths {
    pub certificate: PathBuf,
    pub key: PathBuf,
    /// The authority that signed the certificate, if there is one.
    pub authority: PathBuf,
    /// The new key pair, until it is in all of these files.
    pub pending: PathBuf,
    /// Marks a pair of the cluster: a reset removes it.
    pub shared: PathBuf,
    /// Whether the pair is that of an additional server, whose files may be links to another program's.
    pub is_additional: bool,
}

impl KeyPairPaths {
    /// Removes the files. The mark goes last, so that a removal that was interrupted finds the other files again.
    pub fn remove(&self) -> Result<(), FileError> {
        let removed = [&self.pending, &self.certificate, &self.key, &self.authority].map(|file| remove_file(file));
        removed.into_iter().collect::<Result<(), _>>().and_then(|()| remove_file(&self.shared))
    }

    /// Fails if a file of an additional server can be neither replaced nor removed.
    pub fn check_replaceable(&self) -> Result<(), FileError> {
        let files = [&self.pending, &self.certificate, &self.key, &self.authority, &self.shared];
        files.into_iter().filter(|_| self.is_additional).try_for_each(|file| check_replaceable(file))
    }

    /// The files of an additional server that are symbolic links, with their targets.
    pub fn links(&self) -> BTreeMap<String, String> {
        let files = [&self.certificate, &self.key, &self.authority].into_iter().filter(|_| self.is_additional);
        let link = |file: &PathBuf| Some((file.display().to_string(), file.read_link().ok()?.display().to_string()));
        files.filter_map(link).collect()
    }
}

impl StateDir {
    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn control_socket(&self) -> PathBuf {
        self.path.join(state_files::CONTROL_SOCKET)
    }

    pub fn daemon_config(&self) -> PathBuf {
        self.path.join(state_files::DAEMON_CONFIG)
    }

    /// The copy of `daemon.yaml` next to the database, from which a lost `daemon.yaml` is restored.
    pub fn daemon_config_copy(&self) -> PathBuf {
        self.database().join(state_files::DAEMON_CONFIG)
    }

    /// Replaces `daemon.yaml`, then its copy. As soon as `daemon.yaml` exists, the state directory belongs to a member.
    pub fn write_daemon_config(&self, config: &MemberConfig) -> Result<(), FileError> {
        let path = self.daemon_config();
        let text = crate::yaml::to_string(config).map_err(|e| failed("write", &path)(io::Error::other(e)))?;
        write_file(&path, text.as_bytes(), MODE_PUBLIC)?;
        if let Err(e) = self.copy_daemon_config() {
            // The next start copies it.
            tracing::warn!(error = %Chain(&e), "cannot copy daemon.yaml into the database directory");
        }
        Ok(())
    }

    /// Copies `daemon.yaml` into the folder of the database, if both exist.
    pub fn copy_daemon_config(&self) -> Result<(), FileError> {
        let (from, to) = (self.daemon_config(), self.daemon_config_copy());
        match read_file(&from)? {
            Some(text) if self.database().exists() && read_file(&to).ok().flatten().as_ref() != Some(&text) => {
                write_file(&to, text.as_bytes(), MODE_PUBLIC)
            }
            _ => Ok(()),
        }
    }

    /// The addresses that an operator has given to additional servers before bootstrap or join.
    pub fn pre_init_servers(&self) -> PathBuf {
        self.path.join(state_files::PRE_INIT_SERVERS)
    }

    /// The record of a join that is under way.
    pub fn join_record(&self) -> PathBuf {
        self.path.join(state_files::JOINING)
    }

    /// The members that the application has been notified of. Outside the database, so that it survives a rebuild.
    pub fn known_members(&self) -> PathBuf {
        self.path.join(state_files::KNOWN_MEMBERS)
    }

    /// How often this daemon has been rebuilt.
    pub fn rebuild_count(&self) -> PathBuf {
        self.path.join(state_files::REBUILD_COUNT)
    }

    pub fn database(&self) -> PathBuf {
        self.path.join(state_files::DATABASE)
    }

    /// The archive of a recovery, from which the other members take their database.
    pub fn recovery_archive(&self) -> PathBuf {
        self.path.join(state_files::RECOVERY_ARCHIVE)
    }

    /// Where an archive is left that this member must not take.
    pub fn rejected_archive(&self) -> PathBuf {
        self.path.join(state_files::REJECTED_ARCHIVE)
    }

    /// A backup of the database before a recovery. `which` makes its name unique.
    pub fn backup(&self, which: &str) -> PathBuf {
        self.path.join(format!("{BACKUP_PREFIX}{which}.{BACKUP}"))
    }

    /// The certificate that this daemon had as a member, until it has generated another.
    pub fn retired_certificate(&self) -> PathBuf {
        self.path.join(state_files::RETIRED_CERTIFICATE)
    }

    /// The key pairs that this member has replaced.
    pub fn former_pairs(&self) -> PathBuf {
        self.path.join(state_files::FORMER_PAIRS)
    }

    /// Names the last recovery of this member. Outside of the database, because the database can be lost.
    pub fn last_recovery(&self) -> PathBuf {
        self.path.join(state_files::LAST_RECOVERY)
    }

    /// The folder in which a recovery makes its files.
    pub fn recovering(&self) -> PathBuf {
        self.path.join(state_files::RECOVERING)
    }

    /// The same folder once the recovery is complete, until all files are in their places.
    pub fn recovered(&self) -> PathBuf {
        self.path.join(state_files::RECOVERED)
    }

    /// The certificates with which clients verify the members.
    pub fn trust_file(&self) -> PathBuf {
        self.path.join(state_files::TRUST_FILE)
    }

    pub fn truststore(&self) -> PathBuf {
        self.path.join(state_files::TRUSTSTORE)
    }

    pub fn certificates(&self) -> PathBuf {
        self.path.join(state_files::CERTIFICATES)
    }

    /// The names of the certificates in [`certificates`](Self::certificates).
    pub fn certificate_names(&self) -> Result<Vec<String>, FileError> {
        stems(&self.certificates(), "crt")
    }

    /// The names of the additional servers whose key pairs came from the cluster.
    pub fn shared_key_pairs(&self) -> Result<Vec<String>, FileError> {
        stems(&self.certificates(), SHARED)
    }

    /// The files of the key pair of that name: `server`, `server_next`, `cluster`, or that of an additional server.
    pub fn key_pair(&self, name: &str) -> KeyPairPaths {
        let is_additional = !matches!(
            name,
            state_files::SERVER_PAIR | state_files::NEXT_PAIR | SERVER_TRUSTED | state_files::CLUSTER_PAIR
        );
        let directory = if is_additional { self.certificates() } else { self.path.to_path_buf() };
        let file = |extension: &str| directory.join(format!("{name}.{extension}"));
        KeyPairPaths {
            certificate: file("crt"),
            key: file("key"),
            authority: file("ca"),
            pending: file(PENDING),
            shared: file(SHARED),
            is_additional,
        }
    }

    /// The names of the member's and the cluster's key pairs whose replacement a crash interrupted.
    pub fn pending_key_pairs(&self) -> Result<Vec<String>, FileError> {
        stems(&self.path, PENDING)
    }

    /// Keeps other tasks from reading or replacing a key pair.
    pub fn lock_key_pairs(&self) -> MutexGuard<'_, ()> {
        self.key_pairs.lock()
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    /// The sorted names of the files in a directory.
    pub(super) fn files(directory: &Path) -> Vec<String> {
        let entries = fs::read_dir(directory).unwrap();
        let mut names: Vec<_> = entries.map(|e| e.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    }

    #[test]
    fn a_second_daemon_is_rejected_with_the_directory_named() {
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("state");
        let held = StateDir::open(&path).unwrap();
        let rejected = StateDir::open(&path).unwrap_err();
        assert_matches!(rejected, OpenError::Held { .. });
        assert!(rejected.to_string().contains("state"), "{rejected}");
        fs::remove_file(path.join(state_files::LOCK)).unwrap();
        assert_matches!(StateDir::open(&path), Err(OpenError::Held { .. }), "also without the lock file");
        assert!(is_marked_running(&path), "the second daemon does not wait for a stop");
        drop(held);
        StateDir::open(&path).expect("the lock is gone with its holder");
    }

    #[test]
    fn modes_are_tight() {
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("state");
        fs::create_dir(&path).unwrap();
        fs::set_permissions(&path, PermissionsExt::from_mode(0o777)).unwrap();
        let dir = StateDir::open(&path).unwrap();
        let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!((mode(&path), mode(&dir.truststore())), (0o711, 0o711));
        let key = dir.key_pair("server").key;
        write_file(&key, b"secret", MODE_SECRET).unwrap();
        assert_eq!(mode(&key), 0o600);
    }

    #[test]
    fn the_configuration_has_a_copy_next_to_the_database() {
        let parent = tempfile::tempdir().unwrap();
        let dir = StateDir::open(parent.path()).unwrap();
        let named = |name: &str| MemberConfig::new(1, name.parse().unwrap(), "127.0.0.1:9001".parse().unwrap());
        dir.write_daemon_config(&named("one")).unwrap();
        assert!(!dir.database().exists(), "no folder is made for it");
        fs::create_dir(dir.database()).unwrap();
        dir.copy_daemon_config().unwrap();
        assert!(read_file(&dir.daemon_config_copy()).unwrap().unwrap().contains("name: one"));
        dir.write_daemon_config(&named("two")).unwrap();
        for path in [dir.daemon_config(), dir.daemon_config_copy()] {
            assert!(read_file(&path).unwrap().unwrap().contains("name: two"), "{path:?}");
        }
    }

    #[test]
    fn the_start_removes_half_written_files() {
        let parent = tempfile::tempdir().unwrap();
        let dir = StateDir::open(parent.path()).unwrap();
        for path in [dir.path().join(".server.key.new"), dir.certificates().join(".metrics.key.new")] {
            fs::write(path, "half a key").unwrap();
        }
        drop(dir);
        let dir = StateDir::open(parent.path()).unwrap();
        assert_eq!(files(dir.path()), ["certificates", "daemon.lock", "truststore"]);
        assert_eq!(files(&dir.certificates()), [""; 0]);
    }
}
