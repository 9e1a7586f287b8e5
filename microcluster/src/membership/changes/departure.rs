//! The steps after a removal is committed: the member leaves Raft, is told to reset, and loses its row.

use std::time::Duration;

use http::Method;
use microcluster_client::MemberLocal;

use crate::db::{self, Consistency, ResponseTimeout};
use crate::membership::changes::{DeletionReport, MembershipChanges};
use crate::membership::hooks::calls::Departed;
use crate::membership::tables::departures::{self, Roster};
use crate::membership::tables::members::{self, MemberRow, RowRole};
use crate::membership::tables::{data_deletion, registrations, request_records};

/// Timeout for telling a removed member. A member that was not told finds out by asking (`removal_detection.rs`).
const NOTIFY_REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// The same for a member that deletes its data, which first reads the start of each backup.
const DELETE_REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

impl MembershipChanges {
    /// Completes a committed removal. The caller holds the membership lock, and then runs `post_remove` unless another
    /// leader was faster.
    pub async fn finish_removal(&self, row: &MemberRow) -> Result<(Option<Departed>, DeletionReport), db::Error> {
        let reserved = self.system_db.read(Consistency::Local, departures::reservations).await?;
        // A leader of an earlier version makes no reservation.
        let force = reserved.get(&row.join).is_some_and(|reservation| reservation.force);
        let id = row.id;
        let delete_data = self.system_db.read(Consistency::Local, move |db| data_deletion::is_noted(db, id)).await?;
        self.leave_raft(row.id).await?;
        self.local.reached("out of Raft");
        let report = self.notify_removed(row, force, delete_data).await;
        self.local.reached("told");
        Ok((self.delete_row(row, force).await?, report))
    }

    /// The last step of a removal: deletes the row, so that all members stop trusting the certificate. Returns `None`
    /// if it was deleted already.
    pub async fn delete_row(&self, row: &MemberRow, force: bool) -> Result<Option<Departed>, db::Error> {
        let (id, join, marks, now) = (row.id, row.join, row.marks.clone(), self.local.now());
        let forget = move |tx: &db::Transaction<'_>| {
            data_deletion::forget(tx, id)?;
            departures::release(tx, join)?;
            registrations::remember_removed(tx, &marks, now)?;
            if !members::delete(tx, id, RowRole::Leaving)? {
                return Ok(None);
            }
            request_records::close_all_of(tx, join)?;
            departures::record(tx, join, force)?;
            Ok(Some(Departed { force, join }))
        };
        let departed = self.system_db.local_transaction(forget).await?;
        self.local.reached("row deleted");
        self.trust_refresher.refresh().await?;
        self.local.wake_reconciler();
        tracing::info!(member = %row.identity.name, id, "a member was removed");
        Ok(departed)
    }

    /// Reads the roster with all committed entries, and fails unless this member leads. A former leader can still
    /// write, but its view of the voters may be stale.
    pub async fn roster_as_leader(&self) -> Result<Roster, db::Error> {
        let roster = self.system_db.read(Consistency::Linearizable, Roster::read).await?;
        let raft = self.system_db.status();
        if raft.is_leader() { Ok(roster) } else { Err(db::Error::NotLeader { leader: raft.leader_peer().cloned() }) }
    }

    /// Tells a removed member to forget the cluster. A failure is only logged, because the member may be dead.
    async fn notify_removed(&self, row: &MemberRow, force: bool, delete_data: bool) -> DeletionReport {
        // A member whose database comes from another recovery rejects the request, and keeps its data.
        let MemberLocal { name, address, .. } = &row.identity;
        let timeout = if delete_data { DELETE_REQUEST_TIMEOUT } else { NOTIFY_REQUEST_TIMEOUT };
        let client = self.local.peers.client(*address).timeout(timeout + self.local.extra_response_time).notification();
        // Include the id, because a member of the same name may have joined before this request arrives.
        let delete_data = if delete_data { "&delete-data=1" } else { "" };
        let path = format!("/core/internal/cluster/{name}?force={}&id={}{delete_data}", u8::from(force), row.id);
        match self
            .local
            .while_responsive(row, ResponseTimeout::BEST_EFFORT, client.query::<DeletionReport>(Method::PUT, &path, ()))
            .await
        {
            Some(Ok(report)) => return report,
            Some(Err(e)) => tracing::warn!(member = %name, error = %e, "cannot tell a removed member to reset"),
            None => tracing::warn!(member = %name, "a removed member is unresponsive and was not notified"),
        }
        DeletionReport::default()
    }
}
