//! The components that live as long as the daemon, which `State::components` hands out. Those that live as long as a
//! membership are fields of `Node`. Neither names a built-in module: each of those owns its state.
//!
//! This is the only module that names types of higher layers. It only constructs them, and `tests/product/layers.rs`
//! checks that no module reads a field of a layer above its own.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex;

use crate::api::extension::Described;
use crate::api::listener::Proxies;
use crate::api::{Authenticator, Description, ForwardedClients, OtherListeners, Route};
use crate::application::Application;
use crate::db::{Counter, ModuleSchemas, SchemaUpdate};
use crate::module::SystemParts;
use crate::readiness::Health;
use crate::repair::pending_rebuild::PendingRebuild;
use crate::retries::{Executions, KeyedRoutes, RunningHandlers};
use crate::state::{Measurements, SharedValues, State, StopStep};
use crate::supervisor::Supervisor;
use crate::support::metrics::Metrics;
use crate::support::runtimes::Runtimes;
use crate::users::{ModuleTables, TokenVerifier};

pub(crate) struct Components {
    /// Runs the background tasks, and knows which of them are failing.
    pub supervisor: Supervisor,
    /// The Tokio runtimes, which keep Raft and the health checks apart from the application's handlers.
    pub runtimes: Runtimes,
    /// What the core and the built-in modules have registered.
    pub system: SystemParts,

    /// The application's schema migrations, oldest first.
    pub schema: Vec<SchemaUpdate>,
    pub module_schemas: ModuleSchemas,
    /// The tables whose rows stay with the cluster in a restore.
    pub credential_tables: Vec<String>,
    /// The counters whose values must not be reissued after a restore or a recovery.
    pub counters: Vec<Counter>,

    /// The load balancers whose PROXY protocol headers are trusted.
    pub proxies: Arc<Proxies>,
    /// The patterns of the tables that belong to modules.
    pub module_tables: ModuleTables,
    /// The OpenAPI document, which is built when the first client asks for it.
    pub openapi: Description,
    /// The application's routes that honour idempotency keys.
    pub keyed_routes: KeyedRoutes,
    /// The application's mutating requests that are running on this member.
    pub running_handlers: RunningHandlers,
    /// The tracked requests of this process whose records are still open.
    pub executions: Executions,
    /// The clients of the forwarded requests that this member runs, so that it can signal their disconnects.
    pub forwarded_clients: ForwardedClients,
    /// Tells a caller on the control socket which listener serves a route that the socket lacks.
    pub other_listeners: OtherListeners,

    /// Why this member waits to be rebuilt, and how often it has been rebuilt.
    pub pending_rebuild: PendingRebuild,

    /// The health checks, with their last results.
    pub health: Arc<Health>,
    /// The functions with which the application and its modules add metrics.
    pub measurements: Measurements,

    pub optional: OptionalComponents,
    /// The values of the application and all modules, which find them by type.
    pub application_values: SharedValues,
}

/// The components that exist only if the application has called the builder's method for them.
#[derive(Clone, Default)]
pub(crate) struct OptionalComponents {
    pub authenticator: Option<Arc<Authenticator>>,
    /// Whether the application means its authenticator to grant built-in groups.
    pub grants_built_in_groups: bool,
    pub log_levels: Option<LogLevels>,
    pub cpu_profiler: Option<Arc<CpuProfiler>>,
}

impl fmt::Debug for OptionalComponents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OptionalComponents").finish_non_exhaustive()
    }
}

impl Components {
    /// Creates the components of a validated application with these servers.
    pub fn new(
        application: &Application,
        servers: &Described,
        supervisor: Supervisor,
        runtimes: Runtimes,
        proxies: Arc<Proxies>,
        health: Health,
    ) -> Components {
        let Application { settings, root, module_schemas, .. } = application;
        let credential_tables: Vec<_> = application.credentials.tables.iter().map(|table| table.name.clone()).collect();
        let additional_routes = servers.additional.iter().map(|server| (&server.name, &server.routes[..]));
        Components {
            supervisor,
            runtimes,
            system: root.system.clone(),
            schema: root.schema.clone(),
            module_schemas: module_schemas.clone(),
            module_tables: ModuleTables::new(settings.modules.keys(), module_schemas, &credential_tables),
            credential_tables,
            counters: root.counters.clone(),
            proxies,
            openapi: Description::new(&servers.core),
            keyed_routes: KeyedRoutes::new(&servers.core),
            running_handlers: RunningHandlers::default(),
            executions: Executions::default(),
            forwarded_clients: ForwardedClients::default(),
            other_listeners: OtherListeners::new(&servers.core, additional_routes),
            pending_rebuild: PendingRebuild::default(),
            health: Arc::new(health),
            measurements: Measurements(root.measurements.clone()),
            optional: application.optional.clone(),
            application_values: root.values.clone(),
        }
    }

    /// All routes of the Core API.
    pub fn route_table(&self) -> Vec<Route> {
        self.system.routes.iter().flat_map(|routes| routes()).collect()
    }

    /// Adds the metrics of the built-in modules.
    pub fn measure_modules(&self, state: &State, into: &Metrics) {
        self.system.metrics.iter().for_each(|measure| measure(state, into));
    }

    /// Waits until the built-in modules are ready for this step.
    pub async fn before(&self, step: StopStep) {
        for work in &self.system.before_stop {
            work(step.clone()).await;
        }
    }

    /// `None` if this daemon trusts no issuer of tokens.
    pub fn token_verifier(&self) -> Option<&dyn TokenVerifier> {
        self.system.token_verifier.as_deref()
    }

    /// The components of a daemon without an application, on the current runtime.
    #[cfg(test)]
    #[allow(clippy::expect_used)]
    pub fn for_test() -> Components {
        let mut application = Application::new(crate::config::Settings::default(), crate::modules::built_in);
        application.add_built_in().expect("an empty application is valid");
        let servers = crate::api::extension::check(&[], None).expect("no servers are valid");
        let (supervisor, runtimes) = (Supervisor::default(), Runtimes::current());
        Components::new(&application, &servers, supervisor, runtimes, Arc::default(), Health::default())
    }
}

/// Samples the process for the given time, and returns folded stacks.
type Sample = dyn Fn(Duration) -> Result<String, String> + Send + Sync;

/// The application's CPU profiler.
pub(crate) struct CpuProfiler {
    pub sample: Box<Sample>,
    /// Locked while a profile is running.
    pub lock: Arc<Mutex<()>>,
}

/// Changes the levels if some are given, and returns those in force.
type ChangeLevels = dyn Fn(Option<&str>) -> Result<String, String> + Send + Sync;

/// How the application changes the levels of its log.
#[derive(Clone)]
pub(crate) struct LogLevels(pub Arc<ChangeLevels>);
