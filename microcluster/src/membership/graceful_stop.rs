//! The cluster's part of a graceful shutdown: the member gives up its vote and its leadership, and reports the result.

use std::sync::Arc;
use std::time::Duration;

use microcluster_client::ShutdownReport;
use tokio::sync::watch;

use crate::db::{self, AsInternal};
use crate::membership::changes::{MembershipChanges, StopIntent};
use crate::membership::upgrade::Upgrades;

/// How long a leader tries to transfer leadership before it stops.
const LEADERSHIP_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct GracefulStop {
    membership: Arc<MembershipChanges>,
    upgrades: Arc<Upgrades>,
    /// The result of [`GracefulStop::step_down`], if it has subscribers.
    pub report: watch::Sender<Option<Result<ShutdownReport, String>>>,
}

impl GracefulStop {
    pub fn new(membership: Arc<MembershipChanges>, upgrades: Arc<Upgrades>) -> GracefulStop {
        GracefulStop { membership, upgrades, report: watch::Sender::default() }
    }

    /// Announces the stop, and withdraws it unless a quorum remains. The announcement comes first, so that of two
    /// concurrent stops at least one sees the other.
    pub async fn secure_quorum(&self, intent: StopIntent) -> Result<ShutdownReport, db::Error> {
        self.membership.announce_stop(intent);
        let raft = self.membership.system_db.status();
        let mut report = self.membership.shutdown_report(true).await;
        // A non-voter may be about to receive a vote.
        if !raft.voters.contains(&raft.node_id) || report.as_ref().is_ok_and(|report| report.loses_quorum) {
            report = self.report_after(self.transfer_vote().await, true).await;
        }
        if !report.as_ref().is_ok_and(|report| !report.loses_quorum) {
            self.membership.withdraw_stop(intent);
        }
        report
    }

    /// Transfers the vote and the leadership. A failure does not prevent the shutdown.
    pub async fn step_down(&self) {
        let is_replaced = self.transfer_vote().await;
        // From now on, no vote swap may rely on this member.
        self.membership.announce_stop(StopIntent::KeepVote);
        self.transfer_leadership().await;
        if !self.report.is_closed() {
            self.report.send_replace(Some(self.report_after(is_replaced, false).await.map_err(|e| e.to_string())));
        }
    }

    /// If this member leads, lets another voter take over.
    pub async fn transfer_leadership(&self) {
        let status = self.membership.system_db.status();
        if !status.is_leader() || status.voters.len() < 2 {
            return;
        }
        let timeout = self.membership.system_db.internal().extend_timeout(LEADERSHIP_TIMEOUT);
        match tokio::time::timeout(timeout, self.upgrades.transfer_leadership()).await {
            Ok(Ok(())) => {}
            Ok(Err(e)) => tracing::warn!(error = %e, "cannot transfer leadership"),
            Err(_) => tracing::warn!("the leadership transfer timed out"),
        }
    }

    async fn transfer_vote(&self) -> bool {
        self.membership.transfer_vote(&|| Box::pin(self.transfer_leadership())).await
    }

    /// Skips the quorum check after a confirmed swap, because the local replica may not show the swap yet.
    async fn report_after(&self, is_replaced: bool, requires_quorum: bool) -> Result<ShutdownReport, db::Error> {
        if is_replaced { Ok(ShutdownReport::default()) } else { self.membership.shutdown_report(requires_quorum).await }
    }
}
