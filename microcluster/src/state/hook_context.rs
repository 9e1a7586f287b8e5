//! What hooks learn from their state about membership changes, and their access to a daemon that is not a member yet.

use std::sync::Arc;

use microcluster_client::MemberLocal;
use tokio_util::sync::CancellationToken;

use super::{HookCall, State};
use crate::db::Fence;
use crate::error::Error;
use crate::membership::hooks::known_members::Departure;
use crate::node::Node;

/// Keeps the Core API on the control socket and the lazy databases open until it is dropped.
pub(crate) struct OpenForHook(State);

/// # Within hooks
impl State {
    /// The member that leaves: this one in `pre_remove`, and the one that has left in `post_remove` on the remaining
    /// members. The latter is missing if [`Builder::reconcile_hooks`](crate::Builder::reconcile_hooks) is disabled, so
    /// recognise the removed member's own `post_remove` by [`State::name`] being `None`.
    ///
    /// ```
    /// use microcluster::{Hooks, Result, State};
    ///
    /// struct MyHooks;
    ///
    /// impl Hooks for MyHooks {
    ///     async fn post_remove(&self, state: &State, force: bool) -> Result<()> {
    ///         if let Some(departure) = state.departure() {
    ///             println!("{} has left (forced: {force})", departure.member.name);
    ///         }
    ///         Ok(())
    ///     }
    /// }
    /// ```
    #[must_use]
    pub fn departure(&self) -> Option<&Departure> {
        self.1.as_ref()?.departure.as_ref()
    }

    /// Returns the other members that the application has been notified of, sorted by name. Read it in `post_join` or
    /// `on_start`: hooks report every later change to this list. Without hooks, or with
    /// [`Builder::reconcile_hooks`](crate::Builder::reconcile_hooks) disabled, it has the other members that have
    /// joined by now. Addresses and certificates are the current ones.
    ///
    /// # Errors
    /// 503 while the daemon is not a cluster member. In those two cases, also while it has no quorum.
    pub async fn known_members(&self) -> Result<Vec<MemberLocal>, Error> {
        Ok(self.node()?.known_members.list().await?)
    }

    /// The state of a tracked request's handler, whose database handles have this fence.
    pub(crate) fn for_tracked_run(&self, run: i64, fence: Fence, cancelled: CancellationToken) -> State {
        let call = HookCall { fence: Some(fence), tracked_run: Some(run), ..HookCall::new(cancelled) };
        State(self.0.clone(), Some(Arc::new(call)))
    }

    pub(crate) fn tracked_run(&self) -> Option<i64> {
        self.1.as_ref()?.tracked_run
    }

    /// Lets a hook of a bootstrap or a join use the control socket and lazy databases as on a member.
    pub(crate) fn open_for_hook(&self, node: Arc<Node>) -> OpenForHook {
        *self.0.initialising.lock() = Some(node);
        OpenForHook(self.clone())
    }

    /// The state with the node of a running hook of a bootstrap or a join, if there is one.
    pub(crate) fn during_init_hook(&self) -> Option<State> {
        let node = Some(self.0.initialising.lock().clone()?);
        let fence = self.1.as_ref().and_then(|call| call.fence.clone());
        let call = HookCall { node, fence, ..HookCall::new(self.0.stopping.clone()) };
        Some(State(self.0.clone(), Some(Arc::new(call))))
    }
}

impl Drop for OpenForHook {
    fn drop(&mut self) {
        *self.0.0.initialising.lock() = None;
    }
}
