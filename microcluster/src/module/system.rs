//! What only the built-in modules can register: routes below `/core`, tasks, core metrics and work before a stop.

use std::fmt;
use std::sync::Arc;

use futures_util::future::BoxFuture;

use super::Module;
use crate::api::Route;
use crate::node::Node;
use crate::state::{Need, State, StopStep};
use crate::supervisor::Task;
use crate::support::metrics::Metrics;
use crate::tasks::Tasks;
use crate::users::TokenVerifier;

/// The crate-private part of a [`Module`]. It is empty in an application's modules.
#[derive(Clone, Default)]
pub(crate) struct SystemParts {
    pub routes: Vec<CoreRoutes>,
    pub daemon_tasks: Vec<SystemTask<State>>,
    pub node_tasks: Vec<(Need, SystemTask<NodeContext>)>,
    pub metrics: Vec<CoreMetrics>,
    pub before_stop: Vec<BeforeStop>,
    pub token_verifier: Option<Arc<dyn TokenVerifier>>,
}

/// A function, because the routes are needed only to open a listener or to describe the API.
type CoreRoutes = Arc<dyn Fn() -> Vec<Route> + Send + Sync>;
type CoreMetrics = Arc<dyn Fn(&State, &Metrics) + Send + Sync>;
type BeforeStop = Arc<dyn Fn(StopStep) -> BoxFuture<'static, ()> + Send + Sync>;

/// The values from which the task of a node starts.
#[derive(Clone)]
pub(crate) struct NodeContext {
    pub state: State,
    pub node: Arc<Node>,
    /// The owner of the node's tasks.
    pub tasks: Tasks,
}

/// A background task that the supervisor restarts after a panic. A task that has nothing to do returns.
#[derive(Clone)]
pub(crate) struct SystemTask<C> {
    pub name: &'static str,
    pub run: Arc<Run<C>>,
}

type Run<C> = dyn Fn(C, Arc<Task>) -> BoxFuture<'static, ()> + Send + Sync;

impl Module {
    /// Creates a built-in module. It has no name, so it reserves no table prefix and records no version.
    pub(crate) fn built_in() -> Module {
        Module::new("")
    }

    /// Adds routes to the Core API.
    pub(crate) fn core_routes(mut self, routes: fn() -> Vec<Route>) -> Module {
        self.system.routes.push(Arc::new(routes));
        self
    }

    /// Adds routes whose handlers get this state of the module as an `Extension<T>`.
    pub(crate) fn core_routes_with<T: Clone + Send + Sync + 'static>(
        mut self,
        own: T,
        routes: fn() -> Vec<Route>,
    ) -> Module {
        let routes = move || routes().into_iter().map(|route| route.with_extension(own.clone())).collect::<Vec<_>>();
        self.system.routes.push(Arc::new(routes));
        self
    }

    /// Adds a task that runs from the start of the daemon until it stops, whether or not the daemon is a member.
    pub(crate) fn daemon_task<F>(
        mut self,
        name: &'static str,
        run: impl Fn(State, Arc<Task>) -> F + Send + Sync + 'static,
    ) -> Module
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.system.daemon_tasks.push(SystemTask::new(name, run));
        self
    }

    /// Adds a task that starts once its need is met, and stops with the node. With `Need::Node`, it also runs during a
    /// bootstrap or a join that may be rolled back.
    pub(crate) fn node_task<F>(
        mut self,
        name: &'static str,
        need: Need,
        run: impl Fn(NodeContext, Arc<Task>) -> F + Send + Sync + 'static,
    ) -> Module
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.system.node_tasks.push((need, SystemTask::new(name, run)));
        self
    }

    /// Like [`Module::node_task`], for a task that gets this state of the module.
    pub(crate) fn node_task_with<T: Clone + Send + Sync + 'static, F: Future<Output = ()> + Send + 'static>(
        self,
        own: T,
        name: &'static str,
        need: Need,
        run: impl Fn(T, NodeContext, Arc<Task>) -> F + Send + Sync + 'static,
    ) -> Module {
        self.node_task(name, need, move |context, task| run(own.clone(), context, task))
    }

    /// Adds work for which each step of a stop waits. The work must limit its own duration.
    pub(crate) fn before_stop<T: Clone + Send + Sync + 'static, F: Future<Output = ()> + Send + 'static>(
        mut self,
        own: T,
        work: fn(T, StopStep) -> F,
    ) -> Module {
        self.system.before_stop.push(Arc::new(move |step| Box::pin(work(own.clone(), step))));
        self
    }

    /// Adds metrics to those of the daemon itself, which take precedence over the application's.
    pub(crate) fn core_metrics(mut self, measure: impl Fn(&State, &Metrics) + Send + Sync + 'static) -> Module {
        self.system.metrics.push(Arc::new(measure));
        self
    }
}

impl SystemParts {
    pub fn append(&mut self, other: SystemParts) {
        self.routes.extend(other.routes);
        self.daemon_tasks.extend(other.daemon_tasks);
        self.node_tasks.extend(other.node_tasks);
        self.metrics.extend(other.metrics);
        self.before_stop.extend(other.before_stop);
        self.token_verifier = other.token_verifier.or(self.token_verifier.take());
    }
}

impl<C: 'static> SystemTask<C> {
    fn new<F: Future<Output = ()> + Send + 'static>(
        name: &'static str,
        run: impl Fn(C, Arc<Task>) -> F + Send + Sync + 'static,
    ) -> Self {
        SystemTask { name, run: Arc::new(move |context, task| Box::pin(run(context, task))) }
    }
}

impl fmt::Debug for SystemParts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SystemParts").finish_non_exhaustive()
    }
}
