//! Modules: named bundles of tables, servers, feeds, jobs, hooks and shared values, typically provided by a library.

mod system;

use std::future::Future;
use std::path::PathBuf;
use std::sync::Arc;

use microcluster_client::Name;

use crate::api::extension::Server;
use crate::db::{Counter, Internal, SchemaUpdate};
use crate::error::Result;
use crate::hooks::{ApplicationHooks, Hooks};
use crate::readiness::Check;
use crate::state::{Measurement, SharedValues, State};
use crate::support::metrics::Metrics;
use crate::users::removal::UserCleanup;

#[cfg(test)]
pub(crate) use system::SystemTask;
pub(crate) use system::{NodeContext, SystemParts};

/// A reusable component of a daemon with its own schema, such as a library shared by several applications. Add it with
/// [`Builder::module`](crate::Builder::module).
///
/// Its methods mirror those of [`Builder`](crate::Builder). A library usually has a settings type that converts into a
/// module:
///
/// ```
/// use microcluster::db::Consistency;
/// use microcluster::{Daemon, Endpoint, Json, Module, Resources, Result, Server, State};
///
/// /// Keeps a list of machines.
/// pub struct Inventory;
///
/// impl From<Inventory> for Module {
///     fn from(Inventory: Inventory) -> Module {
///         let hosts = Resources::at("inventory").endpoint(Endpoint::new("hosts").get(hosts_list));
///         Module::new("inventory")
///             .schema(["CREATE TABLE inventory_hosts (name TEXT PRIMARY KEY) STRICT"])
///             .server("inventory", Server::core_api().serve_unix().resources(hosts))
///     }
/// }
///
/// async fn hosts_list(state: State) -> Result<Json<Vec<String>>> {
///     let sql = "SELECT name FROM inventory_hosts ORDER BY name";
///     Ok(Json(state.database()?.query(Consistency::Local, sql, (), |row| row.get(0)).await?))
/// }
///
/// let daemon = Daemon::builder("/var/lib/myapp").module(Inventory);
/// # let _ = daemon;
/// ```
///
/// SQL permissions never cover a module's tables: those with its name and `_` as their prefix, those that its SQL
/// migrations create, and its credential tables.
#[doc(alias = "plugin")]
#[derive(Clone, Debug)]
#[must_use]
pub struct Module {
    pub(crate) name: String,
    pub(crate) schema: Vec<SchemaUpdate>,
    /// How often [`Module::schema`] was called.
    pub(crate) schemas: usize,
    pub(crate) serves_since: Option<u64>,
    pub(crate) counters: Vec<Counter>,
    pub(crate) credential_tables: Vec<String>,
    pub(crate) access_queries: Vec<DeclaredAccess>,
    pub(crate) rejected_settings: Vec<String>,
    pub(crate) servers: Vec<(String, Server)>,
    pub(crate) hooks: ApplicationHooks,
    pub(crate) values: SharedValues,
    pub(crate) checks: Vec<Check>,
    pub(crate) pem_files: Vec<PathBuf>,
    pub(crate) measurements: Vec<Measurement>,
    pub(crate) system: SystemParts,
}

/// See [`Module::access_query`].
#[derive(Clone, Debug)]
pub(crate) struct DeclaredAccess {
    pub sql: String,
    /// Whether the migration that adds one of its tables leaves it empty.
    pub starts_empty: bool,
}

impl Module {
    /// Creates an empty module. The name follows the rules for member names: dot-separated labels of letters, digits
    /// and hyphens. The cluster stores the schema version under this name, so never change a released name.
    pub fn new(name: impl Into<String>) -> Module {
        Module {
            name: name.into(),
            schema: Vec::new(),
            schemas: 0,
            serves_since: None,
            counters: Vec::new(),
            credential_tables: Vec::new(),
            access_queries: Vec::new(),
            rejected_settings: Vec::new(),
            servers: Vec::new(),
            hooks: ApplicationHooks::default(),
            values: SharedValues::default(),
            checks: Vec::new(),
            pem_files: Vec::new(),
            measurements: Vec::new(),
            system: SystemParts::default(),
        }
    }

    /// Sets the module's schema migrations, oldest first. They are append-only, like the application's
    /// ([`Builder::schema`](crate::Builder::schema)), but are versioned separately, so a new release may add migrations
    /// to any of its modules.
    ///
    /// A migration may use only the tables of its own module. Prefix table names with the module's name, because all
    /// modules share one database.
    #[doc(alias = "migrations")]
    pub fn schema<S: Into<SchemaUpdate>>(mut self, updates: impl IntoIterator<Item = S>) -> Module {
        self.schemas += 1;
        self.schema = Internal::numbered(updates.into_iter().map(Into::into).collect());
        self
    }

    /// Declares that this release works with the module's schema from `version` onwards, like
    /// [`Builder::serves_schema_since`](crate::Builder::serves_schema_since). Use 0 if it works without its tables. The
    /// module's code gets the current version from [`State::module_schema_version`].
    pub fn serves_schema_since(self, version: u64) -> Module {
        Module { serves_since: Some(version), ..self }
    }

    /// Registers a sequence whose numbers must never be reused, like [`Builder::counter`](crate::Builder::counter).
    pub fn counter(mut self, counter: Counter) -> Module {
        self.counters.push(counter);
        self
    }

    /// Declares that a table of this module holds keys or credentials, which stay with their cluster as its users and
    /// certificates do:
    ///
    /// - A restore keeps the current rows, so it does not undo a revocation, and a copy of the cluster does not get
    ///   the rows. Only a restore that takes over the users takes them from the backup.
    /// - If the backup lacks migrations of the module, the application waits for them, and the rows return afterwards.
    ///   For a module without migrations, the application's count instead.
    /// - `microctl sql .dump` omits the rows. Backups contain them.
    ///
    /// The table must have no triggers, foreign keys or generated columns. If a migration of the application rather
    /// than of the module renames it, a new cluster from an older backup gets that backup's rows.
    ///
    /// ```
    /// let module = microcluster::Module::new("shop")
    ///     .schema(["CREATE TABLE shop_keys (id INTEGER PRIMARY KEY, key BLOB NOT NULL) STRICT"])
    ///     .credential_table("shop_keys");
    /// # let _ = module;
    /// ```
    pub fn credential_table(mut self, table: impl Into<String>) -> Module {
        self.credential_tables.push(table.into());
        self
    }

    /// Adds a query for the access that this module's tables grant, so that a restore does not bring back revoked
    /// access unnoticed. The query returns two columns: a description for the operator, and a value that changes when
    /// the grant does. If a file has rows that the cluster lacks, its restore fails until the operator accepts them.
    /// The same holds if the query cannot run before the file's missing migrations, unless the file predates the
    /// module.
    ///
    /// ```
    /// let module = microcluster::Module::new("shop")
    ///     .schema(["CREATE TABLE shop_roles (user TEXT PRIMARY KEY, role TEXT NOT NULL) STRICT"])
    ///     .access_query("SELECT 'the role of ' || user, role FROM shop_roles");
    /// # let _ = module;
    /// ```
    pub fn access_query(mut self, sql: impl Into<String>) -> Module {
        self.access_queries.push(DeclaredAccess { sql: sql.into(), starts_empty: false });
        self
    }

    /// Like [`Module::access_query`], for tables that keep their names and that a migration creates empty. A file
    /// without them grants nothing.
    #[doc(hidden)]
    pub fn stable_access_query(mut self, sql: impl Into<String>) -> Module {
        self.access_queries.push(DeclaredAccess { sql: sql.into(), starts_empty: true });
        self
    }

    /// Adds a function that withdraws the access which this module has granted to a user name, so that a later user of
    /// that name does not inherit it. It runs on one member before the user is removed or evicted, and returns a
    /// description of each grant for the operator. If it fails, the user stays, and the removal can be retried.
    ///
    /// ```
    /// let module = microcluster::Module::new("shop")
    ///     .schema(["CREATE TABLE shop_roles (user TEXT PRIMARY KEY, role TEXT NOT NULL) STRICT"])
    ///     .on_user_removal(|state, user| async move {
    ///         let sql = "DELETE FROM shop_roles WHERE user = ?1";
    ///         let deleted = state.database()?.execute(sql, [user.as_str()]).await?;
    ///         Ok(if deleted > 0 { vec!["role in the shop".to_owned()] } else { Vec::new() })
    ///     });
    /// # let _ = module;
    /// ```
    pub fn on_user_removal<F, R>(self, withdraw: F) -> Module
    where
        F: Fn(State, Name) -> R + Send + Sync + 'static,
        R: Future<Output = Result<Vec<String>>> + Send + 'static,
    {
        self.declare(UserCleanup(Box::new(move |state, user| Box::pin(withdraw(state, user)))))
    }

    /// Rejects a setting without causing an outage. See `Settings::rejected`.
    #[doc(hidden)]
    pub fn reject_setting(mut self, reason: impl Into<String>) -> Module {
        self.rejected_settings.push(reason.into());
        self
    }

    /// Adds a server, like [`Builder::server`](crate::Builder::server). Server names must be unique within a daemon.
    pub fn server(mut self, name: impl Into<String>, server: impl Into<Server>) -> Module {
        self.servers.push((name.into(), server.into()));
        self
    }

    /// Names files with certificates. One that can be read only in part is a rejected setting of the daemon.
    #[doc(hidden)]
    pub fn pem_files(mut self, paths: impl IntoIterator<Item = PathBuf>) -> Module {
        self.pem_files.extend(paths);
        self
    }

    /// Adds hooks, like [`Builder::hooks`](crate::Builder::hooks). Module hooks run before the application's, ordered
    /// by module name. For a shutdown or removal, the order is reversed.
    pub fn hooks(mut self, hooks: impl Hooks) -> Module {
        self.hooks.add(hooks);
        self
    }

    /// Shares a value with all handlers and hooks of the daemon, like [`Builder::shared`](crate::Builder::shared).
    /// Startup fails if two values have the same type, so use a type that the module defines.
    pub fn shared<T: Send + Sync + 'static>(mut self, value: Arc<T>) -> Module {
        self.values.insert(value);
        self
    }

    /// Contributes a value, called a part, to another module, which [collects](Module::take_parts) the parts of all
    /// modules. Startup fails if no module collects the part.
    ///
    /// ```
    /// use std::sync::Arc;
    ///
    /// use microcluster::{Daemon, Module, State};
    ///
    /// /// A page in the menu of the daemon.
    /// struct Page(&'static str);
    ///
    /// let menu = Module::new("menu").take_parts::<Page>(|pages| match pages {
    ///     [] => Err("a menu needs a page".into()),
    ///     _ => Ok(()),
    /// });
    /// let hosts = Module::new("hosts").part(Arc::new(Page("Hosts")));
    /// let daemon = Daemon::builder("/var/lib/myapp").module(menu).module(hosts);
    /// # let _ = daemon;
    ///
    /// fn titles(state: &State) -> Vec<&'static str> {
    ///     state.parts::<Page>().iter().map(|page| page.0).collect()
    /// }
    /// ```
    pub fn part<T: Send + Sync + 'static>(mut self, value: Arc<T>) -> Module {
        self.values.insert_part(&self.name, value);
        self
    }

    /// Collects the parts of this type that modules contribute with [`Module::part`], and validates them before the
    /// daemon starts. Each part comes with its module's name. If validation returns an error, startup fails with that
    /// message. [`State::parts`] returns the parts at runtime.
    pub fn take_parts<T: Send + Sync + 'static>(
        mut self,
        check: impl Fn(&[(Arc<str>, Arc<T>)]) -> std::result::Result<(), String> + Send + Sync + 'static,
    ) -> Module {
        self.values.take_parts(check);
        self
    }

    /// Adds a part that the SDK itself collects.
    pub(crate) fn declare<T: Send + Sync + 'static>(self, value: T) -> Module {
        self.part(Arc::new(value)).take_parts::<T>(|_| Ok(()))
    }

    /// Adds a readiness check to `/readyz`, like [`Builder::check`](crate::Builder::check). Prefix its name with the
    /// module's name.
    pub fn check<F, R>(mut self, name: &str, check: F) -> Module
    where
        F: Fn(State) -> R + Send + Sync + 'static,
        R: Future<Output = Result<()>> + Send + 'static,
    {
        self.checks.push(Check::new(name, check));
        self
    }

    /// Adds a collector that runs on each metrics scrape, like [`Builder::measure`](crate::Builder::measure).
    pub fn measure<F, R>(mut self, measure: F) -> Module
    where
        F: Fn(State, Metrics) -> R + Send + Sync + 'static,
        R: Future<Output = Result<()>> + Send + 'static,
    {
        self.measurements.push(Measurement::new(measure));
        self
    }
}
