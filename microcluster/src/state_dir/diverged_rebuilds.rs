//! The notes of the rebuilds for differing data, and the databases that they have replaced.
//!
//! Such a database may hold rows that no other member has, as does one whose writes the cluster has lost in a rollback.
//! A later rebuild therefore renames `database.damaged` to `database.damaged.ID`, and never deletes it.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::{fs, io};

use microcluster_db::internal::{condemned, condemned_node};
use serde::{Deserialize, Serialize};

use super::StateDir;
use super::database_volume::former_databases;
use super::files::{FileError, MODE_SECRET, failed, read_file, remove_directory, write_file};
use crate::state_files;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DivergedRebuild {
    /// The Raft ID of the replaced database.
    pub node_id: u64,
    /// The log index at which the rebuild started.
    pub index: u64,
    /// Identifies the code that the member ran.
    pub binary: String,
    /// Whether the replica's rows differed. If false, only its integrity check failed.
    pub has_diverged: bool,
    pub reason: String,
    pub tables: BTreeSet<String>,
}

impl DivergedRebuild {
    /// Whether the `earlier` rebuild has not removed the cause of this one.
    pub fn repeats(&self, earlier: &DivergedRebuild) -> bool {
        let is_same_fault = self.has_diverged && earlier.has_diverged || self.reason == earlier.reason;
        // A note with the same ID is no repetition: a crash has kept that rebuild from starting.
        earlier.node_id != self.node_id && earlier.binary == self.binary && is_same_fault
    }
}

impl StateDir {
    /// The notes, oldest first.
    pub fn diverged_rebuilds(&self) -> Result<Vec<DivergedRebuild>, FileError> {
        let path = self.path.join(state_files::DIVERGED_REBUILDS);
        let Some(json) = read_file(&path)? else { return Ok(Vec::new()) };
        serde_json::from_str(&json).map_err(|error| {
            failed("read", &path)(io::Error::other(format!("{error}; delete the file to forget the earlier rebuilds")))
        })
    }

    pub fn add_diverged_rebuild(&self, rebuild: DivergedRebuild) -> Result<(), FileError> {
        let mut all = self.diverged_rebuilds()?;
        all.retain(|earlier| earlier.node_id != rebuild.node_id);
        all.push(rebuild);
        // Serializing strings and numbers to JSON cannot fail.
        let json = serde_json::to_vec_pretty(&all).unwrap_or_default();
        write_file(&self.path.join(state_files::DIVERGED_REBUILDS), &json, MODE_SECRET)
    }

    /// Where the replaced database with this Raft ID is; `None` if it was deleted.
    pub fn replaced_database(&self, node_id: u64) -> Option<PathBuf> {
        let latest = self.corrupt_database();
        match condemned(&latest, node_id) {
            Ok(Some(_)) => Some(latest),
            _ => Some(self.older_database(node_id)).filter(|older| older.exists()),
        }
    }

    /// The Raft ID of `database.damaged`, if that may hold rows that no other member has.
    pub(super) fn irreplaceable_database(&self) -> Result<Option<u64>, FileError> {
        let latest = self.corrupt_database();
        let notes = [state_files::DIVERGED, state_files::DIVERGED_REPORTED];
        let has_lost_writes = notes.iter().any(|note| latest.join(note).exists());
        let rebuilds = if latest.exists() { self.diverged_rebuilds()? } else { Vec::new() };
        // The marker of a corrupt database may be unreadable.
        if !has_lost_writes && !rebuilds.iter().any(|it| it.has_diverged) {
            return Ok(None);
        }
        let has_diverged = |node_id| rebuilds.iter().any(|it| it.has_diverged && it.node_id == node_id);
        Ok(condemned_node(&latest).map_err(failed("read", &latest))?.filter(|id| has_lost_writes || has_diverged(*id)))
    }

    /// Frees the name `database.damaged`.
    pub(super) fn retire_corrupt_database(&self) -> Result<(), FileError> {
        let latest = self.corrupt_database();
        match self.irreplaceable_database()? {
            Some(node_id) => fs::rename(&latest, self.older_database(node_id)).map_err(failed("rename", &latest)),
            None if latest.exists() => remove_directory(&latest),
            None => Ok(()),
        }
    }

    /// The directories `database.damaged.ID`, oldest first.
    pub(super) fn older_databases(&self) -> Result<Vec<PathBuf>, FileError> {
        let (parent, prefix) = (former_databases(&self.path), format!("{}.", state_files::DAMAGED_DATABASE));
        let mut ids = BTreeSet::new();
        for entry in fs::read_dir(&parent).map_err(failed("read", &parent))? {
            let name = entry.map_err(failed("read", &parent))?.file_name();
            let id = name.to_str().and_then(|name| name.strip_prefix(&prefix)?.parse::<u64>().ok());
            // An operator may have given such a name to a copy, with a date as its number.
            ids.extend(id.filter(|id| matches!(condemned(&self.older_database(*id), *id), Ok(Some(_)))));
        }
        Ok(ids.into_iter().map(|id| self.older_database(id)).collect())
    }

    fn older_database(&self, node_id: u64) -> PathBuf {
        former_databases(&self.path).join(format!("{}.{node_id}", state_files::DAMAGED_DATABASE))
    }
}

#[cfg(test)]
mod tests {
    use microcluster_db::internal::condemn_for_corruption;

    use super::*;

    #[test]
    fn a_diverged_database_outlasts_later_rebuilds() {
        let parent = tempfile::tempdir().unwrap();
        let dir = StateDir::open(parent.path()).unwrap();
        for (node_id, has_diverged) in [(1, true), (2, false), (3, false)] {
            fs::create_dir_all(dir.database().join("log/segment")).unwrap();
            condemn_for_corruption(&dir.database(), node_id, "reason").unwrap();
            dir.add_diverged_rebuild(DivergedRebuild { node_id, has_diverged, ..DivergedRebuild::default() }).unwrap();
            dir.set_aside_corrupt_database().unwrap();
        }
        let kept = || [1, 2, 3].map(|id| dir.replaced_database(id));
        assert_eq!(kept(), [Some(dir.path().join("database.damaged.1")), None, Some(dir.corrupt_database())]);
    }

    #[test]
    fn so_does_a_database_with_writes_that_a_rollback_has_lost() {
        let parent = tempfile::tempdir().unwrap();
        let dir = StateDir::open(parent.path()).unwrap();
        for (node_id, note) in (1..).zip([state_files::DIVERGED, state_files::DIVERGED_REPORTED, "other", "other"]) {
            fs::create_dir_all(dir.database().join("log/segment")).unwrap();
            condemn_for_corruption(&dir.database(), node_id, "reason").unwrap();
            dir.set_aside_corrupt_database().unwrap();
            fs::write(dir.corrupt_database().join(note), "").unwrap();
            // A rebuild must not count on the space of lost writes.
            assert_eq!(dir.irreplaceable_database().unwrap(), (note != "other").then_some(node_id));
        }
        assert_eq!([1, 2, 3].map(|id| dir.replaced_database(id).is_some()), [true, true, false]);
    }
}
