//! Transfers leadership from a leader whose disk is full to a voter with free disk space.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use crate::cluster::ask;
use crate::cluster::members::MemberRow;
use crate::cluster::node::Node;
use crate::db::{DiskRoom, NodeId};
use crate::error::Chain;
use crate::tasks::Tasks;

/// How often a leader with a full disk looks for a voter with free space.
const HAND_OVER_PAUSE: Duration = Duration::from_secs(2);
/// How long a voter may take to report its free space.
const ASK_TIMEOUT: Duration = Duration::from_secs(1);

/// Transfers leadership to a voter with free space while this leader's disk is too full for writes.
pub(crate) async fn keep_room(node: Arc<Node>, tasks: Tasks) {
    let (mut room, mut status) = (node.db.room(), node.db.status_watch());
    let kept = async {
        loop {
            // Both senders live as long as the database.
            if room.wait_for(|room| *room < DiskRoom::Enough).await.is_err()
                || status.wait_for(|status| status.is_leader()).await.is_err()
            {
                return;
            }
            let others = voters_with_room(&node).await;
            if *room.borrow() < DiskRoom::Enough && !others.is_empty() {
                match node.db.transfer_leadership_to(&others).await {
                    Ok(()) => tracing::warn!("the disk is full: this member has transferred leadership"),
                    Err(e) => tracing::warn!(error = %Chain(&e), "the disk is full, and no other member can take over"),
                }
            }
            tokio::time::sleep(HAND_OVER_PAUSE).await;
        }
    };
    tokio::select! {
        () = tasks.stopping() => {}
        () = kept => {}
    }
}

/// The other voters that respond and have disk space for writes.
async fn voters_with_room(node: &Node) -> BTreeSet<NodeId> {
    // The read fails without a quorum, and then no other member can lead.
    let (rows, voters) = (node.rows().await.unwrap_or_default(), node.db.status().voters);
    let others = rows.iter().filter(|row| row.id != node.id && voters.contains(&row.id));
    let has_room = async |row: &MemberRow| {
        node.db.has_room(row.id, &row.identity.address.to_string(), ASK_TIMEOUT).await.then_some(())
    };
    ask::each(others, has_room).await.into_keys().collect()
}
