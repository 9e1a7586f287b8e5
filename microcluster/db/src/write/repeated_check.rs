//! An application's own access check, which runs again once a table that it has used has changed.
//!
//! Unlike a `Premise`, it is code, so only the member that serves the request can evaluate it.
//!
//! A repetition's writes really run, because `UPDATE … RETURNING` may be the check. They are then rolled back, because
//! they would make the checks of all open requests due again. Such a write needs the write lock, so a repetition that
//! reaches one is postponed while its own request holds that lock. No revocation can commit meanwhile.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::authorization::{Authorization, RepeatedCheck};
use super::task_scope::{Repetition, Requester, TaskScope};
use crate::entry::Error;
use crate::state::Replica;

impl RepeatedCheck {
    /// Repeats the check, and returns whether the caller of `request` still has access. `None` if the repetition has to
    /// be postponed.
    ///
    /// It runs outside of the request's scope, like the first run, so its writes do not count as the request's.
    pub async fn run(&self, request: &Authorization) -> Result<Option<bool>, Error> {
        let repetition = Arc::new(Repetition { is_locked_out: request.holds_lock(), has_written: false.into() });
        let scope = TaskScope {
            requester: Requester::with_key(Requester::current_key()),
            tables_read: Some(Arc::clone(&self.tables)),
            repetition: Some(Arc::clone(&repetition)),
            ..TaskScope::default()
        };
        let passes = scope.enter((self.run)()).await;
        if repetition.is_locked_out && repetition.has_written.load(Ordering::Relaxed) {
            return Ok(None);
        }
        passes.map(Some)
    }

    /// Whether `request` may use the replica's latest state. `written_at` covers the last write of the check's request.
    pub(super) async fn passes(
        &self,
        replica: &Replica,
        request: &Authorization,
        written_at: u64,
    ) -> Result<bool, Error> {
        let (passed_at, latest) = (self.passed_at.load(Ordering::Relaxed), replica.visible.load(Ordering::Acquire));
        if passed_at < latest && self.has_changed(replica, passed_at, latest).await {
            match self.run(request).await? {
                None => return Ok(true),
                Some(true) => {}
                Some(false) if passed_at >= written_at => return Ok(false),
                // The request itself may have removed what admitted it, as by deleting the row whose owner was checked.
                Some(false) => self.passed_at.store(u64::MAX, Ordering::Relaxed),
            }
        }
        self.passed_at.fetch_max(latest, Ordering::Relaxed);
        Ok(true)
    }

    async fn has_changed(&self, replica: &Replica, passed_at: u64, latest: u64) -> bool {
        let names = self.tables.used_names();
        let tables = replica.readers.table_sources().map(|sources| sources.resolve(&names));
        let changed_at = replica.tables.last_row_change(tables.as_deref().unwrap_or_default(), latest).await;
        tables.is_none() || passed_at == 0 || changed_at > passed_at
    }
}
