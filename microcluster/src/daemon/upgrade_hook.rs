//! Runs the hook `on_upgrade_needed` while another member has a newer version than this one.

use std::sync::Arc;
use std::time::Duration;

use crate::db::{self, Consistency, Watch};
use crate::error::Chain;
use crate::hooks::{Event, Runner};
use crate::membership::tables::members;
use crate::node::Node;
use crate::state::{Need, State};
use crate::supervisor::{Attempt, Period, Periodic, Schedule, Task};

/// The pause between two runs of the hook.
const INTERVAL: Duration = Duration::from_mins(1);
/// The pause after a failed read of the versions.
const RETRY_PAUSE: Duration = Duration::from_secs(10);

/// Watches the versions of the other members until this one stops.
pub(super) async fn watch_versions(hooks: Runner, state: State, node: Arc<Node>, task: Arc<Task>) {
    state.wait_for(Need::Started).await;
    let changes = node.system_db.watch_rows(["core_cluster_members"]);
    let hook = UpgradeHook { hooks, state };
    task.repeat(VersionCheck { hook, node, changes, is_behind: false, has_failed: false }).await;
}

/// Repeats the hook until the daemon stops, on a member that an upgrade has skipped.
pub(super) async fn while_left_behind(hooks: Runner, state: State, task: Arc<Task>) {
    task.repeat(UpgradeHook { hooks, state }).await;
}

struct UpgradeHook {
    hooks: Runner,
    state: State,
}

impl Periodic for UpgradeHook {
    const SCHEDULE: Schedule = Schedule::HOUSEKEEPING;

    fn period(&self) -> Period {
        Period::After(INTERVAL)
    }

    /// Nothing makes the hook run early.
    async fn triggered(&mut self) -> bool {
        self.state.stopping().cancelled().await;
        false
    }

    async fn run(&mut self) -> Attempt {
        if self.state.stopping().is_cancelled() {
            return Attempt::Finished;
        }
        match self.hooks.run(&self.state, None, Event::OnUpgradeNeeded).await {
            Ok(()) => Attempt::Succeeded,
            Err(_) if self.state.stopping().is_cancelled() => Attempt::Finished,
            Err(error) => {
                tracing::warn!(error = %Chain(&error), "a hook failed and will be retried");
                Attempt::Failed(Chain(&error).to_string())
            }
        }
    }
}

/// Compares the members' versions after each change of their table, and follows the hook's schedule while this member
/// is behind.
struct VersionCheck {
    hook: UpgradeHook,
    node: Arc<Node>,
    changes: Watch,
    is_behind: bool,
    /// Whether the last read of the versions has failed.
    has_failed: bool,
}

impl Periodic for VersionCheck {
    const SCHEDULE: Schedule = UpgradeHook::SCHEDULE;

    fn period(&self) -> Period {
        if self.is_behind {
            self.hook.period()
        } else if self.has_failed {
            Period::After(RETRY_PAUSE)
        } else {
            Period::Never
        }
    }

    async fn triggered(&mut self) -> bool {
        if self.is_behind { self.hook.triggered().await } else { self.changes.changed().await.is_ok() }
    }

    async fn run(&mut self) -> Attempt {
        let compared = is_behind(&self.node).await;
        (self.is_behind, self.has_failed) = (matches!(compared, Ok(true)), compared.is_err());
        if self.is_behind { self.hook.run().await } else { compared.into() }
    }
}

/// Whether another member has recorded a version that this one lacks.
async fn is_behind(node: &Node) -> Result<bool, db::Error> {
    let (rows, own) = (node.system_db.read(Consistency::Local, members::all).await?, node.versions.level());
    Ok(rows.iter().any(|row| row.id != node.id && row.role.is_full() && own.is_behind(&row.versions.level())))
}
