//! The disk of a member: a leader without room hands over, and deleted rows give their space back.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use crate::aligned_timers::due;
use crate::cluster::ask;
use crate::cluster::members::MemberRow;
use crate::cluster::node::Node;
use crate::db::{DiskRoom, NodeId, StateSize};
use crate::error::Chain;
use crate::tasks::Tasks;

/// How often a leader without room looks for a voter with room.
const HAND_OVER_PAUSE: Duration = Duration::from_secs(2);
/// How long a voter may take to tell whether it has room.
const ASK_TIMEOUT: Duration = Duration::from_secs(1);
/// How often the size of the database is looked at.
const LOOK_INTERVAL: Duration = Duration::from_secs(60);
/// How long it is the turn of one member, so that not all copy their databases at the same time.
const TURN: Duration = Duration::from_secs(600);
/// The database becomes smaller when so many bytes and a quarter of it are unused.
const UNUSED_BYTES_MIN: u64 = 64 << 20;

/// Hands over to a voter with room while this member leads without room for writes.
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
                    Ok(()) => tracing::warn!("the disk is full: this member has handed over the leadership"),
                    Err(e) => tracing::warn!(error = %Chain(&e), "the disk is full, and no other member can lead"),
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

/// The other voters that answer and have room for writes.
async fn voters_with_room(node: &Node) -> BTreeSet<NodeId> {
    // The read fails without a quorum, and then no other member can lead.
    let (rows, voters) = (node.rows().await.unwrap_or_default(), node.db.status().voters);
    let others = rows.iter().filter(|row| row.id != node.id && voters.contains(&row.id));
    let has_room = async |row: &MemberRow| {
        node.db.has_room(row.id, &row.identity.address.to_string(), ASK_TIMEOUT).await.then_some(())
    };
    ask::each(others, has_room).await.into_keys().collect()
}

/// Gives the space of deleted rows back to the disk, one member after the other.
pub(crate) async fn keep_small(node: Arc<Node>, tasks: Tasks) {
    loop {
        tokio::select! {
            () = tasks.stopping() => return,
            () = due(LOOK_INTERVAL) => {}
        }
        let nodes: Vec<NodeId> = node.db.status().nodes.into_keys().collect();
        let now = node.db.now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        if !is_turn(now, &nodes, node.id) {
            continue;
        }
        let before = match node.db.state_size().await {
            Ok(size) if is_worth_it(size) => size,
            _ => continue,
        };
        match node.db.shrink().await {
            Ok(()) => tracing::info!(bytes = before.bytes, unused = before.unused, "the database was made smaller"),
            Err(e) => tracing::warn!(error = %Chain(&e), "the database keeps the space of deleted rows for now"),
        }
    }
}

fn is_worth_it(size: StateSize) -> bool {
    size.unused >= UNUSED_BYTES_MIN && size.unused >= size.bytes / 4
}

/// Whether it is the turn of the member `id`, at a time since 1970.
fn is_turn(now: Duration, nodes: &[NodeId], id: NodeId) -> bool {
    let turn = now.as_secs() / TURN.as_secs() % (nodes.len().max(1) as u64);
    nodes.get(turn as usize).is_none_or(|node| *node == id)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn members_take_turns() {
        let turns = |id| (0..6).filter(|turn| is_turn(TURN * *turn, &[1, 4, 7], id)).collect::<Vec<_>>();
        assert_eq!([turns(1), turns(4), turns(7)], [vec![0, 3], vec![1, 4], vec![2, 5]]);
        assert!(is_turn(TURN, &[], 1) && is_turn(TURN, &[1], 1));
    }

    #[test]
    fn a_little_space_is_not_worth_a_copy() {
        let worth = |bytes: u64, unused: u64| is_worth_it(StateSize { bytes: bytes << 20, unused: unused << 20 });
        assert_eq!([worth(100, 63), worth(100, 64), worth(1000, 64), worth(1000, 250)], [false, true, false, true]);
    }
}
