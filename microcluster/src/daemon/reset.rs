//! Resets a member to the uninitialised state, after its removal or at an operator's request.

use std::error::Error;

use tokio::sync::oneshot;
use tracing::{Instrument, Span};

use super::{Core, CoreShared};
use crate::error::{Chain, Fatal};
use crate::hooks::Event;
use crate::membership::hooks::calls::HookError;
use crate::state::{InitError, Lifecycle, LifecycleError};
use crate::tasks::blocking;

impl Core {
    /// Forgets the cluster on request of the API.
    pub(super) fn begin_reset(&self, force: bool, span: &Span, response: oneshot::Sender<Result<(), LifecycleError>>) {
        let shared = self.shared.clone();
        match shared.state.lifecycle() {
            Lifecycle::Member(_) => {}
            other => {
                response.send(Err(other.not_now())).ok();
                return;
            }
        }
        shared.state.set_lifecycle(Lifecycle::Resetting);
        response.send(Ok(())).ok();
        span.in_scope(|| tracing::warn!("this member was removed from its cluster and is resetting"));
        let reset = async move { shared.reset(force).await };
        self.shared.spawn_transition("reset", reset.instrument(span.clone()));
    }

    /// Forgets a cluster that removed this member while it was away. The database is kept, because it may have data
    /// that the cluster lacks.
    pub(super) fn begin_leave(&self) {
        let state = &self.shared.state;
        if !matches!(state.lifecycle(), Lifecycle::Member(_)) {
            return;
        }
        state.set_lifecycle(Lifecycle::Resetting);
        tracing::warn!(
            "this member was removed from its cluster while it was offline, and is resetting; its data is in \
             database.removed"
        );
        let shared = self.shared.clone();
        self.shared.spawn_transition("leave", async move {
            match shared.mark_reset_keeping_database().await {
                Ok(()) => shared.reset(true).await,
                Err(fatal) => shared.give_up(fatal).await,
            }
        });
    }
}

impl CoreShared {
    /// Records the pending reset of a member that was removed before its rebuild could finish.
    pub(crate) async fn mark_removed_in_rebuild(&self) -> Result<(), Fatal> {
        self.mark_reset_keeping_database().await?;
        if self.record_own_removal(true).await {
            self.retry_own_removal();
        }
        Ok(())
    }

    /// Records a pending reset that keeps the database.
    pub(crate) async fn mark_reset_keeping_database(&self) -> Result<(), Fatal> {
        let dir = self.state.dir().clone();
        let failed = |e: Box<dyn Error + Send + Sync>| Fatal::new("cannot record the pending reset").caused_by(e);
        let marked = blocking("reset marker", move || dir.mark_reset_keeping_database()).await;
        marked.map_err(|e| failed(e.into()))?.map_err(|e| failed(e.into()))
    }

    /// Stops the member's running parts, and forgets its cluster. A failure stops the daemon.
    pub(crate) async fn reset(&self, force: bool) {
        let hooks = &self.hooks;
        let is_recorded = self.record_own_removal(force).await;
        // If `on_start` has not finished yet, it will run anyway, so the hooks need no restart.
        let restarts_hooks = self.state.settings().restart_hooks && self.state.is_started();
        if restarts_hooks {
            let node = self.running.lock().await.as_ref().map(|running| running.node.clone());
            if let Err(e) = hooks.run(&self.state, node, Event::OnStop).await {
                tracing::error!(error = %Chain(&e), "a hook failed before this member's reset");
            }
        }
        self.stop_member(self.state.settings().drain_timeout).await;
        if let Err(fatal) = self.forget().await {
            return self.give_up(fatal).await;
        }
        // Run `post_remove` before the daemon can join again.
        let reported = match is_recorded {
            true => hooks.finish_own_removal(&self.state).await,
            false => hooks.run(&self.state, None, Event::PostRemove { force }).await.map_err(InitError::Hook),
        };
        if let Err(e) = reported {
            tracing::error!(error = %Chain(&e), "a hook failed after this member's reset");
            self.retry_own_removal();
        }
        self.become_uninitialised().await;
        if restarts_hooks
            && let Err(e) = hooks.run(&self.state, None, Event::OnStart).await
            && !matches!(e, HookError::Stopped { .. })
        {
            self.give_up(Fatal::new("the application's hook on_start failed after the removal").caused_by(e)).await;
        }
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
    pub(super) async fn forget(&self) -> Result<(), Fatal> {
        let dir = self.state.dir().clone();
        let failed = |e: Box<dyn Error + Send + Sync>| {
            Fatal::new("cannot remove the remaining cluster files from the state directory").caused_by(e)
        };
        blocking("reset", move || dir.reset()).await.map_err(|e| failed(e.into()))?.map_err(|e| failed(e.into()))
    }

    pub(super) async fn become_uninitialised(&self) {
        self.servers.close_members().await;
        self.servers.open_each_pre_init().await;
        if let Err(e) = self.open_pre_init().await {
            tracing::error!(error = %Chain(&e), "cannot serve the pre-init address");
        }
        // Do this last, because a bootstrap or a join can begin from here on.
        self.state.set_lifecycle(Lifecycle::Uninitialised);
    }
}
