//! Returns the space of deleted rows to the file system, on one member at a time.

use std::time::{Duration, SystemTime};

use crate::aligned_timers::due;
use crate::db::{Database, NodeId, StateSize};
use crate::error::Chain;
use crate::tasks::Tasks;

/// How often the size of the database is looked at.
const LOOK_INTERVAL: Duration = Duration::from_secs(60);
/// How long it is the turn of one member, so that not all copy their databases at the same time.
const TURN: Duration = Duration::from_secs(600);
/// The database becomes smaller when so many bytes and a quarter of it are unused.
const UNUSED_BYTES_MIN: u64 = 64 << 20;

/// Makes the database smaller when it is this member's turn and much of the file is unused.
pub(crate) async fn keep_small(system_db: Database, id: NodeId, tasks: Tasks) {
    loop {
        tokio::select! {
            () = tasks.stopping() => return,
            () = due(LOOK_INTERVAL) => {}
        }
        let nodes: Vec<NodeId> = system_db.status().nodes.into_keys().collect();
        let now = system_db.now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        if !is_turn(now, &nodes, id) {
            continue;
        }
        let before = match system_db.state_size().await {
            Ok(size) if is_worth_it(size) => size,
            _ => continue,
        };
        match system_db.shrink().await {
            Ok(()) => tracing::info!(bytes = before.bytes, unused = before.unused, "shrank the database file"),
            Err(e) => tracing::warn!(error = %Chain(&e), "cannot reclaim the space of deleted rows now"),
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
