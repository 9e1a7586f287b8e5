//! Records that a member's files must not be used any more, until the member is rebuilt. Also distinguishes lost files
//! from the normal effects of a crash.
//!
//! A *corrupt* member still votes and serves until the leader permits its rebuild, and only then is it condemned.
//! Stored field names call both states *damage*.

use std::fs;
use std::io;
use std::path::Path;

use crate::entry::{LogId, NodeId, Vote};
use crate::support::errors::ignore_missing;
use crate::support::files;
use crate::support::state_files;

/// A file in the database folder with the reason why the database must not be used any more. Removed with the folder.
const MARKER: &str = state_files::CONDEMNED;
/// An empty file next to it, if the reason is a corrupt state file, which an operator may accept.
const PARDONABLE: &str = state_files::CONDEMNED_FOR_DAMAGE;

/// A file in the folder of a database that has committed entries which the leader lacks. It describes them.
pub const LOG_DIVERGENCE_NOTE: &str = state_files::DIVERGED;

/// The ends of a member's log and of its state.
pub(crate) struct Standing {
    pub vote: Option<Vote>,
    pub purged: Option<LogId>,
    pub last: Option<LogId>,
    pub applied: Option<LogId>,
    /// The index of the snapshot with which the state file began.
    pub snapshot: u64,
}

impl Standing {
    /// Fails if files of a member are missing or changed. A member has voted or accepted a leader, so its log has a
    /// vote, and its log and its state must fit together. A crash does not break these rules.
    pub fn check(&self) -> Result<(), String> {
        let index = |log_id: Option<LogId>| log_id.map_or(0, |log_id| log_id.index);
        let (applied, purged, last) = (index(self.applied), index(self.purged), index(self.last));
        if self.vote.is_none() {
            return Err("the Raft log contains no vote, so it is not this member's original log".to_owned());
        }
        if applied < purged {
            return Err(format!(
                "the state file ends at log entry {applied}, but the log begins behind entry {purged}"
            ));
        }
        // A crash may come after the installation of a snapshot, but before the purge of the log.
        if last < applied && applied != self.snapshot {
            return Err(format!("the log ends at entry {last}, but entry {applied} was applied already"));
        }
        Ok(())
    }
}

/// Records on stable storage that the database of this node in `dir` must not be used any more.
pub(crate) fn condemn(dir: &Path, node_id: NodeId, reason: &str) -> io::Result<()> {
    let path = dir.join(MARKER);
    fs::write(&path, format!("{node_id} {reason}"))?;
    files::sync(&path)?;
    files::sync(dir)
}

/// Lets [`pardon`] undo the condemnation that follows, which syncs `dir`.
pub(crate) fn allow_salvage(dir: &Path) -> io::Result<()> {
    fs::write(dir.join(PARDONABLE), "")
}

/// Condemns a closed database, in a way that a salvage can undo.
pub fn condemn_for_corruption(dir: &Path, node_id: NodeId, reason: &str) -> io::Result<()> {
    allow_salvage(dir).and_then(|()| condemn(dir, node_id, reason))
}

/// Lets a database be used again that was condemned only for its corrupt state file.
pub(crate) fn pardon(dir: &Path) -> io::Result<()> {
    if dir.join(PARDONABLE).try_exists()? {
        for name in [MARKER, PARDONABLE] {
            ignore_missing(fs::remove_file(dir.join(name))).and_then(|()| files::sync(dir))?;
        }
    }
    Ok(())
}

/// Leaves a note for the member that replaces this database, unless there is one.
pub(crate) fn note_log_divergence(dir: &Path, detail: &str) -> io::Result<()> {
    let path = dir.join(LOG_DIVERGENCE_NOTE);
    if path.metadata().is_ok_and(|note| note.len() > 0) {
        return Ok(());
    }
    fs::write(&path, detail)?;
    files::sync(&path)?;
    files::sync(dir)
}

/// The node whose database in `dir` was condemned, if there is one.
pub fn condemned_node(dir: &Path) -> io::Result<Option<NodeId>> {
    Ok(read_marker(dir)?.map(|(node_id, _)| node_id))
}

/// The reason why the database of this node in `dir` must not be used; `None` if it may be used. Ignores the reason of
/// an earlier node.
pub fn condemned(dir: &Path, node_id: NodeId) -> io::Result<Option<String>> {
    Ok(read_marker(dir)?.filter(|(condemned, _)| *condemned == node_id).map(|(_, reason)| reason))
}

fn read_marker(dir: &Path) -> io::Result<Option<(NodeId, String)>> {
    match fs::read_to_string(dir.join(MARKER)) {
        Ok(text) => Ok(text.split_once(' ').and_then(|(id, reason)| Some((id.parse().ok()?, reason.to_owned())))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::entry::LeaderId;

    fn at(index: u64) -> Option<LogId> {
        (index > 0).then(|| LogId::new(LeaderId { term: 1, node_id: 1 }, index))
    }

    fn standing(purged: u64, last: u64, applied: u64, snapshot: u64) -> Standing {
        Standing { vote: Some(Vote::new(1, 1)), purged: at(purged), last: at(last), applied: at(applied), snapshot }
    }

    #[test]
    fn a_crash_is_not_corruption() {
        for whole in [
            standing(0, 5, 0, 0),
            standing(0, 5, 5, 0),
            standing(4, 9, 4, 0),
            standing(9, 9, 9, 0),
            // Stopped between the installation of a snapshot and the purge of the log.
            standing(0, 3, 90, 90),
            standing(0, 0, 0, 0),
        ] {
            assert_eq!(whole.check(), Ok(()));
        }
    }

    #[test]
    fn errors_name_what_is_lost() {
        let reason = |standing: Standing| standing.check().err().unwrap_or_default();
        assert!(reason(standing(10, 20, 0, 0)).contains("begins behind entry 10"));
        assert!(reason(standing(0, 3, 5, 0)).contains("entry 5 was applied"));
        assert!(reason(standing(0, 3, 95, 90)).contains("entry 95 was applied"));
        assert!(reason(Standing { vote: None, ..standing(0, 0, 0, 0) }).contains("no vote"));
    }
}
