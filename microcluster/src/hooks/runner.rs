//! Runs this member's hooks one at a time, with a timeout. A panic counts as an ordinary failure.

use std::panic::AssertUnwindSafe;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use microcluster_client::Hook;
use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tracing::Instrument;

use super::execution::{Call, HookThread, Stopwatch};
use super::order_and_failures::{ApplicationHooks, Event};
use crate::db::{Requester, RevocableWrites};
use crate::error::{Chain, Error};
use crate::membership::hooks::calls::{HookError, NodeHooks};
use crate::membership::observation::liveness::RoleChanges;
use crate::membership::tables::members::JoinId;
use crate::membership::upgrade::Replica;
use crate::node::Node;
use crate::state::{Freshness, Need, State, StopStep};
use crate::support::runtimes::Runtimes;
use crate::tasks::panic_message;

/// How long a cancelled hook may take to return before it is dropped.
const GRACE: Duration = Duration::from_millis(500);
/// How long `post_stop` waits for another hook. All have been dropped by then, except one that blocks its thread.
const LAST_PATIENCE: Duration = Duration::from_secs(2);

/// The hooks of this member. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Runner(Arc<HookQueue>);

struct HookQueue {
    hooks: ApplicationHooks,
    timeout: Duration,
    /// Held by a hook until it returns or is dropped, which is after its timeout if it blocks.
    lock: Arc<tokio::sync::Mutex<()>>,
    /// The hook that started last.
    latest: Mutex<Option<Arc<Stopwatch>>>,
    thread: HookThread,
    /// How many of the hooks have completed `pre_start`.
    pre_started: Arc<AtomicUsize>,
    /// Held from the check whether this member's own `post_remove` is due until its result is stored.
    own_removal: tokio::sync::Mutex<()>,
}

impl Runner {
    pub fn new(hooks: ApplicationHooks, timeout: Duration) -> Self {
        Runner(Arc::new(HookQueue {
            hooks,
            timeout,
            lock: Arc::default(),
            latest: Mutex::default(),
            own_removal: tokio::sync::Mutex::default(),
            thread: HookThread::default(),
            pre_started: Arc::default(),
        }))
    }

    /// Runs the hook of an event. `node` is this daemon as a member, if the lifecycle does not have it.
    pub async fn run(&self, state: &State, node: Option<Arc<Node>>, event: Event) -> Result<(), HookError> {
        if self.is_reconciling()
            && event.reads_members()
            && let Some(node) = node.clone().or_else(|| state.node().ok())
            && let Err(e) = node.known_members.load().await
        {
            // The reconciler tries again, and reports the failure in the status.
            tracing::warn!(error = %Chain(&*e), "cannot load the known members");
        }
        let own = state.settings().on_start_timeout.filter(|_| matches!(event, Event::OnStart));
        self.run_within(state, node, event, own.unwrap_or(self.0.timeout)).await
    }

    /// As [`Runner::run`], with another timeout.
    pub async fn run_within(
        &self,
        state: &State,
        node: Option<Arc<Node>>,
        event: Event,
        timeout: Duration,
    ) -> Result<(), HookError> {
        self.0.run(state, node, event, timeout, timeout).await
    }

    /// Runs each `pre_start` until one fails.
    pub async fn pre_start(&self, state: &State) -> Result<(), HookError> {
        self.run(state, None, Event::PreStart { succeeded: self.0.pre_started.clone() }).await
    }

    /// Runs `post_stop` for each `pre_start` that has succeeded, in reverse order. Each is a call of its own, so that a
    /// panic or a timeout skips no other.
    pub async fn post_stop(&self, state: &State, timeout: Duration) {
        for position in (0..self.0.pre_started.load(Ordering::SeqCst)).rev() {
            if let Err(e) = self.0.run(state, None, Event::PostStop { position }, LAST_PATIENCE, timeout).await {
                tracing::error!(error = %Chain(&e), "a hook failed during shutdown");
            }
        }
    }

    /// As [`Runner::run`], for a caller that has used some of the time to wait for other hooks.
    pub(super) async fn start_by(
        &self,
        state: &State,
        node: Arc<Node>,
        event: Event,
        deadline: Instant,
    ) -> Result<(), HookError> {
        self.0.run(state, Some(node), event, deadline.saturating_duration_since(Instant::now()), self.0.timeout).await
    }

    pub(super) fn own_removal_lock(&self) -> &tokio::sync::Mutex<()> {
        &self.0.own_removal
    }

    pub fn is_reconciling(&self) -> bool {
        self.0.hooks.is_reconciling()
    }

    pub(super) fn timeout(&self) -> Duration {
        self.0.timeout
    }

    /// Runs hooks for this member's node.
    pub fn of_node(&self, state: &State, node: Weak<Node>) -> Arc<dyn NodeHooks> {
        Arc::new(ForNode { runner: self.clone(), state: state.clone(), node })
    }
}

impl HookQueue {
    /// Waits up to `patience` for other hooks, and then up to `timeout` for this one.
    async fn run(
        &self,
        state: &State,
        node: Option<Arc<Node>>,
        event: Event,
        patience: Duration,
        timeout: Duration,
    ) -> Result<(), HookError> {
        let hook = event.hook();
        // The stop of the daemon cancels all hooks except its own.
        let cancelled = match event {
            Event::OnStop | Event::PostStop { .. } => CancellationToken::new(),
            _ => state.stopping().child_token(),
        };
        let member = state.node().ok().or_else(|| node.clone());
        let mut hold = member.as_ref().filter(|_| matches!(event, Event::PreRemove { .. })).map(|it| it.phase.hold());
        let guard = cancelled.run_until_cancelled(tokio::time::timeout(patience, self.lock.clone().lock_owned())).await;
        let guard = guard.filter(|_| !cancelled.is_cancelled()).ok_or(HookError::Stopped { hook })?.map_err(|_| {
            let running = self.latest.lock().as_ref().map_or("another hook", |latest| latest.hook);
            HookError::Busy { hook, running, waited: patience }
        })?;
        if self.hooks.is_empty() {
            return Ok(());
        }
        if matches!(event, Event::PreRemove { .. } | Event::OnStop) {
            state.components().before(StopStep::Hook(hook)).await;
        }
        if let Some(hold) = &mut hold {
            hold.enter_hook();
        }
        let Runtimes { app, control, .. } = state.runtimes();
        let stopwatch = Arc::new(Stopwatch::new(&app, hook, timeout));
        *self.latest.lock() = Some(stopwatch.clone());
        let warning = AbortOnDropHandle::new(control.spawn(stopwatch.clone().warn_of_blocking()));
        // A timeout of `on_start` stops the daemon, so blocking counts only if the application has asked for that.
        let may_block = matches!(event, Event::OnStart) && state.settings().on_start_timeout.is_none();
        let _open = node.clone().filter(|_| event.is_during_init()).map(|node| state.open_for_hook(node));
        let (freshness, _running) = freshness(state, node.as_ref(), &event).for_run();
        let departure = event.departure(state);
        let state = state.for_hook(node, event.new_identity(), departure, cancelled.clone(), freshness);
        let writes = Arc::new(RevocableWrites::default());
        let mut abandoned = RevokeOnDrop(Some(writes.clone()));
        let hooks = self.call(state, event, writes);
        let mut call = stopwatch.clone().measure(Box::pin(async move {
            let _held = (guard, warning);
            hooks.await
        }));
        if !stopwatch.is_inline {
            let no_thread = |e| Error::internal(format!("cannot use the thread for hooks: {e}"));
            call = self.thread.start(&app, hook, call).map_err(|e| HookError::Failed { hook, error: no_thread(e) })?;
        }
        let deadline = Instant::now() + timeout;
        let expired = async {
            tokio::time::sleep_until(deadline).await;
            while may_block && Instant::now() < deadline + stopwatch.blocked_time() {
                tokio::time::sleep(GRACE).await;
            }
        };
        let ended = tokio::select! {
            biased;
            outcome = &mut call => Ok(outcome),
            () = expired => Err(HookError::TooLong { hook, limit: timeout }),
            () = cancelled.cancelled() => Err(HookError::Stopped { hook }),
        };
        let outcome = match ended {
            Ok(outcome) => outcome,
            Err(cut_off) => {
                cancelled.cancel();
                tokio::time::timeout(GRACE, call).await.map_err(|_| cut_off)?
            }
        };
        abandoned.0 = None;
        outcome
    }

    /// The application's code for an event.
    fn call(&self, state: State, event: Event, writes: Arc<RevocableWrites>) -> Call {
        let (hooks, hook) = (self.hooks.clone(), event.hook());
        let span = tracing::info_span!("hook", hook, member = state.name().as_ref().map(|name| name.as_str()));
        let requester = Requester { writes: Some(writes), ..Requester::described_as(format!("hook {hook}")) };
        let call = async move {
            tracing::debug!("running a hook");
            // Unwind safe: the future is dropped after a panic. The application keeps its shared values consistent.
            match AssertUnwindSafe(hooks.call(&state, &event)).catch_unwind().await {
                Ok(outcome) => outcome.map_err(|error| HookError::Failed { hook, error }),
                Err(panic) => {
                    tracing::error!(panic = panic_message(&*panic), "a hook panicked");
                    Err(HookError::Panicked { hook })
                }
            }
        };
        Box::pin(requester.scope(call).instrument(span))
    }
}

/// What a hook that starts now requires of the caches.
fn freshness(state: &State, node: Option<&Arc<Node>>, event: &Event) -> Freshness {
    match (event, state.node().ok().as_ref().or(node)) {
        // The caches no longer load.
        (Event::OnStop | Event::PostStop { .. }, _) => Freshness::AnyValue,
        (_, Some(node)) => Freshness::applied_on(node),
        (_, None) => Freshness::LastLoad,
    }
}

/// Rejects the writes of a hook that continues after its caller has given up on it.
struct RevokeOnDrop(Option<Arc<RevocableWrites>>);

impl Drop for RevokeOnDrop {
    fn drop(&mut self) {
        if let Some(writes) = &self.0 {
            writes.revoke();
        }
    }
}

/// Runs hooks for the node of this member.
struct ForNode {
    runner: Runner,
    state: State,
    /// Weak, because the node owns its hooks.
    node: Weak<Node>,
}

impl ForNode {
    /// A member that has started lacks the record only for a moment, when its cluster reaches the level for it.
    fn uses_record(&self, node: &Node) -> bool {
        self.runner.is_reconciling()
            && (self.state.check(Need::Started).is_err() || node.known_members.record().is_some())
    }
}

impl NodeHooks for ForNode {
    fn run(&self, hook: Hook) -> BoxFuture<'_, Result<(), HookError>> {
        Box::pin(async move {
            let node = self.node.upgrade();
            if let Some(Err(waits)) = node.as_ref().map(|node| node.upgrades.check(Replica::Serving)) {
                if matches!(hook, Hook::PreRemove(_)) {
                    return Err(HookError::AWAITS_UPGRADE);
                }
                // The application has not started yet. The hook is skipped, as on a member that is down.
                tracing::warn!(hook = hook.name(), reason = %waits, "skipping a hook");
                return Ok(());
            }
            let event = Event::try_from(hook).map_err(|hook| HookError::Unknown { hook: hook.name().into() })?;
            let node = node.ok_or(HookError::Stopped { hook: event.hook() })?;
            self.runner.run(&self.state, Some(node), event).await
        })
    }

    fn announce(&self, hook: Hook, join: JoinId) -> BoxFuture<'_, Result<(), HookError>> {
        Box::pin(async move {
            match self.node.upgrade().filter(|node| self.uses_record(node)) {
                None => self.run(hook).await,
                // The reconciler runs the hook once the application has started.
                Some(node)
                    if self.state.check(Need::Started).is_err() || node.upgrades.check(Replica::Serving).is_err() =>
                {
                    Ok(())
                }
                Some(node) => self.runner.announce(&self.state, &node, &hook, join).await,
            }
        })
    }

    fn heartbeat(&self, roles: RoleChanges) -> BoxFuture<'_, Result<(), HookError>> {
        Box::pin(async move {
            let Some(node) = self.node.upgrade().filter(|node| node.upgrades.check(Replica::Serving).is_ok()) else {
                return Ok(());
            };
            self.runner.run(&self.state, Some(node), Event::OnHeartbeat { roles }).await
        })
    }

    fn blocked(&self) -> Option<String> {
        self.runner.0.latest.lock().as_ref()?.report()
    }

    fn is_empty(&self) -> bool {
        self.runner.0.hooks.is_empty()
    }

    fn is_stopping(&self) -> bool {
        self.state.stopping().is_cancelled()
    }

    fn timeout(&self) -> Duration {
        self.runner.timeout()
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::super::Hooks;
    use super::*;
    use crate::error::Result as Done;

    const TIMEOUT: Duration = Duration::from_millis(200);

    /// What `on_start` does; `on_stop` does nothing.
    #[derive(Clone, Copy)]
    enum HookBehaviour {
        Fails,
        Panics,
        Hangs,
        /// Returns as soon as it is cancelled.
        Returns,
        Counts,
    }

    struct Application {
        kind: HookBehaviour,
        running: AtomicUsize,
        most: Arc<AtomicUsize>,
    }

    impl Hooks for Application {
        async fn on_start(&self, state: &State) -> Done<()> {
            match self.kind {
                HookBehaviour::Fails => Err(Error::conflict("no more zones")),
                HookBehaviour::Panics => panic!("on purpose"),
                HookBehaviour::Hangs => std::future::pending().await,
                HookBehaviour::Returns => {
                    state.cancelled().await;
                    Ok(())
                }
                HookBehaviour::Counts => {
                    let now = self.running.fetch_add(1, Ordering::SeqCst) + 1;
                    self.most.fetch_max(now, Ordering::SeqCst);
                    tokio::task::yield_now().await;
                    self.running.fetch_sub(1, Ordering::SeqCst);
                    Ok(())
                }
            }
        }
    }

    fn runner(kind: HookBehaviour) -> (Runner, Arc<AtomicUsize>) {
        let most = Arc::new(AtomicUsize::new(0));
        let application = Application { kind, running: AtomicUsize::new(0), most: most.clone() };
        (Runner::new(ApplicationHooks::new(application), TIMEOUT), most)
    }

    async fn started(kind: HookBehaviour) -> (Result<(), HookError>, Runner, State, tempfile::TempDir) {
        let dir = tempfile::tempdir().unwrap();
        let state = State::for_test(dir.path());
        let (runner, _) = runner(kind);
        let ended = runner.run(&state, None, Event::OnStart).await;
        (ended, runner, state, dir)
    }

    #[tokio::test]
    async fn after_a_failure_a_panic_or_a_timeout_the_next_hook_runs() {
        for kind in [HookBehaviour::Fails, HookBehaviour::Panics, HookBehaviour::Hangs] {
            let (ended, runner, state, _dir) = started(kind).await;
            match (kind, ended.unwrap_err()) {
                (HookBehaviour::Fails, HookError::Failed { hook: "on_start", error }) => {
                    assert_eq!(error.status(), 409)
                }
                (HookBehaviour::Panics, HookError::Panicked { hook: "on_start" }) => {}
                (HookBehaviour::Hangs, HookError::TooLong { hook: "on_start", .. }) => {}
                (_, other) => panic!("{other:?}"),
            }
            runner.run(&state, None, Event::OnStop).await.unwrap();
        }
    }

    #[tokio::test]
    async fn a_hook_that_returns_when_it_is_cancelled_succeeds() {
        started(HookBehaviour::Returns).await.0.unwrap();
    }

    #[tokio::test]
    async fn the_stop_of_the_daemon_cancels_all_hooks_except_on_stop() {
        let dir = tempfile::tempdir().unwrap();
        let state = State::for_test(dir.path());
        let hooks = ApplicationHooks::new(Application {
            kind: HookBehaviour::Hangs,
            running: AtomicUsize::new(0),
            most: Arc::new(AtomicUsize::new(0)),
        });
        let runner = Runner::new(hooks, Duration::from_mins(1));
        let (ended, ()) = tokio::join!(runner.run(&state, None, Event::OnStart), async { state.stopping().cancel() });
        assert_matches!(ended, Err(HookError::Stopped { hook: "on_start" }));
        let ended = runner.run(&state, None, Event::OnStart).await;
        assert_matches!(ended, Err(HookError::Stopped { .. }), "no further hook starts: {ended:?}");
        runner.run(&state, None, Event::OnStop).await.unwrap();
    }

    #[tokio::test]
    async fn hooks_run_one_at_a_time() {
        let dir = tempfile::tempdir().unwrap();
        let state = State::for_test(dir.path());
        let (runner, most) = runner(HookBehaviour::Counts);
        let runs = (0..20).map(|_| runner.run(&state, None, Event::OnStart));
        assert!(futures_util::future::join_all(runs).await.iter().all(Result::is_ok));
        assert_eq!(most.load(Ordering::SeqCst), 1);
    }

    #[tokio::test]
    async fn a_hook_that_waits_too_long_names_the_running_hook() {
        let dir = tempfile::tempdir().unwrap();
        let state = State::for_test(dir.path());
        let (runner, _) = runner(HookBehaviour::Hangs);
        let short = runner.run_within(&state, None, Event::OnStop, Duration::from_millis(50));
        let (_, waited) = tokio::join!(runner.run(&state, None, Event::OnStart), short);
        assert_matches!(waited, Err(HookError::Busy { running: "on_start", .. }));
    }
}
