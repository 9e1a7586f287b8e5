//! The tasks that run on every member: post-start hooks, and the reloading of CAs and of the host's settings.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use microcluster::client::Backoff;
use microcluster::{Error, Hooks, Module, Result, State};
use microcluster_db::internal::support::errors::chain;
use microcluster_db::internal::support::supervisor::{
    Attempt, FirstRun, Period, Periodic, RetryPolicy, Schedule, Task,
};
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::auth::client_ca::ClientCaFile;
use crate::auth::custom_auth::Check;
use crate::auth::host_cluster::Host;
use crate::server::auth_filter::AuthFilter;
use crate::verb::path_listing::POST_START_CHECK;

const RELOAD_INTERVAL: Duration = Duration::from_secs(5);
/// How often a post-start hook looks whether it can start.
const START_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The daemon's checks that have to pass before a post-start hook runs.
const PRECONDITIONS: [&str; 3] = ["started", "member", "quorum"];
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(30));

struct MemberTasks {
    host: Option<Arc<Host>>,
    client_ca: Option<Arc<ClientCaFile>>,
    hooks: Vec<Arc<PostStartHook>>,
    running: Mutex<JoinSet<()>>,
}

struct PostStartHook {
    name: String,
    run: Check<State, ()>,
    /// `None` once the hook has succeeded.
    failure: Mutex<Option<String>>,
}

/// Adds the tasks that the settings need, with their readiness checks.
pub(crate) fn add(mut module: Module, auth_filter: &AuthFilter) -> Module {
    let (host, client_ca) = (auth_filter.rbac.host.clone(), auth_filter.checks.client_ca.clone());
    if let Some(host) = host.clone() {
        module =
            module.check("apiserver.host", move |_| std::future::ready(host.readiness().map_err(Error::unavailable)));
    }
    let mut hooks = Vec::new();
    for (name, run) in auth_filter.service.settings.post_start_hooks.iter().cloned() {
        let check = format!("{POST_START_CHECK}{name}");
        let hook = Arc::new(PostStartHook { name, run, failure: Mutex::new(Some("not finished".to_owned())) });
        hooks.push(hook.clone());
        module = module.check(&check, move |_| {
            std::future::ready(hook.failure.lock().clone().map_or(Ok(()), |reason| Err(Error::unavailable(reason))))
        });
    }
    if host.is_none() && client_ca.is_none() && hooks.is_empty() {
        return module;
    }
    module.hooks(MemberTasks { host, client_ca, hooks, running: Mutex::default() })
}

impl Hooks for MemberTasks {
    async fn on_start(&self, state: &State) -> Result<()> {
        let (mut running, supervisor) = (self.running.lock(), state.task_supervisor());
        if let Some(host) = &self.host {
            running.spawn(supervisor.restarting("host cluster", host, follow_host));
        }
        if let Some(file) = &self.client_ca {
            running.spawn(supervisor.restarting("client CAs", file, follow_client_ca));
        }
        for hook in &self.hooks {
            let (name, context) = (format!("post-start hook {}", hook.name), (hook.clone(), state.clone()));
            running.spawn(
                supervisor.restarting(&name, &context, |(hook, state), task| hook.run_until_success(state, task)),
            );
        }
        Ok(())
    }

    async fn on_stop(&self, _state: &State) -> Result<()> {
        let mut running = std::mem::take(&mut *self.running.lock());
        running.shutdown().await;
        Ok(())
    }
}

async fn follow_host(host: Arc<Host>, task: Arc<Task>) {
    tracing::warn!(
        host = host.connection().server(),
        "running as an aggregated API server; the host's admission policies, webhooks and quotas do not apply to its \
         objects"
    );
    task.repeat(HostRefresh(host)).await;
}

struct HostRefresh(Arc<Host>);

impl Periodic for HostRefresh {
    // The host's client logs its failures.
    const SCHEDULE: Schedule = Schedule {
        policy: RetryPolicy { warn_after: Duration::MAX, ..RetryPolicy::WARNING },
        ..Schedule::HOUSEKEEPING
    };

    fn period(&self) -> Period {
        Period::After(RELOAD_INTERVAL)
    }

    async fn run(&mut self) -> Attempt {
        match self.0.refresh().await {
            Some(Ok(())) => Attempt::Succeeded,
            Some(Err(error)) => Attempt::Failed(error),
            None => Attempt::Skipped,
        }
    }
}

async fn follow_client_ca(file: Arc<ClientCaFile>, task: Arc<Task>) {
    task.repeat(ClientCaReload(file)).await;
}

struct ClientCaReload(Arc<ClientCaFile>);

impl Periodic for ClientCaReload {
    const SCHEDULE: Schedule = Schedule {
        first_run: FirstRun::WhenDue,
        retries_early: false,
        policy: RetryPolicy { warn_after: Duration::ZERO, ..RetryPolicy::DEFAULT },
        ..Schedule::ESSENTIAL
    };

    fn period(&self) -> Period {
        Period::After(RELOAD_INTERVAL)
    }

    async fn run(&mut self) -> Attempt {
        let file = self.0.clone();
        match tokio::task::spawn_blocking(move || file.reload()).await.ok().and_then(|loaded| loaded.err()) {
            Some(error) => Attempt::Failed(format!("keeping the API server's current client CAs: {error}")),
            None => Attempt::Succeeded,
        }
    }
}

impl PostStartHook {
    async fn run_until_success(self: Arc<Self>, state: State, task: Arc<Task>) {
        *self.failure.lock() = Some("not finished".to_owned());
        while !has_quorum(&state).await {
            sleep(START_POLL_INTERVAL).await;
        }
        task.set_policy(RetryPolicy { warn_after: Duration::ZERO, ..RetryPolicy::reported_elsewhere(BACKOFF) });
        loop {
            let error = match AssertUnwindSafe(self.run.ask(state.clone())).catch_unwind().await {
                Ok(Ok(())) => break,
                Ok(Err(error)) => error,
                Err(_) => Error::internal("the hook panicked"),
            };
            task.failed(&chain(&error));
            *self.failure.lock() = Some(error.message().to_owned());
            task.retry_due().await;
        }
        *self.failure.lock() = None;
    }
}

async fn has_quorum(state: &State) -> bool {
    let passes = |(name, failure): &(String, Option<String>)| failure.is_none() || !PRECONDITIONS.contains(&&**name);
    state.database().is_ok() && state.checks().await.iter().all(passes)
}
