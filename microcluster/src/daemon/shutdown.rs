//! Graceful shutdown: the order in which the parts of the daemon stop, and how long each may take.

use std::time::{Duration, Instant};

use super::{Core, CoreShared};
use crate::db::AsInternal;
use crate::error::Chain;
use crate::hooks::Event;
use crate::membership::changes::StopIntent;
use crate::membership::local::phase::Phase;
use crate::state::{Need, StopStep};
use crate::tasks::blocking;

/// How long a stop waits for a bootstrap or a join to reach a step at which it can be interrupted.
const INIT_STOP_TIMEOUT: Duration = Duration::from_secs(3);
/// The timeout of `on_stop` and `post_stop` if the drain timeout is 0, which says only that requests are not drained.
const HOOK_TIMEOUT: Duration = Duration::from_secs(5);
/// The log does not mention the requests that finish within this time.
const QUIET_DRAIN: Duration = Duration::from_millis(250);

impl Core {
    /// Transfers the vote and the leadership, drains the requests, and stops each part before those that it needs.
    pub(super) async fn stop_serving(&self) {
        let shared = &self.shared;
        let (components, drain) = (shared.state.components(), shared.state.settings().drain_timeout);
        tokio::join!(shared.on_stop(), components.before(StopStep::Drain(drain)));
        let mut has_led = false;
        if let Ok(node) = shared.state.node() {
            has_led = node.system_db.status().is_leader();
            components.before(StopStep::StepDown(node.clone())).await;
            node.graceful_stop.step_down().await;
        }
        // All listeners share one drain deadline.
        let deadline = Instant::now() + drain;
        tokio::join!(
            shared.drain_requests(drain),
            self.control_socket.close(drain),
            shared.close_pre_init(),
            shared.servers.stop()
        );
        let running = shared.running.lock().await.take();
        if let Some(running) = running {
            let last_work = components.before(StopStep::CloseDatabase { node: running.node.clone(), has_led });
            running.stop(deadline.saturating_duration_since(Instant::now()), last_work).await;
        }
    }

    /// The rest of the stop, once the daemon is `Stopped`.
    pub(super) async fn finish_stop(&self) {
        let shared = &self.shared;
        shared.hooks.post_stop(&shared.state, shared.stop_hook_timeout()).await;
        // Close this last, because it tells load balancers that the daemon is stopping.
        if let Some(health) = &self.health {
            health.close(Duration::ZERO).await;
        }
        shared.state.components().before(StopStep::Exit).await;
        if let Some(audit) = shared.state.audit().cloned() {
            blocking("closing the audit log", move || audit.close()).await.ok();
        }
        tracing::info!("stopped");
    }
}

impl CoreShared {
    /// The first step of a stop. It ends the current turn, and the tasks of the daemon.
    pub(super) async fn interrupt(&self) {
        // Cancel the running hooks, which also releases the tasks that wait for them. Later orders fail.
        self.state.stopping().cancel();
        if let Ok(node) = self.state.joined_node() {
            node.phase.advance(Phase::Draining);
            node.membership.announce_stop(StopIntent::new(self.state.settings().keeps_vote));
            node.system_db.internal().cancel_slow_writes();
        }
        self.changes.shutdown(INIT_STOP_TIMEOUT).await;
    }

    /// Stops the running parts of a member, if there are any.
    pub(crate) async fn stop_member(&self, drain: Duration) {
        self.state.set_node(None);
        self.state.components().before(StopStep::StopMember).await;
        let running = self.running.lock().await.take();
        if let Some(running) = running {
            running.stop(drain, async {}).await;
        }
    }

    async fn drain_requests(&self, drain: Duration) {
        let mut drained = std::pin::pin!(self.requests.shutdown(drain));
        if tokio::time::timeout(QUIET_DRAIN.min(drain / 2), drained.as_mut()).await.is_err() {
            for request in self.state.components().running_handlers.all() {
                tracing::warn!("the shutdown waits up to {drain:?} for {request}");
            }
            drained.await;
        }
    }

    async fn on_stop(&self) {
        if self.state.check(Need::Started).is_err() {
            return;
        }
        if let Err(e) = self.hooks.run_within(&self.state, None, Event::OnStop, self.stop_hook_timeout()).await {
            tracing::error!(error = %Chain(&e), "a hook failed during shutdown");
        }
    }

    fn stop_hook_timeout(&self) -> Duration {
        let drain = self.state.settings().drain_timeout;
        if drain.is_zero() { HOOK_TIMEOUT } else { drain }
    }
}
