//! The `post_remove` of a member that was removed itself. With `reconcile_hooks`, a file records that it is due, so
//! that neither a failure nor a restart loses it.

use std::sync::Arc;
use std::time::Duration;

use super::order_and_failures::Event;
use super::reconciler::BACKOFF;
use super::runner::Runner;
use crate::state::{InitError, Need, State};
use crate::state_dir::StateDir;
use crate::supervisor::{RetryPolicy, Task};
use crate::tasks::blocking;

impl Runner {
    /// Records that this member's own `post_remove` is due. Call it before the reset.
    pub async fn note_own_removal(&self, dir: &StateDir, force: bool) -> Result<(), InitError> {
        let dir = dir.clone();
        Ok(blocking("pending post_remove", move || dir.set_pending_post_remove(Some(force))).await??)
    }

    /// Runs this member's own `post_remove` if it is due. It must succeed before a bootstrap or a join, whose work it
    /// could otherwise undo.
    pub async fn finish_own_removal(&self, state: &State) -> Result<(), InitError> {
        let _guard = self.own_removal_lock().lock().await;
        let dir = state.dir().clone();
        let Some(force) = blocking("pending post_remove", move || dir.pending_post_remove()).await?? else {
            return Ok(());
        };
        if self.is_reconciling() {
            self.run(state, None, Event::PostRemove { force }).await.map_err(InitError::EarlierRemoval)?;
        }
        let dir = state.dir().clone();
        Ok(blocking("pending post_remove", move || dir.set_pending_post_remove(None)).await??)
    }

    /// Repeats [`Runner::finish_own_removal`] after `on_start`, until it succeeds.
    pub async fn retry_own_removal(self, state: State, task: Arc<Task>) {
        state.wait_for(Need::Started).await;
        task.set_policy(RetryPolicy { warn_after: Duration::ZERO, ..RetryPolicy::reported_elsewhere(BACKOFF) });
        // The hook may have just failed.
        tokio::time::sleep(BACKOFF.limit()).await;
        loop {
            // During a reset, the file is there before the hook is due.
            state.wait_for(Need::NoChange).await;
            if state.member().is_ok() || task.note(self.finish_own_removal(&state).await).is_some() {
                return;
            }
            task.retry_due().await;
        }
    }
}
