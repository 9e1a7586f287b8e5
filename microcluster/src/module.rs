//! A part of a product that a library brings along: tables, servers, feeds, jobs, hooks and shared values under one
//! name.

mod jobs;

use std::future::Future;
use std::sync::Arc;

use crate::changes::{Feed, Histories, History};
use crate::db::{Counter, SchemaUpdate};
use crate::error::Result;
use crate::extension::Server;
use crate::health::Check;
use crate::hooks::{Hooks, ProductHooks};
use crate::jobs::Job;
use crate::metrics::Metrics;
use crate::state::{Measurement, SharedValues, State};

/// A part of a daemon with a schema of its own, such as a library for several products.
/// [`Builder::module`](crate::Builder::module) adds it to a daemon.
///
/// The methods are those of [`Builder`](crate::Builder). A library usually has a type with its settings, which becomes
/// a module:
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
/// let daemon = Daemon::builder("/var/lib/product").module(Inventory);
/// # let _ = daemon;
/// ```
#[derive(Clone, Debug)]
#[must_use]
pub struct Module {
    pub(crate) name: String,
    pub(crate) schema: Vec<SchemaUpdate>,
    /// How often [`Module::schema`] was called.
    pub(crate) schemas: usize,
    pub(crate) serves_since: Option<u64>,
    pub(crate) counters: Vec<Counter>,
    pub(crate) servers: Vec<(String, Server)>,
    pub(crate) feeds: Vec<(String, Feed)>,
    pub(crate) histories: Histories,
    pub(crate) hooks: ProductHooks,
    pub(crate) jobs: Vec<Job>,
    pub(crate) values: SharedValues,
    pub(crate) checks: Vec<Check>,
    pub(crate) measurements: Vec<Measurement>,
}

impl Module {
    /// A module without content. The name has the form of a member's name: labels of letters, digits and hyphens, with
    /// dots between them. The cluster stores the version of the schema under this name, so a released name must not
    /// change.
    pub fn new(name: impl Into<String>) -> Module {
        Module {
            name: name.into(),
            schema: Vec::new(),
            schemas: 0,
            serves_since: None,
            counters: Vec::new(),
            servers: Vec::new(),
            feeds: Vec::new(),
            histories: Histories::default(),
            hooks: ProductHooks::default(),
            jobs: Vec::new(),
            values: SharedValues::default(),
            checks: Vec::new(),
            measurements: Vec::new(),
        }
    }

    /// The schema updates of this module, oldest first. They are append only, like those of the product
    /// ([`Builder::schema`](crate::Builder::schema)), but have a version of their own: a new release of the product may
    /// add updates to any of its modules.
    ///
    /// An update may use only the tables of its own module. Let the names of the tables begin with that of the module,
    /// because all modules share one database.
    pub fn schema<S: Into<SchemaUpdate>>(mut self, updates: impl IntoIterator<Item = S>) -> Module {
        self.schemas += 1;
        self.schema = updates.into_iter().map(Into::into).collect();
        self
    }

    /// Says that this release works with the module's tables from `version` on, like
    /// [`Builder::serves_schema_since`](crate::Builder::serves_schema_since); 0 if it works without them. Its code asks
    /// [`State::module_schema_version`].
    pub fn serves_schema_since(mut self, version: u64) -> Module {
        self.serves_since = Some(version);
        self
    }

    /// Numbers that the cluster must not give twice, like [`Builder::counter`](crate::Builder::counter).
    pub fn counter(mut self, counter: Counter) -> Module {
        self.counters.push(counter);
        self
    }

    /// Adds a server, like [`Builder::server`](crate::Builder::server). All servers of a daemon need different names.
    pub fn server(mut self, name: impl Into<String>, server: impl Into<Server>) -> Module {
        self.servers.push((name.into(), server.into()));
        self
    }

    /// Records the changes of some tables, like [`Builder::feed`](crate::Builder::feed). All feeds of a daemon need
    /// different names.
    pub fn feed(mut self, name: impl Into<String>, feed: impl Into<Feed>) -> Module {
        self.feeds.push((name.into(), feed.into()));
        self
    }

    /// Runs a history of the module's own table, like [`Builder::history`](crate::Builder::history).
    pub fn history<T: Send + Sync + 'static>(mut self, history: &History<T>) -> Module {
        self.histories.add(history);
        self.counters.push(history.counter());
        self
    }

    /// Adds hooks, like [`Builder::hooks`](crate::Builder::hooks). The hooks of modules run before those of the
    /// product, in the order of the modules' names; for a stop or a removal, in reverse order.
    pub fn hooks(mut self, hooks: impl Hooks) -> Module {
        self.hooks.add(hooks);
        self
    }

    /// Shares a value with all handlers and hooks of the daemon, like [`Builder::shared`](crate::Builder::shared). The
    /// start refuses two values of one type, so share a type of the module.
    pub fn shared<T: Send + Sync + 'static>(mut self, value: Arc<T>) -> Module {
        self.values.insert(value);
        self
    }

    /// Gives a value to another module of the daemon, which [takes](Module::take_parts) the parts of all modules. The
    /// start refuses a part that no module takes.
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
    /// let daemon = Daemon::builder("/var/lib/product").module(menu).module(hosts);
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

    /// Takes the parts of this type that modules give with [`Module::part`], and checks them before the daemon starts.
    /// Each part comes with the name of its module. The error says what is wrong, and the daemon does not start.
    /// [`State::parts`] has the parts.
    pub fn take_parts<T: Send + Sync + 'static>(
        mut self,
        check: impl Fn(&[(Arc<str>, Arc<T>)]) -> std::result::Result<(), String> + Send + Sync + 'static,
    ) -> Module {
        self.values.take_parts(check);
        self
    }

    /// Adds a check to `/readyz`, like [`Builder::check`](crate::Builder::check). Let its name begin with that of the
    /// module.
    pub fn check<F, R>(mut self, name: &str, check: F) -> Module
    where
        F: Fn(State) -> R + Send + Sync + 'static,
        R: Future<Output = Result<()>> + Send + 'static,
    {
        self.checks.push(Check::new(name, check));
        self
    }

    /// Measures something for each answer with metrics, like [`Builder::measure`](crate::Builder::measure).
    pub fn measure<F, R>(mut self, measure: F) -> Module
    where
        F: Fn(State, Metrics) -> R + Send + Sync + 'static,
        R: Future<Output = Result<()>> + Send + 'static,
    {
        self.measurements.push(Measurement::new(measure));
        self
    }
}
