//! The application's configuration of a daemon, as collected by the builder, and its validation.

mod credentials;
mod merge;

use crate::components::OptionalComponents;
use crate::config::Settings;
use crate::db::ModuleSchemas;
use crate::membership::tables::machines;
use crate::module::Module;
use crate::routes;
use crate::state::DaemonSlot;

pub(crate) use credentials::{AccessQuery, CredentialTable, Credentials};

/// Creates the built-in modules from the merged declarations. The error says what the application must change.
type BuiltIn = fn(&mut Application) -> Result<Vec<Module>, String>;

/// What an application has set with the builder.
#[derive(Clone, Debug)]
pub(crate) struct Application {
    pub settings: Settings,
    /// The application's own schema, servers, jobs and so on. [`Application::validate`] merges the modules into it.
    pub root: Module,
    /// Each daemon needs its own modules, because they have state and a builder can be cloned.
    built_in: BuiltIn,
    /// The application's modules, until they are merged.
    pub modules: Vec<Module>,
    /// The names of modules that the application no longer uses.
    pub dropped_modules: Vec<String>,
    /// The schema migrations of the merged modules.
    pub module_schemas: ModuleSchemas,
    pub credentials: Credentials,
    pub optional: OptionalComponents,
    /// Passes the daemon to the database handles that were made before its start.
    pub slot: DaemonSlot,
    /// How often `Builder::api_extensions` was called.
    pub api_extension_lists: usize,
}

impl Application {
    pub fn new(settings: Settings, built_in: BuiltIn) -> Self {
        Application {
            settings,
            root: Module::new("").core_routes(routes::of_core),
            built_in,
            modules: Vec::new(),
            dropped_modules: Vec::new(),
            module_schemas: ModuleSchemas::default(),
            credentials: Credentials::default(),
            optional: OptionalComponents::default(),
            slot: DaemonSlot::default(),
            api_extension_lists: 0,
        }
    }

    /// Merges the modules, and checks what they declare. The error says what the application must change.
    pub fn validate(&mut self) -> Result<(), String> {
        self.check_lists()?;
        self.merge_modules().map_err(|e| e.to_string())?;
        self.add_built_in()?;
        self.add_server_origins();
        self.settings.schema_external_version = self.root.schema.len() as u64;
        Ok(())
    }

    pub fn add_built_in(&mut self) -> Result<(), String> {
        let modules = (self.built_in)(self)?;
        modules.into_iter().try_for_each(|module| self.add_module(module)).map_err(|e| e.to_string())
    }

    /// What the application and its modules have added with [`Module::declare`].
    pub fn declared<T: Clone + Send + Sync + 'static>(&self) -> Vec<T> {
        self.root.values.parts::<T>().into_iter().map(|(_, part)| T::clone(&part)).collect()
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
        machines::check_migrations(&self.root.schema)?;
        let calls = [("schema", self.root.schemas), ("api_extensions", self.api_extension_lists)];
        let Some((name, _)) = calls.into_iter().find(|(_, count)| *count > 1) else { return Ok(()) };
        Err(format!("Builder::{name} was called twice; pass all entries in one list, oldest first"))
    }
}
