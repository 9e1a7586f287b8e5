//! The daemon's handle and main loop.

pub(crate) mod address_change;
mod after_conversion;
mod auto_init;
pub(crate) mod bootstrap;
mod crash_recovery;
mod dns_refresh;
mod error;
pub(crate) mod hedged_calls;
pub(crate) mod identity_check;
pub(crate) mod member_tasks;
mod outdated_member;
mod phases;
mod pre_init_listener;
mod previous_daemon;
mod reset;
pub(crate) mod routes;
pub(crate) mod second_cluster_guard;
mod servers;
mod shutdown;
mod shutdown_delay;
mod signals;
mod start;
mod systemd;
mod unusable_files;
mod upgrade_hook;
pub mod vacuum;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::sync::{Mutex, mpsc, oneshot};
use tokio_util::sync::CancellationToken;
use tracing::{Instrument, Span};

use self::member_tasks::RunningMember;
use self::pre_init_listener::PreInit;
use self::second_cluster_guard::PreviousCluster;
use self::servers::Servers;
use self::signals::{SecondSignal, Signal, Signals};
use crate::api::Route;
use crate::api::listener::Listener;
use crate::application::Application;
use crate::error::{Chain, Fatal};
use crate::hooks::{Event, Runner};
use crate::membership::hooks::calls::HookError;
use crate::membership::upgrade::TooOld;
use crate::module::SystemParts;
use crate::state::{Command, InitError, InitRequest, InitialRestore, Lifecycle, State};
use crate::support::logging::tell_without_log;
use crate::support::runtimes::ReservedThreads;
use crate::tasks::Tasks;

pub use error::{RunError, StartError};

/// The maximum number of commands that wait for the main loop.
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
    control: mpsc::Sender<TaskMessage>,
    state: State,
    done: oneshot::Receiver<Result<(), Fatal>>,
}

impl Handle {
    /// The state that the daemon's handlers receive.
    #[must_use]
    pub fn state(&self) -> &State {
        &self.state
    }

    /// Starts a graceful shutdown. [`Handle::wait`] returns once the daemon has stopped.
    pub async fn shutdown(&self) {
        // This fails only if the daemon has stopped already.
        self.control.send(TaskMessage::Stop).await.ok();
    }

    /// Reloads the daemon's certificates. Open connections are not affected.
    pub async fn reload(&self) {
        self.control.send(TaskMessage::Reload).await.ok();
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
        let mut cancelled = StopOnDrop(Some(handle.control.clone()));
        let database = handle.state.lazy_database();
        let error = tokio::select! {
            usable = database.wait() => if usable.is_ok() { None } else { Some(StartError::Stopped) },
            reason = migration_failure(&handle.state) => Some(StartError::Migration { reason }),
        };
        let Some(error) = error else {
            cancelled.0 = None;
            return Ok(handle);
        };
        handle.shutdown().await;
        handle.wait().await?;
        Err(error.into())
    })
}

/// Stops a daemon whose handle nobody will get.
struct StopOnDrop(Option<mpsc::Sender<TaskMessage>>);

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        if let Some(control) = self.0.take()
            && let Err(mpsc::error::TrySendError::Full(stop)) = control.try_send(TaskMessage::Stop)
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            runtime.spawn(async move { control.send(stop).await.ok() });
        }
    }
}

/// Waits for a migration failure. It polls, because a join or a rebuild replaces the node.
async fn migration_failure(state: &State) -> String {
    loop {
        if let Lifecycle::Member(node) = state.lifecycle()
            && let Some(reason) = node.upgrades.failure()
        {
            return reason;
        }
        tokio::time::sleep(FAILURE_CHECK_INTERVAL).await;
    }
}

async fn run_until_ended(application: Application) -> Result<(), RunError> {
    let failed = |source| StartError::File { action: "wait for", path: "signals".into(), source };
    let stop_signals = application.stop_signals.clone().unwrap_or_else(signals::default_stop_signals);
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

/// Messages to the main loop from the handle and from its own tasks. The API sends [`Command`]s.
#[derive(Debug)]
pub(crate) enum TaskMessage {
    Stop,
    Reload,
    /// The member's files are corrupt; the string is the reason.
    Rebuild(String),
    /// The cluster removed this member while it was away.
    Removed,
    /// The cluster was upgraded past the version of this daemon.
    TooOld(TooOld),
    /// An error stopped the database; the string describes it.
    DatabaseStopped(String),
    Fatal(Fatal),
}

/// Everything that the daemon owns. [`Core::run`] is its main loop.
pub(crate) struct Core {
    pub shared: Arc<CoreShared>,
    commands: mpsc::Receiver<Command>,
    internal: mpsc::Receiver<TaskMessage>,
    control_socket: Listener,
    /// The plain HTTP listener for the health checks of load balancers.
    health: Option<Listener>,
    _threads: ReservedThreads,
}

/// What the main loop shares with the tasks that it starts, such as a join.
pub(crate) struct CoreShared {
    pub state: State,
    /// Requests that continue after their clients have disconnected.
    requests: Tasks,
    /// A bootstrap, join, reset or rebuild, and tasks that run until the daemon stops.
    pub changes: Tasks,
    /// The running parts of a member. `None` while the daemon is not a member.
    running: Mutex<Option<RunningMember>>,
    pre_init: Mutex<PreInit>,
    pub servers: Arc<Servers>,
    /// Set during a rebuild, in which the database is allowed to stop.
    pub is_rebuilding: AtomicBool,
    previous_cluster: Arc<PreviousCluster>,
    /// The application's routes in addition to the Core API.
    routes: Vec<Route>,
    hooks: Runner,
    /// Has the tasks of the built-in modules.
    system: SystemParts,
    control: mpsc::Sender<TaskMessage>,
}

impl Core {
    async fn run(mut self, done: oneshot::Sender<Result<(), Fatal>>) {
        let supervisor = self.shared.state.supervisor();
        let panicked = async || {
            let panic = supervisor.fatal_panic().await;
            Fatal::new(format!("{panic}; start the daemon again, and report this as a bug"))
        };
        let state = self.shared.state.clone();
        let asked_to_stop = CancellationToken::new();
        let notifies_systemd = self.shared.state.settings().notifies_systemd;
        let mut delay = Box::pin(shutdown_delay::run(state, asked_to_stop.clone(), notifies_systemd));
        let ended = loop {
            tokio::select! {
                biased;
                fatal = panicked() => break Err(fatal),
                () = &mut delay => break Ok(()),
                // Never closed, because `shared.state` holds a sender.
                Some(command) = self.commands.recv() => match command {
                    Command::Initialise { request, restore, span, responder } => {
                        self.begin_initialise(*request, restore, span, responder);
                    }
                    Command::Reset { force, span, responder } => self.begin_reset(force, &span, responder),
                    Command::Leave { id, responder } => {
                        if self.shared.state.node().is_ok_and(|node| node.id == id) {
                            self.begin_leave();
                        }
                        responder.send(Ok(())).ok();
                    }
                    Command::SetServers { servers, responder } => {
                        // This runs on the main loop, so that no bootstrap or join starts with the old addresses.
                        responder.send(self.shared.servers.set_pre_init(servers).await).ok();
                    }
                    Command::SetAddress { to, on_rejection, span, responder } => {
                        self.begin_readdress(to, on_rejection, span, responder).await;
                    }
                    Command::ContinueAlone { lost, span, responder } => self.begin_alone(lost, span, responder),
                    Command::Shutdown => asked_to_stop.cancel(),
                },
                Some(internal) = self.internal.recv() => match internal {
                    TaskMessage::Stop => asked_to_stop.cancel(),
                    TaskMessage::Reload => {
                        self.shared.reload_server_certificate().await;
                        // This runs in a task, because it may wait for a server that is closing.
                        let shared = self.shared.clone();
                        self.shared.changes.spawn("reload", async move { shared.reload_shared_certificates().await });
                    }
                    TaskMessage::Rebuild(reason) => self.begin_rebuild(reason),
                    TaskMessage::Removed => self.begin_leave(),
                    TaskMessage::TooOld(too_old) => if let Err(fatal) = self.stay_behind(too_old) { break Err(fatal) },
                    TaskMessage::DatabaseStopped(_) if self.shared.is_rebuilding.load(Ordering::Relaxed) => {}
                    TaskMessage::DatabaseStopped(reason) => {
                        break Err(Fatal::new(format!("the database stopped: {reason}")));
                    }
                    TaskMessage::Fatal(fatal) => break Err(fatal),
                },
            }
        };
        if let Err(fatal) = &ended {
            tracing::error!(error = %Chain(fatal), "stopping the daemon because of a fatal error");
        }
        if notifies_systemd {
            systemd::stopping();
        }
        self.stop().await;
        tracing::info!("stopped");
        // A task drops its channels while it unwinds, so the consequence of a panic can arrive before the panic.
        done.send(ended.map_err(|fatal| panicked().now_or_never().unwrap_or(fatal))).ok();
    }

    fn begin_initialise(
        &self,
        request: InitRequest,
        restore: Option<InitialRestore>,
        span: Span,
        response: oneshot::Sender<Result<(), InitError>>,
    ) {
        let shared = self.shared.clone();
        match shared.state.lifecycle() {
            Lifecycle::Uninitialised => {}
            Lifecycle::Member(node) => {
                let (name, address) = (node.name.clone(), node.address);
                return drop(response.send(Err(InitError::AlreadyInitialised { name, address })));
            }
            other => return drop(response.send(Err(other.not_now().into()))),
        }
        shared.state.set_lifecycle(Lifecycle::Initialising(None));
        let initialise = async move { shared.initialise(request, restore, response).await };
        self.shared.spawn_transition("initialise", initialise.instrument(span));
    }
}

impl CoreShared {
    /// Runs the application's hook `on_start`. The daemon is ready after that.
    fn begin_on_start(self: &Arc<Self>) {
        let shared = self.clone();
        self.spawn_transition("on_start", async move {
            tokio::select! {
                () = shared.state.stopping().cancelled() => return,
                () = shared.state.has_settled() => {}
            }
            match shared.hooks.run(&shared.state, None, Event::OnStart).await {
                Ok(()) => shared.state.set_started(),
                Err(HookError::Stopped { .. }) => {}
                Err(e) => shared.give_up(Fatal::new("the application's hook on_start failed").caused_by(e)).await,
            }
        });
    }

    /// Starts a change of the lifecycle. A panic would leave it half done, so the daemon exits, and its next start
    /// recovers as from a crash.
    pub fn spawn_transition(&self, name: &'static str, transition: impl Future<Output = ()> + Send + 'static) {
        self.changes.spawn(name, self.state.supervisor().critical(name, Box::pin(transition)));
    }

    /// Stops the daemon because of an error.
    pub async fn give_up(&self, fatal: Fatal) {
        self.control.send(TaskMessage::Fatal(fatal)).await.ok();
    }
}
