//! Resets a member to the uninitialised state, after its removal or at an operator's request.

use std::sync::Arc;

use super::CoreShared;
use super::turn::{Halt, Outcome, Turn};
use crate::error::{Chain, Fatal};
use crate::hooks::Event;
use crate::state::{InitError, Lifecycle, Need};
use crate::tasks::blocking;

impl CoreShared {
    /// Forgets a cluster that removed this member while it was away. The database is kept, because it may have data
    /// that the cluster lacks.
    pub(super) async fn leave(self: &Arc<Self>) -> Result<Outcome, Halt> {
        tracing::warn!(
            "this member was removed from its cluster while it was offline, and is resetting; its data is in \
             database.removed"
        );
        self.mark_reset_keeping_database().await?;
        self.reset(true).await
    }

    /// Stops the member's running parts, and forgets its cluster.
    pub(super) async fn reset(self: &Arc<Self>, force: bool) -> Result<Outcome, Halt> {
        let hooks = &self.hooks;
        let is_recorded = self.record_own_removal(force).await;
        // If `on_start` has not finished yet, it will run anyway, so the hooks need no restart.
        let restarts_hooks = self.state.settings().restart_hooks && self.state.check(Need::Started).is_ok();
        if restarts_hooks {
            let node = self.running.lock().await.as_ref().map(|running| running.node.clone());
            if let Err(e) = hooks.run(&self.state, node, Event::OnStop).await {
                tracing::error!(error = %Chain(&e), "a hook failed before this member's reset");
            }
        }
        self.stop_member(self.state.settings().drain_timeout).await;
        self.forget().await?;
        // Run `post_remove` before the daemon can join again.
        let reported = match is_recorded {
            true => hooks.finish_own_removal(&self.state).await,
            false => hooks.run(&self.state, None, Event::PostRemove { force }).await.map_err(InitError::Hook),
        };
        if let Err(e) = reported {
            tracing::error!(error = %Chain(&e), "a hook failed after this member's reset");
            self.retry_own_removal();
        }
        let next = self.without_cluster().await;
        if restarts_hooks {
            self.spawn_critical("on_start", self.clone().restart_hooks());
        }
        Ok(Outcome::done(next))
    }

    /// Runs `on_start` again after a reset.
    async fn restart_hooks(self: Arc<Self>) {
        self.state.leaves(Lifecycle::Resetting).await;
        self.on_start("the application's hook on_start failed after the removal").await;
    }

    /// Records the pending reset of a member that was removed before its rebuild could finish.
    pub(crate) async fn mark_removed_in_rebuild(&self) -> Result<(), Halt> {
        self.mark_reset_keeping_database().await?;
        if self.record_own_removal(true).await {
            self.retry_own_removal();
        }
        Ok(())
    }

    /// Records a pending reset that keeps the database.
    pub(crate) async fn mark_reset_keeping_database(&self) -> Result<(), Halt> {
        let dir = self.state.dir().clone();
        let marked = blocking("reset marker", move || dir.mark_reset_keeping_database()).await?;
        marked.map_err(|e| Fatal::new("cannot record the pending reset").caused_by(e).into())
    }

    /// With `reconcile_hooks`, records that this member's own `post_remove` is due. Returns whether it did.
    async fn record_own_removal(&self, force: bool) -> bool {
        let hooks = &self.hooks;
        // A full disk must not prevent the reset, which may free space.
        let unrecorded = |e: &InitError| tracing::warn!(error = %Chain(e), "cannot record that post_remove is due");
        hooks.is_reconciling() && hooks.note_own_removal(self.state.dir(), force).await.inspect_err(unrecorded).is_ok()
    }

    /// Runs this member's own `post_remove` in the background, if it is still due.
    pub(super) fn retry_own_removal(&self) {
        let context = (self.hooks.clone(), self.state.clone());
        self.state.supervisor().spawn(&self.changes, "own post_remove", &context, |(hooks, state), task| {
            hooks.retry_own_removal(state, task)
        });
    }

    /// Removes the files that belong to the cluster.
    pub(super) async fn forget(&self) -> Result<(), Halt> {
        let state = self.state.clone();
        let removed =
            blocking("reset", move || state.dir().reset().and_then(|()| state.server_addresses().load())).await?;
        let failed = Fatal::new("cannot remove the remaining cluster files from the state directory");
        removed.map_err(|e| failed.caused_by(e).into())
    }

    /// Leaves only the listeners open that a daemon without a cluster has.
    pub(super) async fn without_cluster(&self) -> Turn {
        self.servers.close_members().await;
        self.servers.open_each_pre_init().await;
        if let Err(e) = self.open_pre_init().await {
            tracing::error!(error = %Chain(&e), "cannot serve the pre-init address");
        }
        Turn::Wait
    }
}
