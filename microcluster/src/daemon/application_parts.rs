//! The parts of the application's configuration that a running daemon retains.

use crate::api::Route;
use crate::backup::Import;
use crate::changes::{Feed, Histories};
use crate::db::{ModuleSchemas, SchemaUpdate};
use crate::hooks::Runner;
use crate::jobs::Job;

/// The parts of the application and of its modules.
pub(super) struct ApplicationParts {
    /// The routes in addition to the Core API.
    pub routes: Vec<Route>,
    pub hooks: Runner,
    /// Whether a removed member runs `on_stop` and `on_start`.
    pub restart_hooks: bool,
    /// The default failure domain, used if the bootstrap or join names none.
    pub failure_domain: u64,
    pub jobs: Vec<Job>,
    pub schema: Vec<SchemaUpdate>,
    pub feeds: Vec<(String, Feed)>,
    /// The histories of tables that the application and its modules write themselves.
    pub histories: Histories,
    /// The schema updates of the application's modules.
    pub module_schemas: ModuleSchemas,
    /// The file that a bootstrap imports.
    pub import: Option<Import>,
    /// A bootstrap restores its file after `post_bootstrap` instead of before it.
    pub restores_last: bool,
    /// Whether the daemon reports to systemd for the whole process.
    pub notifies_systemd: bool,
    pub write_timeouts: crate::db::WriteTimeouts,
}
