//! The daemon state available to handlers and hooks: settings, lifecycle, and the commands that change them.

// Rustdoc lists methods in the order of these modules. The blank line keeps rustfmt from sorting.
mod essentials;

mod commands;
mod connect;
mod current;
mod freshness;
mod hook_context;
pub(crate) mod incident_metrics;
mod initial_certificate;
mod job_run;
mod lazy_database;
mod lifecycle;
mod metrics_collectors;
mod server_addresses;
mod shared_values;
mod stop_step;
mod tenure;
mod versions;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};

use microcluster_client::{Address, CredentialKind, MemberLocal, Name, ServerStatus};
use microcluster_db::internal::support::opaque::Opaque;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use crate::certificates::tls::CertificateCell;
use crate::components::Components;
use crate::config::Settings;
use crate::db::{Budgets, Fence};
use crate::error::Error;
use crate::membership::hooks::known_members::Departure;
use crate::membership::trust_store::TrustedMember;
use crate::node::Node;
use crate::state_dir::StateDir;
use crate::supervisor::Supervisor;
use crate::support::audit::AuditLog;
use crate::support::fair_share::FairShare;
use crate::support::metrics::Metrics;
use crate::support::runtimes::Runtimes;
use crate::users::{Credential, User};

use crate::certificates::servers::ServerCertificates;
pub(crate) use commands::{
    Command, InitError, InitRequest, InitialRestore, NewIdentity, Order, OrderResult, Reaction, Responder,
};
pub use connect::{Connect, MemberClient};
pub(crate) use freshness::{Freshness, RunFreshness};
pub use job_run::PreviousRun;
pub(crate) use job_run::{JobRun, LoadedValue, WatchingJob};
pub(crate) use lazy_database::DaemonSlot;
pub use lazy_database::LazyDatabase;
pub(crate) use lifecycle::{Lifecycle, LifecycleError, Need};
pub(crate) use metrics_collectors::{Measurement, Measurements};
pub(crate) use server_addresses::ServerAddresses;
pub(crate) use shared_values::{PartError, SharedValues};
pub(crate) use stop_step::StopStep;
pub(crate) use versions::comes_with_upgrade;

/// A handle to the running daemon. Handlers use it as an extractor, every hook receives it as its first argument, and
/// tests get it from [`Handle::state`](crate::Handle::state). Cheap to clone.
///
/// Start with the [essentials](#essentials). Background work also uses [`State::feed`], [`State::cached`] and
/// [`State::wait_for_job`], and the hook `post_remove` uses [`State::departure`].
///
/// ```
/// use microcluster::{Json, Result, State};
///
/// async fn hosts_count(state: State) -> Result<Json<i64>> {
///     let sql = "SELECT count(*) FROM hosts";
///     let count = state.database()?.query_row(microcluster::db::Consistency::Local, sql, (), |row| row.get(0)).await?;
///     println!("{:?} runs {} in {}", state.name(), state.version(), state.state_dir().display());
///     Ok(Json(count.unwrap_or_default()))
/// }
/// ```
#[derive(Clone)]
pub struct State(Arc<Opaque<DaemonParts>>, Option<Arc<HookCall>>);

/// The additional state of a running hook or job.
struct HookCall {
    /// This daemon as a member, if the lifecycle does not have it.
    node: Option<Arc<Node>>,
    /// Cancelled when the hook has to return.
    cancelled: CancellationToken,
    /// What the daemon is about to be.
    new_identity: Option<NewIdentity>,
    /// The member that `post_remove` runs for.
    departure: Option<Departure>,
    /// The condition on the writes of a job.
    fence: Option<Fence>,
    job_run: Option<Arc<JobRun>>,
    tracked_run: Option<i64>,
    /// `None` for work that reads caches as a handler does.
    freshness: Option<RunFreshness>,
}

impl HookCall {
    fn new(cancelled: CancellationToken) -> HookCall {
        HookCall {
            node: None,
            cancelled,
            new_identity: None,
            departure: None,
            fence: None,
            job_run: None,
            tracked_run: None,
            freshness: None,
        }
    }
}

struct DaemonParts {
    settings: Settings,
    components: Components,
    /// The path prefixes of the APIs.
    roots: BTreeSet<String>,
    dir: StateDir,
    current: watch::Sender<current::Current>,
    /// The name and address of a member that an upgrade has skipped. Its node is closed.
    left_behind: OnceLock<(Name, Address)>,
    tenure: tenure::Tenure,
    /// The node, while a hook of its bootstrap or join runs.
    initialising: parking_lot::Mutex<Option<Arc<Node>>>,
    commands: mpsc::Sender<Command>,
    server_certificate: CertificateCell,
    certificate_window: initial_certificate::CertificateWindow,
    server_addresses: ServerAddresses,
    server_certificates: ServerCertificates,
    metrics: Metrics,
    audit: Option<AuditLog>,
    /// The concurrency limit for application and SQL requests.
    request_slots: FairShare,
    /// Outlives the database, which a reset or a rebuild opens again.
    budgets: Budgets,
    stop_request: CancellationToken,
    /// Cancelled when the daemon begins to stop.
    stopping: CancellationToken,
}

impl State {
    pub(crate) fn new(
        settings: Settings,
        components: Components,
        roots: BTreeSet<String>,
        dir: StateDir,
        server_certificate: CertificateCell,
        commands: mpsc::Sender<Command>,
        audit: Option<AuditLog>,
    ) -> State {
        let shared = DaemonParts {
            request_slots: FairShare::new(settings.requests_max),
            budgets: settings.budgets.budgets(),
            server_addresses: ServerAddresses::new(dir.clone()),
            server_certificates: ServerCertificates::new(dir.clone(), server_certificate.clone()),
            settings,
            components,
            roots,
            dir,
            current: watch::Sender::new(current::Current::starting()),
            left_behind: OnceLock::new(),
            tenure: tenure::Tenure::default(),
            initialising: parking_lot::Mutex::default(),
            commands,
            server_certificate,
            certificate_window: initial_certificate::CertificateWindow::default(),
            metrics: Metrics::default(),
            audit,
            stop_request: CancellationToken::new(),
            stopping: CancellationToken::new(),
        };
        State(Arc::new(Opaque::new(shared)), None)
    }

    /// The state of an uninitialised daemon without its main task.
    #[cfg(test)]
    #[allow(clippy::expect_used)]
    pub(crate) fn uninitialised(path: &std::path::Path, pair: crate::certificates::tls::KeyPair) -> State {
        // Without a receiver all commands fail with `ShuttingDown`.
        let (commands, _) = mpsc::channel(1);
        let dir = StateDir::open(path).expect("a state directory");
        let (settings, certificate) = (Settings::new(path.to_owned()), CertificateCell::new(pair));
        let state = State::new(settings, Components::for_test(), BTreeSet::new(), dir, certificate, commands, None);
        state.advance(Lifecycle::Uninitialised).expect("a start can find no cluster");
        state
    }
}

/// # Identity during a bootstrap or join
impl State {
    /// The name that this daemon is about to get. Set only in `pre_init`, `pre_join` and `on_init_failed`.
    ///
    /// ```
    /// use microcluster::{Hooks, InitConfig, Result, State};
    ///
    /// struct MyHooks;
    ///
    /// impl Hooks for MyHooks {
    ///     async fn pre_init(&self, state: &State, _bootstrap: bool, _config: &InitConfig) -> Result<()> {
    ///         println!("this machine becomes {:?} at {:?}", state.new_name(), state.new_address());
    ///         Ok(())
    ///     }
    /// }
    /// ```
    #[must_use]
    pub fn new_name(&self) -> Option<Name> {
        Some(self.1.as_ref()?.new_identity.as_ref()?.name.clone())
    }

    /// The cluster address that this daemon is about to get. Set in the same hooks as [`State::new_name`].
    #[must_use]
    pub fn new_address(&self) -> Option<Address> {
        Some(self.1.as_ref()?.new_identity.as_ref()?.address)
    }
}

/// # Cancellation
impl State {
    /// Returns a token that is cancelled when [`State::cancelled`] completes. Cancelling the token affects nothing
    /// else.
    #[must_use]
    pub fn cancellation(&self) -> CancellationToken {
        if let Some(run) = self.job_run() {
            run.watches_cancellation.store(true, Ordering::Relaxed);
        }
        self.1.as_ref().map_or(&self.0.stopping, |call| &call.cancelled).child_token()
    }
}

/// # Users
impl State {
    /// Looks up the user with this bearer token on this member only. Returns `None` if the token is unknown, revoked or
    /// expired. A newly created token may not have replicated yet; [`State::find_user_of_token`] also checks with the
    /// cluster.
    #[must_use]
    pub fn user_of_token(&self, token: &str) -> Option<User> {
        let node = self.node().ok()?;
        let (kind, fingerprint) = Credential::of_secret(CredentialKind::Token, token)?;
        Some(node.users.cache.find(kind, &fingerprint, node.now())?.user.clone())
    }

    /// Looks up the user with this bearer token, checking with the cluster if this member does not know it. Returns
    /// `None` if the token is unknown, revoked or expired. Use this for services that validate the tokens they receive.
    /// Also accepts tokens from OIDC [`Issuers`](crate::authentication::Issuers).
    ///
    /// # Errors
    /// 503 while the daemon is not a cluster member, or if it does not know the token and has no quorum.
    pub async fn find_user_of_token(&self, token: &str) -> Result<Option<User>, Error> {
        if let Some(user) = self.user_of_token(token) {
            return Ok(Some(user));
        }
        let node = self.node()?;
        let Some((kind, fingerprint)) = Credential::of_secret(CredentialKind::Token, token) else {
            return match self.issued_credential(token).await {
                Err(error) if error.status() == http::StatusCode::UNAUTHORIZED => Ok(None),
                issued => Ok(issued?.map(|credential| credential.user.clone())),
            };
        };
        Ok(node.users.look_up(kind, fingerprint).await?.map(|credential| credential.user.clone()))
    }

    /// Whether this daemon trusts any issuer.
    pub(crate) fn has_issuers(&self) -> bool {
        self.components().token_verifier().is_some()
    }

    /// The credential that a token of an issuer is. `None` for a token that names no issuer of this daemon.
    pub(crate) async fn issued_credential(&self, token: &str) -> Result<Option<Arc<Credential>>, Error> {
        let Some(issuers) = self.components().token_verifier() else { return Ok(None) };
        let node = self.joined_node()?;
        let user = issuers.verify(token, node.now()).await?;
        Ok(user.map(|user| Arc::new(Credential::issued(user, token, node.now()))))
    }
}

/// # Parts of modules
impl State {
    /// Returns the parts of this type that modules contributed with [`crate::Module::part`], ordered by module name.
    #[must_use]
    pub fn parts<T: Send + Sync + 'static>(&self) -> Vec<Arc<T>> {
        self.components().application_values.parts().into_iter().map(|(_, part)| part).collect()
    }
}

/// # Metrics and servers
impl State {
    /// The metrics registry, which lives as long as the daemon.
    #[must_use]
    pub fn metrics(&self) -> &Metrics {
        &self.0.metrics
    }

    /// Returns the current addresses of the additional servers by name. Servers without an address are omitted.
    #[must_use]
    pub fn servers(&self) -> BTreeMap<Name, Address> {
        let usual = self.settings().servers.iter().filter_map(|(name, address)| Some((name.clone(), (*address)?)));
        let mut servers: BTreeMap<_, _> = usual.collect();
        let node = self.node().or_else(|_| self.joined_node());
        let moved = node.map_or_else(|_| self.server_addresses().pre_init(), |node| node.config.current().servers);
        servers.extend(moved.into_iter().map(|(name, server)| (name, server.address)));
        servers
    }
}

/// # Certificates
impl State {
    /// Returns the members that this one trusts, including itself, with their certificates, sorted by name. Empty
    /// before initialisation.
    ///
    /// ```
    /// use microcluster::State;
    ///
    /// fn certificate_of(state: &State, name: &str) -> Option<String> {
    ///     state.trusted_members().into_iter().find(|member| member.name == *name).map(|member| member.certificate)
    /// }
    /// ```
    #[must_use]
    pub fn trusted_members(&self) -> Vec<MemberLocal> {
        let Ok(node) = self.node() else { return Vec::new() };
        let mut members: Vec<_> = node.trust.current().members().map(TrustedMember::public).collect();
        members.sort_by(|one, other| one.name.cmp(&other.name));
        members
    }

    /// The cluster certificate, in PEM; `None` before initialisation.
    #[must_use]
    pub fn cluster_certificate(&self) -> Option<String> {
        self.node().ok().map(|node| node.cluster_certificate.current().certificate.pem)
    }

    /// The daemon's own certificate, in PEM.
    #[must_use]
    pub fn server_certificate_pem(&self) -> String {
        self.server_certificate().current().certificate.pem
    }
}

/// # Audit log
impl State {
    /// Whether the daemon has an audit log: see [`Builder::audit_log`](crate::Builder::audit_log).
    #[must_use]
    pub fn has_audit_log(&self) -> bool {
        self.0.audit.is_some()
    }

    /// Appends an application-defined JSON entry to the audit log. Does not wait for the disk, and does nothing if
    /// there is no audit log. To replace the daemon's own entry for a request, a handler inserts
    /// [`OwnAuditLine`](crate::OwnAuditLine) into its response's extensions.
    pub fn write_audit_line(&self, line: &impl serde::Serialize) {
        if let Some(log) = self.audit() {
            log.write(line);
        }
    }
}

impl State {
    /// The path prefixes of the APIs.
    pub(crate) fn roots(&self) -> &BTreeSet<String> {
        &self.0.roots
    }

    pub(crate) fn components(&self) -> &Components {
        &self.0.components
    }

    /// The state of a built-in module, for code that cannot capture it: the module's public methods of `State`, and
    /// the core's direct calls. `tests/product/layers.rs` lists the callers.
    #[allow(clippy::expect_used)]
    pub(crate) fn built_in<T: Send + Sync + 'static>(&self) -> Arc<T> {
        // Every daemon has all built-in modules, and they share their state unconditionally.
        self.shared().expect("a built-in module shares this type")
    }

    pub(crate) fn budgets(&self) -> &Budgets {
        &self.0.budgets
    }

    /// Limits the concurrent requests on all listeners together.
    pub(crate) fn request_slots(&self) -> &FairShare {
        &self.0.request_slots
    }

    pub(crate) fn runtimes(&self) -> Runtimes {
        self.components().runtimes.clone()
    }

    pub(crate) fn supervisor(&self) -> Supervisor {
        self.components().supervisor.clone()
    }

    /// The supervisor, for the background tasks of this project's other crates.
    #[cfg(feature = "internal")]
    #[doc(hidden)]
    #[must_use]
    pub fn task_supervisor(&self) -> Supervisor {
        self.supervisor()
    }

    /// The audit log, if the daemon has one.
    pub(crate) fn audit(&self) -> Option<&AuditLog> {
        self.0.audit.as_ref()
    }

    pub(crate) fn settings(&self) -> &Settings {
        &self.0.settings
    }

    pub(crate) fn dir(&self) -> &StateDir {
        &self.0.dir
    }

    pub(crate) fn server_certificate(&self) -> &CertificateCell {
        &self.0.server_certificate
    }

    pub(crate) fn server_addresses(&self) -> &ServerAddresses {
        &self.0.server_addresses
    }

    /// The certificates of the additional servers.
    pub(crate) fn server_certificates(&self) -> &ServerCertificates {
        &self.0.server_certificates
    }

    /// This daemon as a member. Hooks also get it while the daemon joins or leaves.
    pub(crate) fn node(&self) -> Result<Arc<Node>, LifecycleError> {
        self.member().or_else(|reason| self.1.as_ref().and_then(|call| call.node.clone()).ok_or(reason))
    }

    /// The state for a hook.
    pub(crate) fn for_hook(
        &self,
        node: Option<Arc<Node>>,
        new_identity: Option<NewIdentity>,
        departure: Option<Departure>,
        cancelled: CancellationToken,
        freshness: RunFreshness,
    ) -> State {
        let call = HookCall { node, new_identity, departure, freshness: Some(freshness), ..HookCall::new(cancelled) };
        State(self.0.clone(), Some(Arc::new(call)))
    }

    /// The state for a job, whose writes are rejected once the fence is closed.
    pub(crate) fn for_job(
        &self,
        node: Arc<Node>,
        cancelled: CancellationToken,
        fence: Option<Fence>,
        run: Arc<JobRun>,
        freshness: Option<RunFreshness>,
    ) -> State {
        let call = HookCall { node: Some(node), fence, job_run: Some(run), freshness, ..HookCall::new(cancelled) };
        State(self.0.clone(), Some(Arc::new(call)))
    }

    /// Cancel this to stop the daemon gracefully. The stop begins after the shutdown delay.
    pub(crate) fn stop_request(&self) -> &CancellationToken {
        &self.0.stop_request
    }

    /// Cancelled when the daemon begins to stop.
    pub(crate) fn stopping(&self) -> &CancellationToken {
        &self.0.stopping
    }

    /// Keeps the member's name and address on the status page.
    pub(crate) fn set_left_behind(&self, node: &Node) {
        self.0.left_behind.get_or_init(|| (node.name.clone(), node.address));
    }

    /// The status page, which needs no authentication.
    pub(crate) fn server_status(&self) -> ServerStatus {
        let member = self.node().ok().map(|node| (node.name.clone(), node.address));
        let member = member.or_else(|| self.0.left_behind.get().cloned());
        let mut status = ServerStatus::default();
        status.name = member.as_ref().map_or_else(machine_name, |(name, _)| name.to_string());
        status.address = member.map(|(_, address)| address);
        status.version.clone_from(&self.settings().version);
        let is_rejected = self.node().is_ok_and(|node| node.upgrades.is_rejected());
        status.ready = self.member().is_ok()
            && !is_rejected
            && self.check(Need::Started).is_ok()
            && !self.stopping().is_cancelled();
        status.extensions = self.extensions();
        status
    }
}

impl fmt::Debug for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("State").field("name", &self.name()).finish_non_exhaustive()
    }
}

/// The host name.
pub(crate) fn machine_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
impl State {
    /// The state of a starting daemon without its main task.
    pub(crate) fn for_test(path: &std::path::Path) -> State {
        let dir = StateDir::open(path).unwrap();
        let pair = crate::certificates::tls::KeyPair::generate(&crate::certificates::tls::Generate {
            name: "c1",
            addresses: &[],
        })
        .unwrap();
        let (commands, _) = mpsc::channel(1);
        State::new(
            Settings::new(path.to_owned()),
            Components::for_test(),
            BTreeSet::new(),
            dir,
            CertificateCell::new(pair),
            commands,
            None,
        )
    }
}
