//! Records which SQL functions and collations each member declares, and compares the lists. The database rejects a
//! write that needs a name which some member's list lacks.
//!
//! Lists have no order, because a release can add or drop a function. A difference therefore keeps an upgrade
//! incomplete, but makes no member wait. Leaving a member out removes its list, and the member records it again as soon
//! as it sees that.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use microcluster_client::DeclarationDifference;

use super::{Upgrades, VersionView};
use crate::db::{self, Consistency, Declarations, NodeId, Watch};
use crate::membership::tables::members::{self, MemberRow, RowRole};

impl Upgrades {
    /// The declarations that only some members have, according to the local replica.
    pub async fn declaration_differences(&self) -> Result<Vec<DeclarationDifference>, db::Error> {
        Ok(differences(&self.system_db.read(Consistency::Local, members::all).await?))
    }

    /// Whether this member's row may still have the list of an earlier process.
    pub(super) fn has_to_declare(&self) -> bool {
        !self.has_declared.load(Ordering::Acquire)
    }

    /// Records this member's declarations, unless its row has them.
    pub(super) async fn record_declarations(&self) -> Result<(), db::Error> {
        if !self.has_to_declare() && !self.is_list_removed(&self.view().await?) {
            return Ok(());
        }
        let (id, declarations) = (self.local.id, Declarations::of_process()?);
        self.system_db.linearize().await?;
        self.system_db.local_transaction(move |tx| members::set_declarations(tx, id, Some(&declarations))).await?;
        self.has_declared.store(true, Ordering::Release);
        Ok(())
    }

    /// Logs the differences that are not `known`, and returns all. The leader first skips the differing members that
    /// have been unresponsive for too long.
    pub(super) async fn compare_declarations(
        &self,
        known: &[DeclarationDifference],
    ) -> Result<Vec<DeclarationDifference>, db::Error> {
        let view = self.view().await?;
        let found = differences(&view.rows);
        for difference in found.iter().filter(|difference| !known.contains(difference)) {
            tracing::warn!("{difference}; install the same release on all members");
        }
        if !found.is_empty() && self.system_db.status().is_leader() {
            self.skip_unresponsive_declarations(&view).await?;
        }
        Ok(found)
    }

    /// Waits until the lists differ, or this member's list was removed. `rows` watches the member table.
    pub(super) async fn other_declarations(&self, rows: &mut Watch) -> Result<(), db::Error> {
        loop {
            rows.changed().await?;
            let view = self.view().await?;
            if self.is_list_removed(&view) || !differences(&view.rows).is_empty() {
                return Ok(());
            }
        }
    }

    /// Removes the lists of the members that an upgrade leaves out, because its migrations may need the new names.
    pub(super) async fn forget_absent_declarations(&self, view: &VersionView) -> Result<(), db::Error> {
        let absent: Vec<NodeId> = view.absent.keys().copied().collect();
        let forget =
            move |tx: &db::Transaction<'_>| absent.iter().try_for_each(|id| members::set_declarations(tx, *id, None));
        self.system_db.local_transaction(forget).await
    }

    /// Whether this member was left out while its process ran, as behind a network partition.
    fn is_list_removed(&self, view: &VersionView) -> bool {
        view.row(self.local.id).is_some_and(|row| row.declarations.is_none())
    }
}

/// The declarations that only some of these members have, by name.
pub(super) fn differences(rows: &[MemberRow]) -> Vec<DeclarationDifference> {
    let mut lists: Vec<_> = rows.iter().filter_map(|row| Some((row, list(row)?))).collect();
    lists.sort_by_key(|(row, _)| row.id);
    let mut distinct: Vec<&Declarations> = lists.iter().map(|(_, list)| *list).collect();
    distinct.dedup();
    let lacking = distinct.iter().flat_map(|one| distinct.iter().flat_map(move |other| one.lacks(other)));
    let lacking: BTreeSet<_> = lacking.collect();
    let difference = |declaration: db::Declaration| {
        let mut difference = DeclarationDifference::new(declaration.name.clone(), declaration.arguments);
        for (row, list) in &lists {
            let names = if list.has(&declaration) { &mut difference.declared_on } else { &mut difference.missing_on };
            names.push(row.identity.name.clone());
        }
        difference
    };
    lacking.into_iter().map(difference).collect()
}

/// Whether one of two members lacks a declaration of the other.
pub(super) fn differ(one: &MemberRow, other: &MemberRow) -> bool {
    list(one).zip(list(other)).is_some_and(|(one, other)| !one.lacks(other).is_empty() || !other.lacks(one).is_empty())
}

/// The member's list, if it limits writes.
fn list(row: &MemberRow) -> Option<&Declarations> {
    row.declarations.as_ref().filter(|_| row.role != RowRole::Leaving)
}
