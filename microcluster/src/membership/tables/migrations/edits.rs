//! Edits that an operator accepts for one restore. A running cluster has recorded the edits of its releases, and so
//! tells them from moved or merged migrations. A new cluster has not, so the operator names them instead.

use super::comparison::Comparison;
use super::lists::{ListedMigration, MigrationLists, version};
use super::record::MigrationRecord;
use crate::db::Level;

/// A migration of the release whose text has not run at its number.
struct Edit<'a> {
    module: &'a str,
    listed: &'a ListedMigration,
    /// One for each text that it may replace, as in the warnings of `status`.
    ids: Vec<String>,
}

impl MigrationRecord {
    /// Records the release's text as an edit wherever one of `ids` names the change. Returns the IDs that name none.
    /// `level` is that of the tables which this record describes.
    pub fn accept_edits(&mut self, lists: &MigrationLists, level: &Level, ids: &[String]) -> Vec<String> {
        let edits = self.edits(lists, level);
        let mut unknown = ids.to_vec();
        for edit in edits.iter().filter(|edit| edit.ids.iter().any(|id| ids.contains(id))) {
            unknown.retain(|id| !edit.ids.contains(id));
            self.add_later_text(edit.module, edit.listed);
        }
        unknown
    }

    /// The IDs with which [`MigrationRecord::accept_edits`] ends all conflicts, none of them needless. `None` if edits
    /// cannot explain the conflicts.
    pub fn edits_to_accept(&self, lists: &MigrationLists, level: &Level) -> Option<Vec<String>> {
        let suffice = |edits: &[&Edit<'_>]| {
            let mut record = self.clone();
            edits.iter().for_each(|edit| record.add_later_text(edit.module, edit.listed));
            Comparison::new(lists, &record, level).conflicts.is_empty()
        };
        let mut edits = self.edits(lists, level);
        edits.retain(|edit| !self.at(edit.module, edit.listed.number()).contains(&edit.listed.checksum));
        let (mut needed, mut at): (Vec<_>, _) = (edits.iter().collect(), 0);
        if !suffice(&needed) {
            return None;
        }
        while at < needed.len() {
            let edit = needed.remove(at);
            if !suffice(&needed) {
                needed.insert(at, edit);
                at += 1;
            }
        }
        Some(needed.iter().filter_map(|edit| edit.ids.first().cloned()).collect())
    }

    fn edits<'a>(&self, lists: &'a MigrationLists, level: &Level) -> Vec<Edit<'a>> {
        let mut edits = Vec::new();
        for (module, list) in &lists.0 {
            for listed in list.iter().filter(|listed| listed.number() <= version(level, module)) {
                let texts = self.at(module, listed.number());
                if !texts.has_run(&listed.checksum) {
                    // A number within a squash that has run has no text.
                    let earlier = texts.run().chain(texts.squashes()).chain([""]);
                    edits.push(Edit { module, listed, ids: earlier.map(|it| listed.change_id(it)).collect() });
                }
            }
        }
        edits
    }
}
