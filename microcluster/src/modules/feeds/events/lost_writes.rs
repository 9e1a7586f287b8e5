//! Reports writes that the cluster lost because members were restored from an older copy.
//!
//! Only the member that still had those writes can notice, and it is rebuilt before it can write again. It therefore
//! leaves a note in its old database directory, and turns the note into an event after the rebuild.

use std::time::Duration;

use microcluster_client::{ClusterEvent, EventKind};

use crate::db::{self, Consistency, LOG_DIVERGENCE_NOTE};
use crate::membership::tables::events::TABLE;
use crate::modules::feeds::events;
use crate::modules::feeds::events::Events;
use crate::state_dir::read_file;
use crate::state_files::DIVERGED_REPORTED;
use crate::supervisor::Task;
use crate::tasks::blocking;

/// How long the status reports a divergence.
const REPORTED_FOR: Duration = Duration::from_hours(24);

impl Events {
    /// The recent divergences of all members, from the local replica.
    pub async fn log_divergences(&self) -> Result<Vec<ClusterEvent>, db::Error> {
        if !self.is_enabled() {
            return Ok(Vec::new());
        }
        let since_ms = (self.local.now().unix_seconds() - REPORTED_FOR.as_secs().cast_signed()) * 1_000;
        let sql = format!("SELECT * FROM {TABLE} WHERE kind = 'member-diverged' AND at > ?1 ORDER BY number");
        self.system_db.query(Consistency::Local, &sql, (since_ms,), events::read).await
    }

    /// Records the note of this member's previous database as an event, if there is one. Idempotent.
    pub(super) async fn record_log_divergence(&self, task: &Task) {
        let path = self.local.dir.corrupt_database().join(LOG_DIVERGENCE_NOTE);
        let note = path.clone();
        let Ok(Ok(Some(detail))) = blocking("divergence note", move || read_file(&note)).await else { return };
        while task.note(self.add(EventKind::MemberDiverged, &detail).await).is_none() {
            task.retry_due().await;
        }
        // Under its new name, the note still keeps a later rebuild from deleting the database.
        let rename = move || std::fs::rename(&path, path.with_file_name(DIVERGED_REPORTED));
        if let Ok(Err(error)) = blocking("divergence note", rename).await {
            tracing::warn!(%error, "cannot rename the note of a recorded divergence");
        }
    }
}
