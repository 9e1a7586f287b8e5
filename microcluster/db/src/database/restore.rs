//! Online restore: replaces the application's tables on all members with a single log entry.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rand::random;

use super::Database;
use crate::entry::{Body, Error, RestoreParameters};
use crate::raft::ResponseTimeout;
use crate::raft::is_majority;
use crate::raft::network::message::{Call, RestoreFileStart};
use crate::raft::network::restore_transfer::send_file;
use crate::state::work_unit::{TIMEOUT_MAX, WorkUnit, without_depth_limit};
use crate::state::{restore, state_file};
use crate::support::files::File;
use crate::support::internal_handle::Internal;
use crate::support::progress::Step;
use crate::support::tasks::{TaskLost, blocking, join_all};

/// How long the outcome of a restore is looked for when its response is lost.
const OUTCOME_TIMEOUT: Duration = Duration::from_mins(2);
const OUTCOME_INTERVAL: Duration = Duration::from_millis(200);

/// A file in the folder of the state that is to replace the application's tables. Dropping it removes the file, unless
/// the log may name it.
#[derive(Debug)]
pub struct RestoreFile {
    dir: PathBuf,
    /// Its name in the log.
    id: u64,
    is_named: bool,
}

/// Why the tables were not restored. The cluster has its old tables, except after [`RestoreError::Database`] with an
/// unknown outcome.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs)]
pub enum RestoreError {
    #[error("cannot read the restore file")]
    File(#[from] io::Error),
    #[error("too few members received the restore file: {reasons}")]
    Members { reasons: String },
    #[error(transparent)]
    Database(#[from] Error),
    #[error(transparent)]
    Lost(#[from] TaskLost),
}

/// A restore that is done.
#[derive(Debug)]
pub struct Restored {
    /// The index of its log entry.
    pub index: u64,
    /// The members that did not get the file in time, with the reasons. They get the state of another member.
    pub without_file: BTreeMap<String, String>,
}

impl RestoreFile {
    /// The path of the file; at first there is none.
    pub fn path(&self) -> PathBuf {
        restore::file_path(&self.dir, self.id)
    }
}

impl Drop for RestoreFile {
    fn drop(&mut self) {
        if !self.is_named {
            // Otherwise a later start removes it.
            let _ = state_file::remove(&self.path());
        }
    }
}

impl Database {
    /// Sends the file to all other members. Returns those that do not have it, if a majority of the voters has it, and
    /// the leader.
    async fn send_to_all(
        &self,
        start: &RestoreFileStart,
        path: &Path,
    ) -> Result<BTreeMap<String, String>, RestoreError> {
        let status = self.status();
        let node_id = status.node_id;
        let others = status.nodes.iter().filter(|(id, _)| **id != node_id);
        let sent = join_all(others.map(|(id, peer)| async move {
            (*id, peer.name.clone(), send_file(&self.inner.consensus.peers, *id, &peer.address, start, path).await)
        }));
        let (mut having, mut without) = (BTreeSet::from([node_id]), BTreeMap::new());
        for (id, name, sent) in sent.await {
            match sent {
                Ok(()) => _ = having.insert(id),
                Err(error) => _ = without.insert(name, error.to_string()),
            }
        }
        let has_leader = status.leader.is_some_and(|leader| having.contains(&leader));
        if has_leader && is_majority(std::slice::from_ref(&status.voters), &having) {
            return Ok(without);
        }
        self.discard_everywhere(start.file).await;
        let mut reasons: Vec<String> = without.iter().map(|(name, reason)| format!("{name}: {reason}")).collect();
        reasons.extend(status.leader.is_none().then(|| "this member knows no leader; try again".to_owned()));
        Err(RestoreError::Members { reasons: reasons.join("; ") })
    }

    /// Has the other members remove a file that no entry names. One that misses the call removes it after a day.
    async fn discard_everywhere(&self, file: u64) {
        let (mut others, peers) = (self.status().nodes, &self.inner.consensus.peers);
        others.remove(&self.inner.service.node_id);
        join_all(
            others
                .iter()
                .map(|(id, peer)| peers.ask(*id, &peer.address, Call::DiscardRestore(file), ResponseTimeout::LIVENESS)),
        )
        .await;
    }

    /// Waits until this member has applied the restore, which moves the file away.
    async fn outcome_of(&self, path: &Path, error: Error) -> Result<u64, Error> {
        let deadline = tokio::time::Instant::now() + OUTCOME_TIMEOUT;
        while tokio::time::Instant::now() < deadline {
            if matches!(path.try_exists(), Ok(false)) {
                return Ok(*self.inner.shared.applied.borrow());
            }
            tokio::time::sleep(OUTCOME_INTERVAL).await;
        }
        Err(error)
    }
}

/// Restores a backup on all members.
impl Internal<Database> {
    /// A place for the file of a restore.
    pub fn restore_file(&self) -> RestoreFile {
        RestoreFile { dir: self.state_dir(), id: random(), is_named: false }
    }

    /// Runs `work` on a file that is to replace the state, with the budgets and the fault detection of a first run. It
    /// has no deadline and no depth limit.
    pub fn prepare_file<T>(&self, work: impl FnOnce() -> T) -> Result<T, Error> {
        let work_unit = WorkUnit::new(TIMEOUT_MAX).charged_to(&self.inner.shared.quotas, None);
        work_unit.run(|| without_depth_limit(work)).map_err(|reason| work_unit.error("the restore", reason))
    }

    /// Replaces the application's tables on all members by those of the file. First each member gets the file, then one
    /// log entry names it. `restore_parameters.file` is set here.
    pub async fn restore(
        &self,
        mut file: RestoreFile,
        mut restore_parameters: RestoreParameters,
        reached: impl Fn(&str),
    ) -> Result<Restored, RestoreError> {
        let (path, dir, disk) = (file.path(), file.dir.clone(), Arc::clone(&self.inner.shared.disk));
        let step = self.steps().start("hashing a restore file", state_file::bytes(&path));
        let measured = move || -> io::Result<(u64, u32)> {
            let measured = measure(&path, &step)?;
            disk.open_and_sync(&dir)?;
            Ok(measured)
        };
        let (size, checksum) = blocking("restore file", measured).await??;
        reached("restore prepared");
        let start = RestoreFileStart { file: file.id, size, checksum };
        let without_file = self.send_to_all(&start, &file.path()).await?;
        reached("restore sent");
        restore_parameters.file = file.id;
        file.is_named = true;
        let index = match self.submit(Body::Restore(restore_parameters), None).await {
            Ok((index, _)) => index,
            Err(error @ Error::OutcomeUnknown { .. }) => self.outcome_of(&file.path(), error).await?,
            Err(error) => {
                use Error::{Busy, NoQuorum, NotLeader, TooLarge};
                // After these errors, no entry names the file.
                file.is_named = !matches!(error, Busy { .. } | NoQuorum { .. } | NotLeader { .. } | TooLarge { .. });
                if !file.is_named {
                    self.discard_everywhere(file.id).await;
                }
                return Err(error.into());
            }
        };
        // The response comes from the leader, and the caller looks for the replaced state on this member.
        if let Err(error) = self.applied(index, tokio::time::Instant::now() + OUTCOME_TIMEOUT).await {
            tracing::warn!(%error, "the restore is committed, but this member has not applied it yet");
        }
        Ok(Restored { index, without_file })
    }

    /// Removes the files of restores that were given up.
    pub async fn remove_old_restore_files(&self) -> Result<(), RestoreError> {
        let dir = self.state_dir();
        if restore::old_files(&dir)?.is_empty() {
            return Ok(());
        }
        // From then on, no entry that could name such a file is applied here, not even after a power loss.
        self.linearize().await?;
        self.inner.writer.sync().await.map_err(|error| Error::Fatal(error.to_string()))?;
        Ok(blocking("old files", move || restore::remove_old_files(&dir)).await??)
    }
}

/// The size and the checksum of a file, which is on stable storage afterwards.
fn measure(path: &Path, step: &Step) -> io::Result<(u64, u32)> {
    let mut file = File::open(path)?;
    let (mut chunk, mut size, mut checksum) = (vec![0; 256 << 10], 0, 0);
    while let length @ 1.. = file.read(&mut chunk)? {
        size += length as u64;
        step.advance(length as u64);
        checksum = crc32c::crc32c_append(checksum, &chunk[..length]);
    }
    file.sync_all()?;
    Ok((size, checksum))
}
