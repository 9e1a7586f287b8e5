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
    pub supervisor: Supervisor,
    pub runtimes: Runtimes,

    pub proxies: Arc<Proxies>,
    pub issuers: Option<Arc<Issuers>>,
    pub module_tables: ModuleTables,
    pub sql_sessions: Arc<HeldSessions>,
    pub openapi: Description,
    pub keyed_routes: KeyedRoutes,
    pub running_handlers: RunningHandlers,
    pub executions: Executions,
    pub forwarded_clients: ForwardedClients,
    pub other_listeners: OtherListeners,

    pub job_progress: Arc<JobProgress>,
    pub member_jobs: MemberJobs,
    pub heartbeats: Arc<RecentHeartbeats>,

    pub backups: Backups,
    pub restores: Arc<Restores>,
    pub pending_rebuild: PendingRebuild,

    pub health: Arc<Health>,
    pub problem_metric: Arc<ProblemMetric>,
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
