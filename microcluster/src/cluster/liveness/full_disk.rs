//! Transfers leadership from a leader whose disk is full to a voter with free disk space.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use crate::cluster::fan_out;
use crate::cluster::local::LocalMember;
use crate::cluster::members::MemberRow;
use crate::db::{DiskSpace, NodeId};
use crate::error::Chain;

/// How often a leader with a full disk looks for a voter with free space.
const TRANSFER_INTERVAL: Duration = Duration::from_secs(2);
/// How long a voter may take to report its free space.
const ASK_TIMEOUT: Duration = Duration::from_secs(1);

/// Transfers leadership to a voter with free space while this leader's disk is too full for writes.
pub(crate) async fn transfer_if_disk_full(local: Arc<LocalMember>) {
    let (mut space, mut status) = (local.system_db.space(), local.system_db.status_watch());
    loop {
        // Both senders live as long as the database.
        if space.wait_for(|space| *space < DiskSpace::Enough).await.is_err()
            || status.wait_for(|status| status.is_leader()).await.is_err()
        {
            return;
        }
        let others = voters_with_space(&local).await;
        if *space.borrow() < DiskSpace::Enough && !others.is_empty() {
            match local.system_db.transfer_leadership_to(&others).await {
                Ok(()) => tracing::warn!("the disk is full: this member has transferred leadership"),
                Err(e) => tracing::warn!(error = %Chain(&e), "the disk is full, and no other member can take over"),
            }
        }
        tokio::time::sleep(TRANSFER_INTERVAL).await;
    }
}

/// The other voters that respond and have disk space for writes.
async fn voters_with_space(local: &LocalMember) -> BTreeSet<NodeId> {
    // The read fails without a quorum, and then no other member can lead.
    let (rows, voters) = (local.member_rows().await.unwrap_or_default(), local.system_db.status().voters);
    let others = rows.iter().filter(|row| row.id != local.id && voters.contains(&row.id));
    let has_space = async |row: &MemberRow| {
        local.system_db.has_space(row.id, &row.identity.address.to_string(), ASK_TIMEOUT).await.then_some(())
    };
    fan_out::each(others, has_space).await.into_keys().collect()
}
