//! Records which SQL functions and collations each member declares. The database rejects a write that needs a name
//! which some member's list lacks.

use std::sync::atomic::Ordering;

use super::{Upgrades, VersionView};
use crate::cluster::tables::members;
use crate::db::{self, Level, NodeId, declared_names};

impl Upgrades {
    /// Whether this member's row may still have the list of an earlier process.
    pub(super) fn has_to_declare(&self) -> bool {
        !self.has_declared.load(Ordering::Acquire) && self.cluster().internal >= Level::DECLARATIONS
    }

    pub(super) async fn record_declarations(&self) -> Result<(), db::Error> {
        let (id, names) = (self.local.id, declared_names());
        self.system_db.linearize().await?;
        self.system_db.local_transaction(move |tx| members::set_declarations(tx, id, Some(&names))).await?;
        self.has_declared.store(true, Ordering::Release);
        Ok(())
    }

    /// Removes the lists of the members that an upgrade leaves out, because its migrations may need the new names.
    pub(super) async fn forget_absent_declarations(&self, view: &VersionView) -> Result<(), db::Error> {
        let absent: Vec<NodeId> = view.absent.keys().copied().collect();
        let forget =
            move |tx: &db::Transaction<'_>| absent.iter().try_for_each(|id| members::set_declarations(tx, *id, None));
        self.system_db.local_transaction(forget).await
    }
}
