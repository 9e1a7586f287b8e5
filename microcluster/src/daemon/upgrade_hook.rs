//! Runs the hook `on_upgrade_needed` while another member has a newer version than this one.

use std::sync::Arc;
use std::time::Duration;

use crate::cluster::{Node, members};
use crate::db::{self, Consistency};
use crate::error::Chain;
use crate::hooks::{Event, Runner};
use crate::state::State;

/// The pause between two runs of the hook.
const INTERVAL: Duration = Duration::from_secs(60);

/// Watches the versions of the other members until this one stops.
pub(super) async fn watch_versions(hooks: Runner, state: State, node: Arc<Node>) {
    state.has_started().await;
    while falls_behind(&node).await.is_ok() {
        run_hook(&hooks, &state).await;
    }
}

/// Repeats the hook until the daemon stops, on a member that an upgrade has skipped.
pub(super) async fn while_left_behind(hooks: Runner, state: State) {
    while !state.stopping().is_cancelled() {
        run_hook(&hooks, &state).await;
    }
}

/// Waits until another member has recorded a version that this one lacks.
async fn falls_behind(node: &Node) -> Result<(), db::Error> {
    let (mut changes, own) = (node.system_db.watch(["core_cluster_members"]), node.versions.level());
    loop {
        // A failed read is retried when the next heartbeat changes the table.
        let rows = node.system_db.read(Consistency::Local, members::all).await.unwrap_or_default();
        if rows.iter().any(|row| row.id != node.id && row.role.is_full() && own.is_behind(&row.versions.level())) {
            return Ok(());
        }
        changes.changed().await?;
    }
}

/// Runs the hook, and waits until it is due again.
async fn run_hook(hooks: &Runner, state: &State) {
    if let Err(e) = hooks.run(state, None, Event::OnUpgradeNeeded).await
        && !state.stopping().is_cancelled()
    {
        tracing::warn!(error = %Chain(&e), "a hook failed and will be retried");
    }
    tokio::time::timeout(INTERVAL, state.stopping().cancelled()).await.ok();
}
