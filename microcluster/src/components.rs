//! The components that live as long as the daemon. `daemon/start.rs` builds them, and
//! `State::components` hands them out. Those that live as long as a membership are fields of `Node`.
//!
//! This is the only module that names types of higher layers. It has no logic, and `tests/product/layers.rs` checks
//! that no module reads a field of a layer above its own.

use std::fmt;
use std::sync::Arc;

use crate::api::{
    Authenticator, Description, Executions, ForwardedClients, HeldSessions, KeyedRoutes, OtherListeners,
    RunningHandlers,
};
use crate::backup::{Backups, FileVersion, Restores, Shipping};
use crate::cluster::ModuleTables;
use crate::diagnosis::ProblemMetric;
use crate::jobs::{JobProgress, MemberJobs};
use crate::listener::Proxies;
use crate::oidc::Issuers;
use crate::presence::RecentHeartbeats;
use crate::readiness::Health;
use crate::runtimes::Runtimes;
use crate::state::{CpuProfiler, LogLevels, Measurements, PendingRebuild, SharedValues};
use crate::supervisor::Supervisor;

pub(crate) struct Components {
    /// Runs the background tasks, and knows which of them are failing.
    pub supervisor: Supervisor,
    /// The Tokio runtimes, which keep Raft and the health checks apart from the application's handlers.
    pub runtimes: Runtimes,

    /// The load balancers whose PROXY protocol headers are trusted.
    pub proxies: Arc<Proxies>,
    /// The OpenID Connect issuers whose tokens are accepted.
    pub issuers: Option<Arc<Issuers>>,
    /// The patterns of the tables that belong to modules.
    pub module_tables: ModuleTables,
    /// The SQL sessions that stay open between a client's requests.
    pub sql_sessions: Arc<HeldSessions>,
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

    /// The jobs that this member runs for the cluster.
    pub job_progress: Arc<JobProgress>,
    /// The member jobs, member tasks and caches, which run on every member.
    pub member_jobs: MemberJobs,
    /// The latest heartbeats of the presence groups.
    pub heartbeats: Arc<RecentHeartbeats>,

    /// The state of this member's scheduled backups.
    pub backups: Backups,
    /// The shared state of the restores on this member.
    pub restores: Arc<Restores>,
    /// Why this member waits to be rebuilt, and how often it has been rebuilt.
    pub pending_rebuild: PendingRebuild,

    /// The health checks, with their last results.
    pub health: Arc<Health>,
    /// The diagnosis behind the metric `microcluster_problems`.
    pub problem_metric: Arc<ProblemMetric>,
    /// The functions with which the application and its modules add metrics.
    pub measurements: Measurements,

    pub optional: OptionalComponents,
    /// The values of the application and its modules, which find them by type.
    pub application_values: SharedValues,
}

/// The components that exist only if the application has called the builder's method for them.
#[derive(Clone, Default)]
pub(crate) struct OptionalComponents {
    pub authenticator: Option<Arc<Authenticator>>,
    /// Whether the application means its authenticator to grant built-in groups.
    pub grants_built_in_groups: bool,
    pub shipping: Option<Arc<Shipping>>,
    /// Finds the schema version of a restored file.
    pub file_version: Option<FileVersion>,
    pub log_levels: Option<LogLevels>,
    pub cpu_profiler: Option<Arc<CpuProfiler>>,
}

impl fmt::Debug for OptionalComponents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OptionalComponents").finish_non_exhaustive()
    }
}

#[cfg(test)]
impl Components {
    /// The components of a daemon without an application, on the current runtime.
    pub fn for_test() -> Components {
        Components {
            supervisor: Supervisor::default(),
            runtimes: Runtimes::current(),
            proxies: Arc::default(),
            issuers: None,
            module_tables: ModuleTables::default(),
            sql_sessions: Arc::default(),
            openapi: Description::new(&[]),
            keyed_routes: KeyedRoutes::default(),
            running_handlers: RunningHandlers::default(),
            executions: Executions::default(),
            forwarded_clients: ForwardedClients::default(),
            other_listeners: OtherListeners::new(&[], std::iter::empty()),
            job_progress: Arc::default(),
            member_jobs: MemberJobs::default(),
            heartbeats: Arc::new(RecentHeartbeats::new(std::iter::empty())),
            backups: Backups::default(),
            restores: Arc::new(Restores::new(Vec::new(), crate::backup::Credentials::default())),
            pending_rebuild: PendingRebuild::default(),
            health: Arc::default(),
            problem_metric: Arc::default(),
            measurements: Measurements::default(),
            optional: OptionalComponents::default(),
            application_values: SharedValues::default(),
        }
    }
}
