//! The daemon's handle, and what it owns. `member_loop` runs its lifecycle.

pub(crate) mod address_change;
mod auto_init;
pub(crate) mod bootstrap;
mod crash_recovery;
mod dns_refresh;
mod error;
pub(crate) mod hedged_calls;
pub(crate) mod identity_check;
mod member_loop;
pub(crate) mod member_tasks;
mod outdated_member;
mod phases;
mod pre_init_listener;
mod previous_daemon;
mod reset;
pub(crate) mod routes;
pub(crate) mod second_cluster_guard;
mod servers;
mod settings_check;
mod shutdown;
mod shutdown_delay;
mod signals;
mod start;
mod systemd;
pub(crate) mod turn;
mod unusable_files;
mod upgrade_hook;
pub mod vacuum;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::sync::{Mutex, Notify};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use self::member_tasks::RunningMember;
use self::pre_init_listener::PreInit;
use self::second_cluster_guard::PreviousCluster;
use self::servers::Servers;
use self::signals::{SecondSignal, Signal, Signals};
use crate::api::Route;
use crate::api::listener::Listener;
use crate::application::Application;
use crate::error::Fatal;
use crate::hooks::{Event, Runner};
use crate::membership::hooks::calls::HookError;
use crate::membership::upgrade::Replica;
use crate::state::{Need, Order, State};
use crate::support::logging::tell_without_log;
use crate::support::runtimes::ReservedThreads;
use crate::tasks::Tasks;

pub use error::{RunError, StartError};

/// The maximum number of commands that wait for the member loop.
const COMMANDS_MAX: usize = 16;
/// How often a start that waits for its database checks for a failed migration.
const FAILURE_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// A handle to a daemon that runs in this process. Dropping the handle does not stop the daemon.
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let handle = microcluster::Daemon::builder("/var/lib/product").start().await?;
/// println!("{:?}", handle.state().name());
/// handle.shutdown().await;
/// handle.wait().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Handle {
    reload: Arc<Notify>,
    state: State,
    done: JoinHandle<Result<(), Fatal>>,
}

impl Handle {
    /// The state that the daemon's handlers receive.
    #[must_use]
    pub fn state(&self) -> &State {
        &self.state
    }

    /// Starts a graceful shutdown. [`Handle::wait`] returns once the daemon has stopped.
    pub async fn shutdown(&self) {
        self.state.stop_request().cancel();
    }

    /// Reloads the daemon's certificates. Open connections are not affected.
    pub async fn reload(&self) {
        self.reload.notify_one();
    }

    /// Waits until the daemon has stopped.
    ///
    /// # Errors
    /// The fatal error that stopped the daemon, if any.
    pub async fn wait(mut self) -> Result<(), Fatal> {
        self.finished().await
    }

    async fn finished(&mut self) -> Result<(), Fatal> {
        (&mut self.done).await.unwrap_or_else(|_| Err(Fatal::new("the daemon's main task panicked")))
    }
}

/// Runs a daemon until a signal or its control API stops it.
pub(crate) fn run(mut application: Application) -> BoxFuture<'static, Result<(), RunError>> {
    application.settings.notifies_systemd = true;
    Box::pin(run_until_ended(application))
}

/// Starts a daemon, and returns when it is up.
pub(crate) fn start(application: Application) -> BoxFuture<'static, Result<Handle, StartError>> {
    start_unless(application, CancellationToken::new())
}

/// As [`start()`], but gives up and stops the daemon when `interrupt` is cancelled.
fn start_unless(
    application: Application,
    interrupt: CancellationToken,
) -> BoxFuture<'static, Result<Handle, StartError>> {
    // Boxed, like `run`: otherwise the crate of every application would compile the whole daemon again.
    Box::pin(async move {
        let notifies_systemd = application.settings.notifies_systemd;
        let handle = start::start(application, interrupt).await?;
        if notifies_systemd {
            systemd::ready(&handle.state);
        }
        Ok(handle)
    })
}

/// Starts a daemon, and returns when the application can use its database.
pub(crate) fn start_ready(application: Application) -> BoxFuture<'static, Result<Handle, RunError>> {
    Box::pin(async move {
        let handle = start(application).await?;
        // Stops a daemon whose handle nobody will get.
        let stop_on_drop = handle.state.stop_request().clone().drop_guard();
        let database = handle.state.lazy_database();
        let error = tokio::select! {
            usable = database.wait() => if usable.is_ok() { None } else { Some(StartError::Stopped) },
            reason = migration_failure(&handle.state) => Some(StartError::Migration { reason }),
        };
        let Some(error) = error else {
            stop_on_drop.disarm();
            return Ok(handle);
        };
        handle.shutdown().await;
        handle.wait().await?;
        Err(error.into())
    })
}

/// Waits for a migration failure. It polls, because a join or a rebuild replaces the node.
async fn migration_failure(state: &State) -> String {
    loop {
        if let Ok(node) = state.member()
            && let Some(reason) = node.upgrades.failure()
        {
            return reason;
        }
        tokio::time::sleep(FAILURE_CHECK_INTERVAL).await;
    }
}

async fn run_until_ended(application: Application) -> Result<(), RunError> {
    let failed = |source| StartError::File { action: "wait for", path: "signals".into(), source };
    let stop_signals = application.settings.stop_signals.clone().unwrap_or_else(signals::default_stop_signals);
    let mut signals = Signals::new(&stop_signals).map_err(failed)?;
    let _second = SecondSignal::new(&stop_signals).map_err(failed)?;
    let interrupt = CancellationToken::new();
    let mut starting = start_unless(application, interrupt.clone());
    let mut handle = tokio::select! {
        started = &mut starting => started?,
        signal = signals.next_end() => {
            tracing::info!(signal, "stopped while starting");
            // Wait for the stop, because the process must not exit before `post_stop`.
            interrupt.cancel();
            let Ok(handle) = starting.await else { return Ok(()) };
            handle.shutdown().await;
            return Ok(handle.wait().await?);
        }
    };
    tell_without_log("warnings and errors are discarded; call microcluster::log_to_stderr(), or install a subscriber");
    loop {
        tokio::select! {
            ended = handle.finished() => return Ok(ended?),
            signal = signals.next() => match signal {
                Signal::Reload => handle.reload().await,
                Signal::End(signal) => {
                    tracing::info!(signal, "stopping");
                    handle.shutdown().await;
                }
            },
        }
    }
}

/// Everything that the daemon owns. [`Core::run`] is its main task.
struct Core {
    shared: Arc<CoreShared>,
    control_socket: Listener,
    /// The plain HTTP listener for the health checks of load balancers.
    health: Option<Listener>,
    _threads: ReservedThreads,
}

/// What the member loop shares with its turns and changes, such as a join.
pub(crate) struct CoreShared {
    pub state: State,
    /// Requests that continue after their clients have disconnected.
    requests: Tasks,
    /// The current turn, its change, and tasks that run until the daemon stops.
    pub changes: Tasks,
    /// The running parts of a member. `None` while the daemon is not a member.
    running: Mutex<Option<RunningMember>>,
    pre_init: Mutex<PreInit>,
    pub servers: Arc<Servers>,
    previous_cluster: Arc<PreviousCluster>,
    /// The application's routes in addition to the Core API.
    routes: Vec<Route>,
    hooks: Runner,
    /// Asks for a reload of the certificates.
    reload: Arc<Notify>,
}

impl CoreShared {
    async fn reload_on_request(self: Arc<Self>) {
        loop {
            self.reload.notified().await;
            self.reload_server_certificate().await;
            // This runs in a task, because it may wait for a server that is closing.
            let shared = self.clone();
            self.changes.spawn("reload", async move { shared.reload_shared_certificates().await });
        }
    }

    /// Runs the application's hook `on_start`. The daemon is ready after that.
    fn begin_on_start(self: &Arc<Self>) {
        let shared = self.clone();
        self.spawn_critical("on_start", async move {
            tokio::select! {
                () = shared.state.stopping().cancelled() => return,
                () = shared.state.wait_for(Need::NoCluster) => {}
                // A diverged member rejects reads, so the hook would fail and stop the daemon before its rebuild.
                () = shared.state.wait_for(Need::Member(Replica::Readable)) => {}
            }
            shared.on_start("the application's hook on_start failed").await;
        });
    }

    /// If the hook fails, the daemon exits with this message.
    async fn on_start(&self, failure: &'static str) {
        match self.hooks.run(&self.state, None, Event::OnStart).await {
            Ok(()) => self.state.set_started(),
            Err(HookError::Stopped { .. }) => {}
            Err(e) => self.state.report(Order::Fail(Fatal::new(failure).caused_by(e))).await,
        }
    }

    /// Starts a task that a panic would leave half done. The daemon then exits, and its next start recovers as from a
    /// crash.
    fn spawn_critical(&self, name: &'static str, work: impl Future<Output = ()> + Send + 'static) {
        self.changes.spawn(name, self.state.supervisor().critical(name, Box::pin(work)));
    }
}
