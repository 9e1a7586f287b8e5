//! Lets the only member of a cluster start although its log has writes that this binary cannot repeat. Dropping them is
//! a recovery, because clients and backups may have seen them.

use super::{PreparedRecovery, RecoverError};
use crate::db::LogEntries;
use crate::db::offline_recovery::may_stop_at;
use crate::state_dir::{StateDir, remove_file};

/// Drops the failing writes among `entries`. Changes nothing if there are none. Blocks, and needs a runtime.
pub(crate) fn skip_at_start(dir: &StateDir, entries: &[LogEntries]) -> Result<(), RecoverError> {
    let unused = || {
        tracing::warn!(
            "--skip-entry has dropped nothing, so remove it; it applies only if the only member of a cluster cannot \
             start, and other clusters have `microctl cluster edit --skip-entry`"
        );
        Ok(())
    };
    match may_stop_at(&dir.database(), entries) {
        Ok(true) => {}
        // Ignore corruption here. The normal start handles it, and a forgotten `--skip-entry` must not prevent that.
        Err(error) if !error.means_corruption() => return Err(error.into()),
        _ => return unused(),
    }
    let mut prepared = PreparedRecovery::of(dir.clone(), entries)?;
    if prepared.skipped_writes().is_empty() {
        return unused();
    }
    if prepared.outline.nodes.len() > 1 {
        let options: String = entries.iter().map(|entries| format!(" --skip-entry {entries}")).collect();
        let reason = format!(
            "the cluster has other members by now, so stop them, and run `microctl cluster edit{options}` here"
        );
        return Err(RecoverError::Database { source: reason.into() });
    }
    let members = prepared.members().to_vec();
    prepared.continues_incarnation = true;
    for write in prepared.commit_blocking(members)?.skipped_writes {
        tracing::warn!("{write}");
    }
    // The archive is only for other members, and this cluster has none with a copy of the data.
    Ok(remove_file(&dir.recovery_archive())?)
}
