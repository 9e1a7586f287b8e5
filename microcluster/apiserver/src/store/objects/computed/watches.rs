//! Watches on computed objects. One task per member lists a kind for all its watches.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join;
use microcluster::State;
use microcluster_db::internal::support::supervisor::{RetryPolicy, Task};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::Computed;
use crate::store::objects::ObjectEvent;
use crate::wire::api_error::{ApiError, Result};

/// The shortest time between two lists. Changes in between come together.
const PAUSE: Duration = Duration::from_millis(100);

/// The task that lists the objects for watches. It ends with the last of them.
#[derive(Debug)]
pub(super) struct Following {
    task: JoinHandle<()>,
    /// Closed when the task has ended.
    is_running: watch::Receiver<()>,
}

impl Drop for Following {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Following {
    async fn ended(&self) {
        let mut is_running = self.is_running.clone();
        while is_running.changed().await.is_ok() {}
    }
}

/// The changes after a version, for one watch.
pub(crate) struct ComputedChanges {
    objects: Arc<Computed>,
    state: State,
    following: Arc<Following>,
    newest: watch::Receiver<u64>,
    version: u64,
}

impl ComputedChanges {
    /// Fails if this member has lost the version, or never gave it.
    pub fn after(objects: Arc<Computed>, state: State, version: u64) -> Result<ComputedChanges> {
        objects.known.lock().change_after(version).map_err(|()| ApiError::expired(None))?;
        let (newest, following) = (objects.newest.subscribe(), objects.follow(&state));
        Ok(ComputedChanges { objects, state, following, newest, version })
    }

    /// The next change; `None` when the daemon stops. Dropping the future loses nothing.
    pub async fn next(&mut self) -> Option<Result<Arc<ObjectEvent>>> {
        loop {
            self.newest.mark_unchanged();
            let next = self.objects.known.lock().change_after(self.version);
            match next {
                Ok(None) => {}
                Ok(Some(change)) => {
                    self.version = change.version;
                    return Some(Ok(change));
                }
                Err(()) => return Some(Err(ApiError::expired(None))),
            }
            tokio::select! {
                // The objects have the sender, so it is always there.
                changed = self.newest.changed() => changed.ok()?,
                () = self.following.ended() => {
                    if self.state.cancellation().is_cancelled() {
                        return None;
                    }
                    // The task had the state of a job that is over, or the application panicked.
                    tokio::time::sleep(PAUSE).await;
                    self.following = self.objects.follow(&self.state);
                }
            }
        }
    }

    pub fn version(&self) -> u64 {
        self.version
    }
}

impl Computed {
    /// The task for the watches of this kind, which begins with the first of them.
    fn follow(self: &Arc<Self>, state: &State) -> Arc<Following> {
        let mut following = self.following.lock();
        if let Some(running) = following.upgrade().filter(|running| !running.task.is_finished()) {
            return running;
        }
        let (running, is_running) = watch::channel(());
        let (supervisor, name) = (state.task_supervisor(), format!("watches of {}", self.source.resource));
        let poll = supervisor.restarting(&name, &(self.clone(), state.clone()), |(objects, state), task| async move {
            poll_objects(&objects, &state, &task).await;
        });
        let poll = state.cancellation().run_until_cancelled_owned(poll);
        let task = tokio::spawn(async move {
            poll.await;
            drop(running);
        });
        let new = Arc::new(Following { task, is_running });
        *following = Arc::downgrade(&new);
        new
    }
}

async fn poll_objects(objects: &Computed, state: &State, task: &Task) {
    task.set_policy(RetryPolicy { warn_after: Duration::ZERO, ..RetryPolicy::DEFAULT });
    loop {
        // The wait for the next change begins before the list, so that no change is missed between the two.
        let listed =
            try_join(async { objects.source.changed(state).await.map_err(ApiError::from) }, objects.refresh(state));
        if task.note(listed.await).is_none() {
            task.retry_due().await;
        }
        tokio::time::sleep(PAUSE).await;
    }
}
