//! The application's configuration of a daemon, as collected by the builder, and its validation.

mod merge;

use std::path::PathBuf;
#[cfg(feature = "s3")]
use std::sync::Arc;

use crate::components::OptionalComponents;
use crate::config::{BackupSchedule, Settings};
use crate::db::{ModuleSchemas, SchemaUpdate};
use crate::module::Module;
use crate::modules::backup::{AccessQuery, CredentialTable};
#[cfg(feature = "s3")]
use crate::modules::backup::{BackupBucket, Shipping};
use crate::modules::feeds::Feeds;
use crate::modules::jobs;
use crate::modules::oidc::Issuers;
use crate::routes;
use crate::state::DaemonSlot;

/// What an application has set with the builder.
#[derive(Clone, Debug)]
pub(crate) struct Application {
    pub settings: Settings,
    /// The application's own schema, servers, jobs and so on. [`Application::validate`] merges the modules into it.
    pub root: Module,
    /// Creates the built-in modules. Each daemon needs its own, because they have state and a builder can be cloned.
    built_in: fn() -> Vec<Module>,
    /// The application's modules, until they are merged.
    pub modules: Vec<Module>,
    /// The names of modules that the application no longer uses.
    pub dropped_modules: Vec<String>,
    /// The schema migrations of the merged modules.
    pub module_schemas: ModuleSchemas,
    /// The credential tables of the merged modules.
    pub credential_tables: Vec<CredentialTable>,
    /// The access queries of the merged modules.
    pub access_queries: Vec<AccessQuery>,
    pub optional: OptionalComponents,
    /// The backups to S3. [`Application::validate`] turns them into a component.
    #[cfg(feature = "s3")]
    pub bucket: Option<(BackupBucket, BackupSchedule)>,
    /// Passes the daemon to the database handles that were made before its start.
    pub slot: DaemonSlot,
    /// How often `Builder::api_extensions` was called.
    pub api_extension_lists: usize,
}

impl Application {
    pub fn new(settings: Settings, built_in: fn() -> Vec<Module>) -> Self {
        Application {
            settings,
            root: Module::new("").core_routes(routes::of_core),
            built_in,
            modules: Vec::new(),
            dropped_modules: Vec::new(),
            module_schemas: ModuleSchemas::default(),
            credential_tables: Vec::new(),
            access_queries: Vec::new(),
            optional: OptionalComponents::default(),
            #[cfg(feature = "s3")]
            bucket: None,
            slot: DaemonSlot::default(),
            api_extension_lists: 0,
        }
    }

    /// Merges the modules, and checks what they declare. The error says what the application must change.
    pub fn validate(&mut self) -> Result<(), String> {
        self.check_lists()?;
        self.add_built_in();
        self.merge_modules().map_err(|e| e.to_string())?;
        self.add_backups();
        self.add_server_origins();
        let Application { settings, root, .. } = self;
        settings.schema_external_version = root.schema.len() as u64;
        root.pem_files.extend(std::env::var_os("AWS_CA_BUNDLE").filter(|_| settings.ships_log).map(PathBuf::from));
        jobs::check(&root.jobs).map_err(|e| e.to_string())?;
        // In the order in which a new cluster applies them.
        let migrations: Vec<SchemaUpdate> =
            root.schema.iter().chain(self.module_schemas.values().flatten()).cloned().collect();
        Feeds::check(&root.feeds, &migrations).map_err(|e| e.to_string())
    }

    pub fn add_built_in(&mut self) {
        for module in (self.built_in)() {
            self.root.system.append(module.system);
        }
    }

    /// The mistakes in the file of the issuers, which count as rejected settings.
    pub fn issuer_mistakes(&self) -> Vec<String> {
        self.root.values.find::<Issuers>().map(|issuers| issuers.mistakes.clone()).unwrap_or_default()
    }

    /// Judges only the final values, because an operator's flag may have corrected the application's.
    fn add_backups(&mut self) {
        self.settings.rejected.extend(self.settings.backups.as_ref().and_then(BackupSchedule::rejection));
        #[cfg(feature = "s3")]
        if let Some((bucket, schedule)) = self.bucket.take() {
            self.settings.rejected.extend(bucket.missing_choice().into_iter().chain(schedule.rejection()));
            self.settings.ships_log = true;
            self.optional.shipping = Some(Arc::new(Shipping::new(bucket, schedule)));
        }
    }

    fn add_server_origins(&mut self) {
        for (name, origin) in &self.settings.server_origins {
            let added = match self.root.servers.iter_mut().find(|(known, _)| known == name) {
                Some((_, server)) => server.add_origin(origin),
                None => Err("does not exist; `microctl servers list` shows the names".to_owned()),
            };
            let explain = |reason| format!("--server-origin {name}={origin} is ignored: the server {name} {reason}");
            self.settings.rejected.extend(added.err().map(explain));
        }
    }

    /// Rejects two lists of one kind. The position of an entry is its version, so a second list would renumber entries
    /// that were released. Also rejects a version that the schema does not have.
    fn check_lists(&self) -> Result<(), String> {
        let updates = self.root.schema.len() as u64;
        if let Some(since) = self.settings.serves_since.schema.filter(|since| *since > updates) {
            return Err(format!(
                "Builder::serves_schema_since({since}) names more than the {updates} schema migrations"
            ));
        }
        let calls = [("schema", self.root.schemas), ("api_extensions", self.api_extension_lists)];
        let Some((name, _)) = calls.into_iter().find(|(_, count)| *count > 1) else { return Ok(()) };
        Err(format!("Builder::{name} was called twice; pass all entries in one list, oldest first"))
    }
}
