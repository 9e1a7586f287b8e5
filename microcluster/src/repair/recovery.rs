//! Disaster recovery after a permanent loss of quorum: lists the members on disk, reconfigures them on
//! the member with the newest log, and creates the archive for the other members.
//!
//! A crash at any point leaves either the old state or the new one. A recovery builds the new database
//! in the directory `recovering`, next to the old one. Renaming that directory to `recovered` commits
//! the recovery. `staging::finish` then moves the files into place, immediately or at the next start.
//!
//! Before the commit, a recovery checks the member list and the source's checksums, and syncs the new database and a
//! backup of the old one. The Raft term skips one billion. `restore --undo` still works afterwards on the survivor that
//! ran the last restore. If its log did not match the chosen one, or its database is on a separate volume, the replaced
//! tables are only in its `db_backup.*.tar.gz`.

mod archive;
mod error;
mod import;
mod missing_files;
mod reset_and_address;
mod salvage;
mod sole_member;
mod staging;

use std::path::{Path, PathBuf};

use microcluster_client::{Fingerprint, Name, Role, SkippedWrite, Timestamp};

use crate::config::MemberConfig;
use crate::db::offline_recovery::{Draft, OfflineError, Outline, look};
use crate::db::{LogEntries, NodeId};
use crate::error::chain;
use crate::membership::tables::members::last_recovery::LastRecovery;
use crate::membership::tables::members::{self, MemberRow};
use crate::membership::tables::skipped_writes;
use crate::repair::divergence_recovery;
use crate::repair::recovery_counters::jump_ahead;
use crate::repair::recovery_members::{
    MembersError, RaftMember, allow_voting, apply_pending_move, check, listed, listed_with_joiners, membership, rewrite,
};
use crate::state_dir::{FileError, StateDir, read_file, reject_go_directory, remove_file};
use crate::state_files;
use crate::tasks::blocking;

use archive::Meta;
use staging::Staging;

pub use error::RecoverError;
pub(crate) use import::{ImportError, take};
pub(crate) use missing_files::{RegenerateError, regenerate_missing_files};
pub use reset_and_address::{Forgotten, Readdressed};
pub(crate) use reset_and_address::{readdress, reset};
pub(crate) use salvage::{inspect_database, salvage_database, way_out};
pub(crate) use sole_member::skip_at_start;
pub(crate) use staging::finish;

/// A position in the Raft log. Positions are ordered by term, then by index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
#[non_exhaustive]
pub struct LogPosition {
    /// The term of the entry.
    pub term: u64,
    /// The index of the entry.
    pub index: u64,
}

/// The cluster's membership as recorded in a state directory.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct LocalMembers {
    /// The members, by name. A machine that is joining appears as a spare.
    pub members: Vec<RaftMember>,
    /// The last log entry. Recover the cluster on the member where this is newest.
    pub log: LogPosition,
    /// Warnings that another member may have a newer log, or that this member has diverged or is changing its address.
    pub warnings: Vec<String>,
}

/// The result of a recovery.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Recovery {
    /// The member that the cluster was recovered on.
    pub name: Name,
    /// The members after the recovery. A machine that had not completed its join is not among them.
    pub members: Vec<RaftMember>,
    /// The backup of the old database.
    pub backup: PathBuf,
    /// The recovery archive. Copy it into the other members' state directories before they start.
    pub archive: PathBuf,
    /// The writes of the log that were dropped.
    pub skipped_writes: Vec<SkippedWrite>,
    /// The voters that were set never to vote. The recovery has cleared that setting.
    pub allowed_to_vote: Vec<Name>,
}

impl Recovery {
    /// The other members that need the archive: all except the spares.
    #[must_use]
    pub fn others(&self) -> Vec<&RaftMember> {
        self.members.iter().filter(|member| member.name != self.name && member.role != Role::Spare).collect()
    }
}

/// Reads the members from a disk. The daemon may run meanwhile.
pub(crate) fn local(path: &Path) -> Result<LocalMembers, RecoverError> {
    let config = member_config(path)?;
    // A recovery that is decided comes first: the next start finishes it.
    let recovered = path.join(state_files::RECOVERED).join(state_files::DATABASE);
    let dir = if recovered.exists() { recovered } else { path.join(state_files::DATABASE) };
    let (outline, (rows, divergence)) =
        look(&dir, |db| Ok((members::all(db)?, divergence_recovery::warning(db, &config)?)))?;
    let mut members = listed_with_joiners(rows, &outline);
    let moving = apply_pending_move(&mut members, &config);
    Ok(LocalMembers {
        members,
        log: LogPosition::of(&outline),
        warnings: divergence.into_iter().chain(moving).chain(warnings(&outline, &config)).collect(),
    })
}

/// A prepared recovery that has not been committed. It holds the lock on the state directory. Dropping
/// it changes nothing.
#[derive(Debug)]
pub struct PreparedRecovery {
    config: MemberConfig,
    draft: Draft,
    outline: Outline,
    rows: Vec<MemberRow>,
    present: Vec<RaftMember>,
    /// The warnings about this member itself.
    own_warnings: Vec<String>,
    /// The member only restarts, so no second copy of the cluster can be running.
    continues_incarnation: bool,
    // Dropped after `draft`, because it removes the folder that contains the draft.
    staging: Staging,
    // Dropped last, because it holds the lock.
    dir: StateDir,
}

impl PreparedRecovery {
    /// Locks the state directory, copies its database, and applies the whole log to the copy. Blocks.
    pub(crate) fn new(path: &Path, skip: &[LogEntries]) -> Result<PreparedRecovery, RecoverError> {
        member_config(path)?;
        reset_and_address::check_owner(path)?;
        Self::with_copy(StateDir::open(path)?, |from, id, to| {
            Draft::copy(from, id, to, skip).map_err(OfflineError::for_tool)
        })
    }

    /// The same in a daemon, for a locked state directory whose database is closed.
    fn of(dir: StateDir, skip: &[LogEntries]) -> Result<PreparedRecovery, RecoverError> {
        Self::with_copy(dir, |from, id, to| Draft::copy(from, id, to, skip))
    }

    fn with_copy(
        dir: StateDir,
        copy: impl FnOnce(&Path, NodeId, &Path) -> Result<(Draft, Outline), OfflineError>,
    ) -> Result<PreparedRecovery, RecoverError> {
        let path = &dir.path().to_owned();
        if dir.is_resetting() {
            let reason = "it was removed from its cluster".to_owned();
            return Err(RecoverError::NotMember { path: path.to_owned(), reason });
        }
        let is_decided = dir.recovered().exists();
        finish(&dir).map_err(|e| if is_decided { unfinished(e) } else { e.into() })?;
        regenerate_missing_files(&dir)?;
        let config = member_config(path)?;
        let staging = Staging::begin(&dir)?;
        let (draft, outline) = copy(&dir.database(), config.id, &staging.database())?;
        let rows = draft.read(members::all)?;
        let mut present = listed(&rows, &outline);
        if !present.iter().any(|member| member.id == config.id) {
            let reason = format!("the list of members on its disk does not have {}", config.name);
            return Err(RecoverError::NotMember { path: path.to_owned(), reason });
        }
        let divergence = draft.read(|db| divergence_recovery::warning(db, &config))?;
        let own_warnings = divergence.into_iter().chain(apply_pending_move(&mut present, &config)).collect();
        Ok(PreparedRecovery {
            dir,
            config,
            draft,
            outline,
            rows,
            present,
            own_warnings,
            continues_incarnation: false,
            staging,
        })
    }

    /// The members after the whole log is applied.
    #[must_use]
    pub fn members(&self) -> &[RaftMember] {
        &self.present
    }

    /// The last entry of the log.
    #[must_use]
    pub fn log(&self) -> LogPosition {
        LogPosition::of(&self.outline)
    }

    /// Warnings that another member may have a newer log, or that this member has diverged or is changing its address.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        self.own_warnings.iter().cloned().chain(warnings(&self.outline, &self.config)).collect()
    }

    /// The writes that the recovery drops: see [`crate::App::prepare_recovery_skipping`].
    #[must_use]
    pub fn skipped_writes(&self) -> &[SkippedWrite] {
        &self.draft.skipped
    }

    /// Validates a member list for the recovery.
    ///
    /// # Errors
    /// [`MembersError`] says why the list is invalid.
    pub fn check(&self, members: &[RaftMember]) -> Result<(), MembersError> {
        check(&self.present, &self.rows, members).map(drop)
    }

    /// Performs the recovery with these members. The daemon can be started afterwards.
    ///
    /// # Errors
    /// See [`RecoverError`].
    pub async fn commit(self, members: Vec<RaftMember>) -> Result<Recovery, RecoverError> {
        blocking("recovery", move || self.commit_blocking(members)).await?
    }

    /// Like [`commit`](Self::commit), but blocks. Needs a runtime.
    pub(crate) fn commit_blocking(self, members: Vec<RaftMember>) -> Result<Recovery, RecoverError> {
        let members = check(&self.present, &self.rows, &members)?;
        let PreparedRecovery {
            dir, mut config, mut draft, outline, rows, present, staging, continues_incarnation, ..
        } = self;
        let backup = archive::back_up(&dir)?;
        let mut skipped = std::mem::take(&mut draft.skipped);
        skipped.iter_mut().for_each(|write| write.kept_in = format!("{} on {}", backup.path().display(), config.name));
        let (voters, nodes) = membership(&members);
        let mut allowed_to_vote = Vec::new();
        let recovery = draft.recover(&outline, config.id, voters, nodes, |db| {
            let last = LogPosition::of(&outline);
            LastRecovery::record(db, &config.name, last.term, last.index)?;
            rewrite(db, &members)?;
            allowed_to_vote = allow_voting(db, &rows, &members)?;
            divergence_recovery::carry_over(db, &config, LogPosition::of(&outline).index + 1)?;
            if let Some(warning) = skipped_writes::record(&skipped) {
                db.execute(&warning.sql, rusqlite::params_from_iter(warning.parameters))?;
            }
            if continues_incarnation {
                skipped_writes::continue_incarnation(db, LogPosition::of(&outline).index + 1)?;
            }
            jump_ahead(db)
        })?;
        let has_same_address =
            |member: &&RaftMember| present.iter().any(|it| (it.id, it.address) == (member.id, member.address));
        let meta = Meta {
            format: archive::FORMAT,
            made_by: config.name.clone(),
            made_by_fingerprint: own_fingerprint(&dir)?,
            made_at: Timestamp::now(),
            recovery,
            log_before: LogPosition::of(&outline),
            members: members.clone(),
            unchanged_addresses: members.iter().filter(has_same_address).map(|member| member.name.clone()).collect(),
            state_bytes: 0,
        };
        archive::write(draft.path(), meta, &staging.archive())?;
        draft.finish(recovery, outline.vote)?;
        if let Some(local) = members.iter().find(|member| member.id == config.id) {
            // The name would lead a test copy back to the address of the original.
            config.host.take_if(|_| local.address != config.address);
            config.address = local.address;
        }
        staging.put_replaced_tables(&dir);
        staging.put_config(&config)?;
        staging.put_mark(recovery)?;
        staging.decide(&dir)?;
        let backup = backup.keep();
        finish(&dir).map_err(unfinished)?;
        Ok(Recovery {
            name: config.name,
            members,
            backup,
            archive: dir.recovery_archive(),
            skipped_writes: skipped,
            allowed_to_vote,
        })
    }
}

impl LogPosition {
    fn of(outline: &Outline) -> LogPosition {
        outline.last.map(|last| LogPosition { term: last.leader_id.term, index: last.index }).unwrap_or_default()
    }
}

/// Warns if the vote on this disk shows that another member may have a newer log.
fn warnings(outline: &Outline, config: &MemberConfig) -> Vec<String> {
    let Some((id, term, has_led)) = outline.newer().filter(|(id, ..)| *id != config.id) else {
        return Vec::new();
    };
    let name = outline.nodes.get(&id).map_or_else(|| format!("the member with the id {id}"), |peer| peer.name.clone());
    let local_end = LogPosition::of(outline);
    let did = if has_led { "led" } else { "was a candidate" };
    vec![format!(
        "{name} {did} in term {term}, and the log here ends in term {}, at entry {}: the log of {name} is at least as \
         new, and may have writes that are lost if the cluster is recovered here",
        local_end.term, local_end.index
    )]
}

/// An error after the recovery was decided.
fn unfinished(FileError { action, path, source }: FileError) -> RecoverError {
    RecoverError::Unfinished { action, path, source }
}

/// Reads the configuration of a member from its state directory, or from the copy if `daemon.yaml` is lost.
fn member_config(path: &Path) -> Result<MemberConfig, RecoverError> {
    reject_go_directory(path)?;
    let not_member = |reason: String| RecoverError::NotMember { path: path.to_owned(), reason };
    let text = match read_file(&path.join(state_files::DAEMON_CONFIG))? {
        Some(text) => Some(text),
        None => read_file(&path.join(state_files::DATABASE).join(state_files::DAEMON_CONFIG))?,
    };
    let text = text.ok_or_else(|| not_member("there is no daemon.yaml in it".to_owned()))?;
    // Whatever the member starts with must not keep it from a recovery.
    let read = crate::yaml::from_str_tolerantly(&text).map(|(config, _)| config);
    read.map_err(|e| not_member(format!("its daemon.yaml cannot be read: {e}")))
}

/// The fingerprint of this member's certificate, by which the others know it.
fn own_fingerprint(dir: &StateDir) -> Result<Fingerprint, RecoverError> {
    let path = dir.key_pair("server").certificate;
    let not_member = |reason: String| RecoverError::NotMember { path: dir.path().to_owned(), reason };
    let text = read_file(&path)?.ok_or_else(|| not_member("there is no server.crt in it".to_owned()))?;
    Fingerprint::of_pem(&text).map_err(|e| not_member(format!("its server.crt cannot be read: {e}")))
}

/// Recovers the cluster of a stopped member, whose only voters were this member and `lost`. The other one becomes a
/// spare, and the caller removes it. Blocks, and needs a runtime.
pub(crate) fn recover_without(dir: StateDir, lost: NodeId) -> Result<Recovery, RecoverError> {
    let prepared = PreparedRecovery::of(dir.clone(), &[]).map_err(|error| match error {
        RecoverError::Database { source }
            if source.downcast_ref::<OfflineError>().is_some_and(OfflineError::is_unrepeatable_write) =>
        {
            let reason =
                format!("{}; for that option, stop the daemon and run `microctl cluster edit`", chain(&*source));
            RecoverError::Database { source: reason.into() }
        }
        error => error,
    })?;
    let node_id = prepared.config.id;
    if prepared.outline.voters != [node_id, lost].into() {
        let voters = prepared.outline.voters.len();
        let reason = format!("its cluster has {voters} voters that may have newer writes; run `microctl cluster edit`");
        return Err(RecoverError::NotMember { path: dir.path().to_owned(), reason });
    }
    let mut members = prepared.members().to_vec();
    for member in members.iter_mut().filter(|member| member.id != node_id) {
        member.role = Role::Spare;
    }
    let recovery = prepared.commit_blocking(members)?;
    // It is for other members, and there are none.
    remove_file(&dir.recovery_archive())?;
    Ok(recovery)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::db::Peer;
    use crate::db::offline_recovery::RecoveryId;

    /// The warnings of member 1 whose log ends in term 3, at entry 20, with this vote.
    fn warned(voted: Option<(u64, u64, bool)>) -> Vec<String> {
        let config = MemberConfig::new(1, "c1".parse().unwrap(), "10.0.0.1:9000".parse().unwrap());
        let outline = Outline {
            last: Some(RecoveryId { term: 3, node: 2, index: 20, nonce: 0 }.into()),
            vote: voted.map(|(id, term, has_led)| Outline::vote_of(id, term, has_led)),
            voters: [1, 2].into(),
            nodes: [(2, Peer { name: "c2".to_owned(), address: "10.0.0.2:9000".to_owned() })].into(),
        };
        warnings(&outline, &config)
    }

    #[test]
    fn a_vote_in_a_later_term_warns_of_a_newer_log() {
        assert_eq!(warned(None), [""; 0]);
        assert_eq!(warned(Some((2, 3, true))), [""; 0], "the entries of that term are here");
        assert_eq!(warned(Some((1, 9, false))), [""; 0], "the member has voted for itself");
        assert_eq!(warned(Some((u64::MAX, 9, false))), [""; 0], "the vote names no candidate");
        for (id, has_led, expected) in [
            (2, true, "c2 led in term 5, and the log here ends in term 3, at entry 20"),
            (2, false, "c2 was a candidate in term 5"),
            (7, true, "the member with the id 7 led in term 5"),
        ] {
            let said = warned(Some((id, 5, has_led)));
            assert!(said.len() == 1 && said[0].starts_with(expected), "{said:?}");
        }
    }
}
