//! Advances a node through its phases, which decide when the application's background work starts.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use crate::db::{Consistency, Watch};
use crate::membership::local::phase::{Phase, PhaseChanges};
use crate::membership::upgrade::Replica;
use crate::node::Node;
use crate::state::{Need, State};
use crate::supervisor::{Attempt, Period, Periodic, Schedule, Task};

/// How long a starting member looks for a quorum before it counts as isolated.
const QUORUM_WAIT: Duration = Duration::from_secs(1);

/// Sets the phases of `node` until the daemon stops.
pub(super) async fn advance_phases(state: State, node: Arc<Node>, task: Arc<Task>) {
    let advance = async {
        // This task stops before the next node opens, so the member is its own node.
        state.wait_for(Need::Member(Replica::Open)).await;
        tokio::select! {
            () = catch_up(&node) => node.phase.advance(Phase::Readable),
            never = notice_isolation(&node) => match never {},
        }
        state.wait_for(Need::Started).await;
        let reservations = node.system_db.watch_rows(["core_cluster_settings"]);
        task.repeat(RemovalWatch { node: &node, reservations, phase: node.phase.changes() }).await;
    };
    state.stopping().run_until_cancelled(advance).await;
    node.phase.advance(Phase::Draining);
}

/// A member that was down must not apply outdated rows to its machine.
async fn catch_up(node: &Node) {
    node.upgrades.wait_for(Replica::Readable).await;
    // The task "trust store" reports a failure, and tries again.
    node.trust_refresher.refresh().await.ok();
    node.trust.watch().wait_for(|trusted| trusted.members().any(|member| member.name == node.name)).await.ok();
}

async fn notice_isolation(node: &Node) -> Infallible {
    tokio::time::sleep(QUORUM_WAIT).await;
    if node.system_db.status_watch().wait_for(|status| !status.has_quorum).await.is_ok() {
        node.phase.advance(Phase::Isolated);
    }
    std::future::pending().await
}

/// Holds the node while its removal is reserved. The reservation is replicated, so the hold also survives a restart.
struct RemovalWatch<'a> {
    node: &'a Node,
    reservations: Watch,
    phase: PhaseChanges,
}

impl Periodic for RemovalWatch<'_> {
    const SCHEDULE: Schedule = Schedule::ESSENTIAL;

    fn period(&self) -> Period {
        Period::Never
    }

    async fn triggered(&mut self) -> bool {
        tokio::select! {
            changed = self.reservations.changed() => changed.is_ok(),
            () = self.phase.changed() => true,
        }
    }

    async fn run(&mut self) -> Attempt {
        let phase = &self.node.phase;
        if phase.get() == Phase::Draining {
            return Attempt::Finished;
        }
        // The request for `pre_remove` can overtake the reservation, so a release needs the latest state.
        let read =
            |is_held| self.node.is_being_removed(if is_held { Consistency::Linearizable } else { Consistency::Local });
        // Only now, so that no member job runs on a member that has restarted after its `pre_remove`.
        phase.follow_removal(read).await.map(|()| phase.advance(Phase::Running)).into()
    }
}
