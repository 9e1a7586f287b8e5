//! The application's configuration of a daemon, as collected by the builder.

use std::path::PathBuf;

use tokio::signal::unix::SignalKind;

use super::{StartError, signals};
use crate::backup::{Credentials, Import};
use crate::changes::{Feed, Histories};
use crate::components::OptionalComponents;
use crate::config::Settings;
use crate::db::{Counter, LogEntries, ModuleSchemas, SchemaUpdate};
use crate::extension::Server;
use crate::hooks::ApplicationHooks;
use crate::jobs::Job;
use crate::module::Module;
use crate::readiness::Check;
use crate::state::{DaemonSlot, Measurement, SharedValues};

/// What an application has set with the builder.
#[derive(Clone, Debug, Default)]
pub(crate) struct Application {
    pub settings: Settings,
    pub write_timeouts: crate::db::WriteTimeouts,
    /// The address that is open until bootstrap or join. Parsed at startup.
    pub pre_init_listen: Option<String>,
    /// Where the daemon listens as a member, if not on its cluster address. Parsed at startup.
    pub listen: Option<String>,
    /// The values that the handlers share.
    pub values: SharedValues,
    pub optional: OptionalComponents,
    /// The servers, by name.
    pub servers: Vec<(String, Server)>,
    pub hooks: ApplicationHooks,
    /// Whether a removed member runs `on_stop` and `on_start`.
    pub restart_hooks: bool,
    /// The default failure domain, used if the bootstrap or join names none.
    pub failure_domain: u64,
    /// The signals that stop the daemon.
    pub stop_signals: Vec<SignalKind>,
    /// Whether the daemon reports to systemd for the whole process.
    pub notifies_systemd: bool,
    /// The jobs that one member runs at a time.
    pub jobs: Vec<Job>,
    /// The checks of `/readyz`.
    pub checks: Vec<Check>,
    /// The measurements that run for each metrics request.
    pub measurements: Vec<Measurement>,
    /// Where `/livez` and `/readyz` are served over plain HTTP. Parsed at startup.
    pub health_listen: Option<String>,
    /// The certificate files of modules, which the start checks.
    pub pem_files: Vec<PathBuf>,
    /// The file of the audit log.
    pub audit_log: Option<PathBuf>,
    /// The schema updates, oldest first.
    pub schema: Vec<SchemaUpdate>,
    /// The feeds, by name.
    pub feeds: Vec<(String, Feed)>,
    /// The counters whose values must not be reissued after a restore.
    pub counters: Vec<Counter>,
    /// The credentials of the modules.
    pub credentials: Credentials,
    /// The histories of tables that the application and its modules write themselves.
    pub histories: Histories,
    /// The modules, until startup merges them into the fields above.
    pub modules: Vec<Module>,
    /// The names of modules that the application no longer uses.
    pub given_up: Vec<String>,
    /// The schema updates of the modules.
    pub module_schemas: ModuleSchemas,
    /// The log entries whose failing writes a sole member drops at startup.
    pub skipped_entries: Vec<LogEntries>,
    /// The file that a bootstrap imports.
    pub import: Option<Import>,
    /// A bootstrap restores its file after `post_bootstrap` instead of before it.
    pub restores_last: bool,
    /// Passes the daemon to the database handles that were made before its start.
    pub slot: DaemonSlot,
    /// The methods of the builder that were called with an append-only list.
    lists: Vec<&'static str>,
}

impl Application {
    pub fn new(settings: Settings) -> Self {
        Application { settings, stop_signals: signals::default_stop_signals(), ..Application::default() }
    }

    /// Notes that this method of the builder was called with an append-only list.
    pub fn note_list(&mut self, name: &'static str) {
        self.lists.push(name);
    }

    /// Rejects two lists of one kind. The position of an entry is its version, so a second list would renumber entries
    /// that were released. Also rejects a version that the schema does not have.
    pub(super) fn check_lists(&self) -> Result<(), StartError> {
        let updates = self.settings.schema_external_version;
        if let Some(since) = self.settings.serves_since.schema.filter(|since| *since > updates) {
            let reason =
                format!("Builder::serves_schema_since({since}) names more than the {updates} schema migrations");
            return Err(StartError::Description { reason });
        }
        let is_given_before = |(place, name): &(usize, &&str)| self.lists[..*place].contains(name);
        let Some((_, name)) = self.lists.iter().enumerate().find(is_given_before) else { return Ok(()) };
        let reason = format!("Builder::{name} was called twice; pass all entries in one list, oldest first");
        Err(StartError::Description { reason })
    }
}
