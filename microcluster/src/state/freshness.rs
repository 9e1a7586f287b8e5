//! How fresh a cache has to be for the handler, job or hook that a [`State`] belongs to.

use tokio_util::sync::{CancellationToken, DropGuard};

use super::State;
use crate::node::Node;

/// What a read with `Consistency::Local` requires of a cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Freshness {
    /// The last finished load, which has to cover this member's last catch-up. For handlers and tasks.
    LastLoad,
    /// A load that also covers this log index. For jobs, loads and hooks.
    Covering(u64),
    /// Any loaded value, for readers that no load can precede.
    AnyValue,
}

/// The freshness for one run of a job or hook. It expires with the run, because its state can be kept for longer.
pub(crate) struct RunFreshness {
    freshness: Freshness,
    ended: CancellationToken,
}

impl Freshness {
    /// Covers what the node has applied by now.
    pub fn applied_on(node: &Node) -> Freshness {
        Freshness::Covering(*node.app_db.applied_index_watch().borrow())
    }

    /// Applies to a run until the guard is dropped.
    pub fn for_run(self) -> (RunFreshness, DropGuard) {
        let ended = CancellationToken::new();
        (RunFreshness { freshness: self, ended: ended.clone() }, ended.drop_guard())
    }
}

impl State {
    pub(crate) fn freshness(&self) -> Freshness {
        let run = self.1.as_ref().and_then(|call| call.freshness.as_ref());
        run.filter(|run| !run.ended.is_cancelled()).map_or(Freshness::LastLoad, |run| run.freshness)
    }

    /// Completes when the run of this state has ended or is cancelled, and immediately if there is none.
    pub(crate) async fn run_is_over(&self) {
        if let Some(call) = &self.1
            && let Some(run) = &call.freshness
        {
            call.cancelled.run_until_cancelled(run.ended.cancelled()).await;
        }
    }
}
