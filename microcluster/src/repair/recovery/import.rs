//! Imports another member's recovery archive at startup. The archive's database replaces this member's.
//!
//! A member loads an archive only once, because the archive lacks the Raft votes that the member has cast since. If the
//! archive is corrupt, from another cluster, or does not list this member, the daemon does not start and changes
//! nothing.

use std::collections::BTreeSet;
use std::path::Path;

use microcluster_client::{Fingerprint, Name};

use super::archive::{self, Meta, ReadError};
use super::staging::{Staging, finish};
use super::{LogPosition, RecoverError, member_config, own_fingerprint};
use crate::config::MemberConfig;
use crate::db::offline_recovery::{Draft, OfflineError, Outline, RecoveryId, look, recoveries};
use crate::error::Chain;
use crate::membership::join::JoinRecord;
use crate::membership::tables::members::{self, MemberRow};
use crate::repair::recovery_members::RaftMember;
use crate::state_dir::{FileError, StateDir, failed, read_file, remove_file, sync_directory};

/// Why an archive was not taken. Nothing was changed, except with [`ImportError::Unfinished`].
#[derive(Debug, thiserror::Error)]
pub(crate) enum ImportError {
    #[error(transparent)]
    File(#[from] FileError),
    /// The database is replaced, but not all files are in their places. The next start finishes this.
    #[error("its database was imported, but not all files were moved into place")]
    Unfinished(#[source] FileError),
    #[error("this member's own database cannot be read, although it is not corrupt: {reason}")]
    OwnDatabase { reason: String },
    #[error("{0}; copy it again from the member that created it, or remove it")]
    Unreadable(ReadError),
    #[error("{0}, and the disk is full, so the copy may be incomplete; free some disk space, and copy it again")]
    CutOff(ReadError),
    #[error("{reason}; nothing was changed, free some disk space and start the daemon again")]
    DiskFull { reason: String },
    #[error("this daemon is not a member of a cluster; remove the file, and join the cluster with a token")]
    NoMember,
    #[error(
        "it has no member named {name}, only {known}; it belongs to another cluster, or was created before this \
         member joined"
    )]
    NotAMember { name: Name, known: String },
    #[error(
        "its member {name} has a different certificate from this member: it belongs to another cluster, or to an \
         earlier member of that name"
    )]
    OtherCertificate { name: Name },
    #[error(
        "this member was still joining when it was created; remove the file and the state directory, and join \
         with a new token"
    )]
    Joining,
    #[error("this member's database comes from a later recovery; remove the file")]
    Earlier,
    #[error("its database cannot be used: {reason}")]
    Database { reason: String },
    #[error("{reason}")]
    State { reason: String },
}

/// Takes the archive in the state directory, if there is one. Blocks, and needs a runtime.
pub(crate) fn take(dir: &StateDir) -> Result<(), ImportError> {
    let path = dir.recovery_archive();
    if !path.exists() {
        return Ok(());
    }
    let meta = archive::read_meta(&path).map_err(|e| unreadable(dir, e))?;
    if !dir.daemon_config().exists() {
        return Err(ImportError::NoMember);
    }
    let fingerprint = own_fingerprint(dir)?;
    if meta.made_by_fingerprint == fingerprint {
        tracing::debug!(path = %path.display(), "the archive was created on this member, for the other members");
        return Ok(());
    }
    let config = member_config(dir.path())?;
    if !meta.members.iter().any(|member| member.name == config.name) {
        return Err(ImportError::NotAMember { name: config.name, known: names(&meta.members) });
    }
    let recovery = meta.recovery;
    let known = last_recovery(dir)?;
    let database_of = own_database(dir, &config)?;
    if let Some((_, earlier)) = &database_of {
        if earlier.contains(&recovery) {
            tracing::warn!(path = %path.display(), "this archive was already imported; removing it");
            return Ok(remove(dir)?);
        }
        if earlier.first().is_some_and(|last| last.term > recovery.term) {
            return Err(ImportError::Earlier);
        }
    }
    // This member would forget the votes and entries that it has acknowledged since then, and could contradict them.
    let is_lost = database_of.is_none() && known.is_some_and(|known| recovery.term <= known.term);
    if is_lost || known == Some(recovery) {
        return Ok(reject(dir)?);
    }
    replace_database(dir, meta, config, &fingerprint, database_of.map(|(outline, _)| outline))
}

/// Replaces the member's database with that of the archive. The old one is kept in a backup.
fn replace_database(
    dir: &StateDir,
    meta: Meta,
    mut config: MemberConfig,
    fingerprint: &Fingerprint,
    outline: Option<Outline>,
) -> Result<(), ImportError> {
    let (path, recovery) = (dir.recovery_archive(), meta.recovery);
    tracing::warn!(
        path = %path.display(),
        bytes = size(&path)?,
        "importing the recovered database; the daemon starts when the import is done"
    );
    let staging = Staging::begin(dir)?;
    let draft = Draft::create(&staging.database())?;
    archive::read(&path, draft.path()).map_err(|e| unreadable(dir, e))?;
    if !draft.is_at(recovery)? {
        let reason = "its last entry is not the one that the archive names".to_owned();
        return Err(ImportError::Database { reason });
    }
    let rows = draft.read(members::all)?;
    let local_row = own_row(&rows, &config.name, fingerprint)?;
    config.id = local_row.id;
    let (own, listed) = (config.address, local_row.identity.address);
    if own != listed {
        let is_free = rows.iter().all(|row| row.identity.address != own);
        if is_free && meta.unchanged_addresses.contains(&config.name) {
            tracing::warn!(%own, %listed, "the archive lacks this member's new address; keeping and announcing it");
        } else {
            tracing::warn!(%own, %listed, "this member moves to the address that the archive has for it");
            (config.address, config.host) = (listed, None);
        }
    }
    let own_log = outline.as_ref().map_or_else(LogPosition::default, LogPosition::of);
    if own_log > meta.log_before {
        tracing::warn!(
            own_term = own_log.term,
            own_index = own_log.index,
            archive_term = meta.log_before.term,
            archive_index = meta.log_before.index,
            "the log of this member is newer than the one that the cluster was recovered from; the writes that \
             only this member has are in the backup"
        );
    }
    let vote = outline.and_then(|outline| outline.vote);
    draft.finish(recovery, vote)?;
    // Otherwise the recovered log may lack the restore that this member has run.
    if own_log.term == meta.log_before.term && own_log <= meta.log_before {
        staging.put_replaced_tables(dir);
    }
    staging.put_config(&config)?;
    staging.put_mark(recovery)?;
    let backup = archive::back_up(dir)?;
    staging.decide(dir)?;
    let backup = backup.keep();
    finish(dir).and_then(|()| remove(dir)).map_err(ImportError::Unfinished)?;
    tracing::warn!(
        member = %config.name,
        made_by = %meta.made_by,
        backup = %backup.display(),
        "imported the recovered database"
    );
    Ok(())
}

/// The names of members, for a message.
fn names(members: &[RaftMember]) -> String {
    let names: BTreeSet<&str> = members.iter().map(|member| member.name.as_str()).collect();
    names.into_iter().collect::<Vec<_>>().join(", ")
}

/// An archive that cannot be read. On a full disk it may have been copied only in part.
fn unreadable(dir: &StateDir, error: ReadError) -> ImportError {
    match error {
        e @ ReadError::Corrupt { .. } if archive::is_full(dir.path()) => ImportError::CutOff(e),
        e => e.into(),
    }
}

/// The end of the log in this member's database, and the recoveries that it has gone through. `None` if the database is
/// lost: corrupt, missing, empty, or that of a rebuild under another id.
fn own_database(dir: &StateDir, config: &MemberConfig) -> Result<Option<(Outline, Vec<RecoveryId>)>, ImportError> {
    if let Some(text) = read_file(&dir.join_record())?
        && serde_json::from_str::<JoinRecord>(&text).map_or(true, |record| record.id != config.id)
    {
        return Ok(None);
    }
    match look(&dir.database(), recoveries) {
        Ok(outline) => Ok(outline.0.last.is_some().then_some(outline)),
        Err(e) if e.means_corruption() => {
            tracing::warn!(error = %Chain(&e), "this member's own database cannot be read");
            Ok(None)
        }
        Err(e) => Err(ImportError::OwnDatabase { reason: Chain(&e).to_string() }),
    }
}

/// The last recovery of this member, even if its database is lost.
fn last_recovery(dir: &StateDir) -> Result<Option<RecoveryId>, ImportError> {
    let path = dir.last_recovery();
    let mark = read_file(&path)?.map(|text| serde_json::from_str(&text)).transpose();
    mark.map_err(|e| ImportError::State { reason: format!("{} cannot be read: {e}", path.display()) })
}

/// Moves the archive aside. The start continues without it, and a lost database is rebuilt from the other members.
fn reject(dir: &StateDir) -> Result<(), FileError> {
    let (path, aside) = (dir.recovery_archive(), dir.rejected_archive());
    std::fs::rename(&path, &aside).map_err(failed("rename", &path))?;
    tracing::error!(
        path = %aside.display(),
        "this member has already been through this recovery or a later one, and has since lost or replaced its \
         database: the archive is set aside and not imported"
    );
    sync_directory(dir.path())
}

/// How large the archive is.
fn size(path: &Path) -> Result<u64, FileError> {
    Ok(std::fs::metadata(path).map_err(failed("inspect", path))?.len())
}

/// This member's row in the archive. Rejects a row with another certificate.
fn own_row<'a>(rows: &'a [MemberRow], name: &Name, fingerprint: &Fingerprint) -> Result<&'a MemberRow, ImportError> {
    let row = rows.iter().find(|row| row.identity.name == *name);
    let row = row.ok_or_else(|| ImportError::NotAMember { name: name.clone(), known: "others".to_owned() })?;
    if !row.has_certificate(*fingerprint) {
        return Err(ImportError::OtherCertificate { name: name.clone() });
    }
    if row.role.is_joining() {
        return Err(ImportError::Joining);
    }
    Ok(row)
}

/// Removes the archive durably, because it must not be imported again once the member has newer data.
fn remove(dir: &StateDir) -> Result<(), FileError> {
    remove_file(&dir.recovery_archive())?;
    sync_directory(dir.path())
}

impl From<ReadError> for ImportError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::File(e) => ImportError::File(e),
            full @ ReadError::NoSpace { .. } => ImportError::DiskFull { reason: full.to_string() },
            other => ImportError::Unreadable(other),
        }
    }
}

impl From<OfflineError> for ImportError {
    fn from(error: OfflineError) -> Self {
        let reason = Chain(&error).to_string();
        if error.is_disk_full() {
            return ImportError::DiskFull { reason: format!("not enough disk space for its database: {reason}") };
        }
        ImportError::Database { reason }
    }
}

impl From<RecoverError> for ImportError {
    fn from(error: RecoverError) -> Self {
        ImportError::State { reason: Chain(&error).to_string() }
    }
}
