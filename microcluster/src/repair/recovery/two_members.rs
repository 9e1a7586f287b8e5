//! Recovers a two-voter cluster on its surviving voter.

use microcluster_client::Role;

use super::{PreparedRecovery, RecoverError};
use crate::db::NodeId;
use crate::db::offline_recovery::OfflineError;
use crate::error::chain;
use crate::state_dir::{StateDir, remove_file};

/// Recovers the cluster of a stopped member, whose only voters were this member and `lost`. The other one becomes a
/// spare, and the caller removes it. Blocks, and needs a runtime.
pub(crate) fn without(dir: StateDir, lost: NodeId) -> Result<(), RecoverError> {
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
    prepared.commit_blocking(members)?;
    // It is for other members, and there are none.
    Ok(remove_file(&dir.recovery_archive())?)
}
