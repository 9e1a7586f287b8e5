//! The builder that an application uses to serve the Kubernetes API.

mod configuration;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use microcluster::axum::extract::Request;
use microcluster::axum::response::IntoResponse;
use microcluster::axum::routing::Route;
use microcluster::client::Address;
use microcluster::{
    Access, AdditionalServer, Caller, ClientAddress, Endpoint, Error, Json, Metrics, Module, Resources, Result, Server,
    Shared, State, action,
};
use serde::Serialize;
use serde_json::Value;
use tower::{Layer, Service as TowerService};

use crate::auth::admission_rules::Admit;
use crate::auth::audit::AuditPolicy;
use crate::auth::custom_auth::{Authenticate, Authorize, Question, SignIn, Verdict};
use crate::auth::host_cluster::HostCluster;
#[cfg(feature = "kube")]
use crate::auth::object_action::Invocation;
use crate::auth::requester;
use crate::auth::requester::Requester;
use crate::kind::crd::Builtin;
use crate::server::application_kinds::{self, Kinds};
use crate::server::auth_filter::AuthFilter;
use crate::server::dispatch::Service;
use crate::server::endpoint;
use crate::server::settings::{SERVER, Settings, listen_address};
use crate::server::{
    application_routes, daemon_errors, garbage_collector, member_tasks, role_controller, status_controller,
    user_removal,
};
#[cfg(feature = "kube")]
use crate::store::application_source::Source;
use crate::store::kinds::{priority_classes, services};
use crate::store::{objects, service_accounts};
use crate::verb::write::Features;
#[cfg(feature = "kube")]
use crate::wire::admission_error::Refused;
use crate::wire::api_error;
use crate::wire::limits::Limits;
use crate::wire::metrics::show_inflight;

/// Bodies that exceed the limit by this factor are rejected before they are read. Smaller ones that are still
/// too large get a response that clients of Kubernetes understand.
const REJECTED_FACTOR: usize = 64;
/// How often the members are asked again whether they have the definitions of a new release.
const RELEASE_INTERVAL: Duration = Duration::from_secs(1);
/// How often old events are deleted.
const EVENTS_INTERVAL: Duration = Duration::from_mins(1);
/// How often an aggregated server deletes its unused namespaces.
const NAMESPACES_INTERVAL: Duration = Duration::from_mins(1);

/// A Kubernetes-compatible API server that stores its objects in the replicated database.
///
/// ```no_run
/// use microcluster::Daemon;
/// use microcluster_apiserver::ApiServer;
///
/// # async fn example() -> Result<(), microcluster::RunError> {
/// Daemon::builder("/var/lib/app").module(ApiServer::new().listen("127.0.0.1:6443")).run().await
/// # }
/// ```
///
/// A daemon has at most one API server. Other modules add their kinds to it with [`Kinds`].
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct ApiServer {
    server: Option<AdditionalServer>,
    kinds: Kinds,
    builtin: Builtin,
    is_bare: bool,
    pub(super) features: Features,
    limits: Limits,
    audit: AuditPolicy,
    authenticate: Option<Authenticate>,
    authorize: Option<Authorize>,
    resources: Vec<Resources>,
    layers: Layers,
    settings: Settings,
}

/// Put around all resources of the server, the innermost first.
#[derive(Clone, Default)]
struct Layers(Vec<Arc<dyn Fn(Resources) -> Resources + Send + Sync>>);

impl fmt::Debug for Layers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} layers", self.0.len())
    }
}

impl ApiServer {
    /// The name of the module, for [`Builder::without_module`](microcluster::Builder::without_module).
    pub const MODULE: &str = "apiserver";

    /// Creates an API server. Only in-process clients can reach it until [`ApiServer::listen`] sets an address.
    pub fn new() -> ApiServer {
        ApiServer::default()
    }

    /// Listens on a dedicated address, `ip:port`, with the cluster certificate. An operator can change the address with
    /// `microctl servers set apiserver=ADDRESS`.
    pub fn listen(self, address: impl Into<String>) -> ApiServer {
        ApiServer { server: Some(Server::listen(address)), ..self }
    }

    /// Like [`ApiServer::listen`], on a socket that the application has bound. See [`Server::listener`].
    pub fn listener(self, socket: std::net::TcpListener) -> ApiServer {
        ApiServer { server: Some(Server::listener(socket)), ..self }
    }

    /// Also serves the built-in Kubernetes kinds: pods, deployments, services, nodes and so on.
    ///
    /// The server stores these objects with the Kubernetes defaults, but does not run pods. It enforces admission
    /// webhooks, admission policies and resource quotas.
    pub fn kubernetes_kinds(self) -> ApiServer {
        ApiServer { builtin: Builtin::Kubernetes, ..self }
    }

    /// Makes deletions wait for nodes and controllers, as in Kubernetes. Use it on all members, and only with
    /// [`ApiServer::kubernetes_kinds`] and something that acts as the kubelets.
    ///
    /// - A deleted pod on a node stays `Terminating` until a client deletes it with a grace period of 0.
    /// - New claims and volumes get a finalizer, which keeps them until they are no longer in use.
    /// - A disruption budget blocks evictions even before a controller has written its status.
    ///
    /// The server itself removes the finalizers `kubernetes.io/pvc-protection` and `kubernetes.io/pv-protection`, also
    /// after you switch this off. Its garbage collector gives a pod no grace period if the pod's `Node` does not exist.
    pub fn graceful_deletion(self) -> ApiServer {
        ApiServer { features: Features { is_graceful: true, ..self.features }, ..self }
    }

    /// Does only what `kube-apiserver` does without other programs.
    #[cfg(feature = "test-server")]
    pub(crate) fn bare(self, is_bare: bool) -> ApiServer {
        ApiServer { is_bare, ..self }
    }

    /// Overrides the default [`Limits`].
    pub fn limits(self, limits: Limits) -> ApiServer {
        ApiServer { limits, ..self }
    }

    /// Sets which requests the daemon's audit log records, and in how much detail.
    ///
    /// Without a policy, it records writes and denied requests, except those for leases and events. It never records
    /// the contents of objects.
    ///
    /// `requestURI` keeps only the query parameters of the Kubernetes API. `sourceIPs` has the peer's address, after
    /// those in `X-Forwarded-For` only if the peer is a host cluster's front proxy.
    ///
    /// A key without a value, such as `users:`, would make its rule match every request. A new daemon does not start
    /// with such a policy. A member skips the rule, and fails `microctl status --check`.
    pub fn audit_policy(self, policy: AuditPolicy) -> ApiServer {
        ApiServer { audit: policy, ..self }
    }

    /// Sets a custom authenticator, for example to accept company SSO tokens.
    ///
    /// Return `None` to fall back to the cluster's authentication, or an error to reject the request. The authenticator
    /// is not called for members or for the control socket. It runs again every 3 seconds for each open watch or
    /// stream, which is closed once the authenticator no longer returns its user.
    ///
    /// ```
    /// use microcluster_apiserver::{ApiServer, Requester, SignIn};
    ///
    /// let api = ApiServer::new().authenticate(|request: SignIn| async move {
    ///     let badge = request.headers.get("x-badge").and_then(|badge| badge.to_str().ok());
    ///     Ok(badge.filter(|badge| *badge == "0815").map(|_| Requester::new("ann", ["operators"])))
    /// });
    /// # let _ = api;
    /// ```
    pub fn authenticate<R>(self, check: impl Fn(SignIn) -> R + Send + Sync + 'static) -> ApiServer
    where
        R: Future<Output = Result<Option<Requester>>> + Send + 'static,
    {
        ApiServer { authenticate: Some(Authenticate::new(check)), ..self }
    }

    /// Sets a custom authorizer, which allows a request, denies it, or defers to RBAC. Members are always allowed.
    /// It runs again every 3 seconds for each open watch or stream.
    ///
    /// ```
    /// use microcluster_apiserver::{ApiServer, Question, Verdict};
    ///
    /// let api = ApiServer::new().authorize(|question: Question| async move {
    ///     let is_own = question.namespace.as_ref() == Some(&question.user.name);
    ///     Ok(if is_own { Verdict::Allow } else { Verdict::AskRoles })
    /// });
    /// # let _ = api;
    /// ```
    pub fn authorize<R>(self, check: impl Fn(Question) -> R + Send + Sync + 'static) -> ApiServer
    where
        R: Future<Output = Result<Verdict>> + Send + 'static,
    {
        ApiServer { authorize: Some(Authorize::new(check)), ..self }
    }

    /// Serves application routes on the API server's address, with the same authentication, RBAC, audit log and limits.
    ///
    /// ```
    /// use microcluster::{Endpoint, Json, Resources};
    /// use microcluster_apiserver::{ApiServer, Requester};
    ///
    /// async fn report(user: Requester) -> Json<String> {
    ///     Json(format!("all is well, {}", user.name))
    /// }
    ///
    /// let resources = Resources::at("reports").endpoint(Endpoint::new("today").get(report));
    /// let api = ApiServer::new().listen("127.0.0.1:6443").resources(resources);
    /// # let _ = api;
    /// ```
    ///
    /// An RBAC rule grants access with the lowercase HTTP method as the verb, and the path:
    /// `{verbs: [get], nonResourceURLs: [/reports/*]}`. If an action sets [`access`](microcluster::Action::access), the
    /// caller must satisfy that too. [`by_roles`](crate::by_roles) applies RBAC to other servers.
    pub fn resources(mut self, resources: Resources) -> ApiServer {
        self.resources.push(resources);
        self
    }

    /// Wraps all network requests in a `tower` layer, for example for tracing. The layer added last sees a
    /// request first. In-process clients bypass the layers.
    ///
    /// ```
    /// use microcluster::axum::extract::Request;
    /// use microcluster::axum::middleware::{Next, from_fn};
    /// use microcluster::axum::response::Response;
    /// use microcluster_apiserver::ApiServer;
    ///
    /// async fn log_request(request: Request, next: Next) -> Response {
    ///     println!("{} {}", request.method(), request.uri());
    ///     next.run(request).await
    /// }
    ///
    /// let api = ApiServer::new().listen("127.0.0.1:6443").layer(from_fn(log_request));
    /// # let _ = api;
    /// ```
    #[doc(alias = "middleware")]
    pub fn layer<L>(mut self, layer: L) -> ApiServer
    where
        L: Layer<Route> + Clone + Send + Sync + 'static,
        L::Service: TowerService<Request> + Clone + Send + Sync + 'static,
        <L::Service as TowerService<Request>>::Response: IntoResponse + 'static,
        <L::Service as TowerService<Request>>::Error: Into<Infallible> + 'static,
        <L::Service as TowerService<Request>>::Future: Send + 'static,
    {
        self.layers.0.push(Arc::new(move |resources| resources.layer(layer.clone())));
        self
    }

    /// Registers a CRD. See [`Kinds::definition`].
    #[doc(alias = "crd")]
    pub fn definition(self, definition: impl Serialize) -> ApiServer {
        ApiServer { kinds: self.kinds.definition(definition), ..self }
    }

    /// Adds an admission rule for one kind. See [`Kinds::admit`].
    ///
    /// The rule does not run for objects that are deleted with their CRD.
    #[cfg(feature = "kube")]
    pub fn admit<K>(self, rule: impl Admit<K>) -> ApiServer
    where
        K: kube::Resource<DynamicType = ()> + Serialize + serde::de::DeserializeOwned + Send + 'static,
    {
        ApiServer { kinds: self.kinds.admit(rule), ..self }
    }

    /// Registers a conversion between two versions of a kind. See [`Kinds::convert`].
    #[cfg(feature = "kube")]
    pub fn convert<Old, New>(
        self,
        up: impl Fn(Old) -> New + Send + Sync + 'static,
        down: impl Fn(New) -> Old + Send + Sync + 'static,
    ) -> ApiServer
    where
        Old: kube::Resource<DynamicType = ()> + Serialize + serde::de::DeserializeOwned + 'static,
        New: kube::Resource<DynamicType = ()> + Serialize + serde::de::DeserializeOwned + 'static,
    {
        ApiServer { kinds: self.kinds.convert(up, down), ..self }
    }

    /// Adds an action subresource to a kind. See [`Kinds::action`].
    #[cfg(feature = "kube")]
    pub fn action<K, R>(
        self,
        name: impl Into<String>,
        action: impl Fn(Invocation<K>) -> R + Send + Sync + 'static,
    ) -> ApiServer
    where
        K: kube::Resource<DynamicType = ()> + serde::de::DeserializeOwned + Send + 'static,
        R: Future<Output = std::result::Result<Value, Refused>> + Send + 'static,
    {
        ApiServer { kinds: self.kinds.action(name, action), ..self }
    }

    /// Adds a kind whose objects the application provides. See [`Kinds::serve`].
    ///
    /// A `resourceVersion` of such a kind is valid only on the member that issued it, until that member restarts. A
    /// watch with any other version gets a 410, and clients list again. These objects cannot own stored objects.
    #[cfg(feature = "kube")]
    pub fn serve<K>(self, source: impl Source<K>) -> ApiServer
    where
        K: kube::Resource<DynamicType = ()>
            + kube::CustomResourceExt
            + Serialize
            + serde::de::DeserializeOwned
            + Send
            + 'static,
    {
        ApiServer { kinds: self.kinds.serve(source), ..self }
    }

    /// Adds an admission rule for all kinds. See [`Kinds::admit_all`].
    pub fn admit_all(self, rule: impl Admit<Value>) -> ApiServer {
        ApiServer { kinds: self.kinds.admit_all(rule), ..self }
    }
}

impl From<ApiServer> for Module {
    fn from(api: ApiServer) -> Module {
        let status_routes = Resources::at("apiserver/1.0")
            .endpoint(Endpoint::new("address").get(action(address_show).proxy_target()))
            .endpoint(
                Endpoint::new("certificates")
                    .get(action(user_removal::certificates_list).access(Access::group("admins"))),
            )
            .endpoint(Endpoint::new("endpoint").get(action(endpoint::endpoint_show).proxy_target()))
            .endpoint(Endpoint::new("kinds").get(kinds_list))
            .endpoint(Endpoint::new("signing-key").post(action(signing_key_rotate).access(Access::group("admins"))));
        let mut paths: Vec<String> = api.resources.iter().flat_map(Resources::paths).collect();
        paths.retain(|path| !path.ends_with('/'));
        let mut service = Service::new(api.limits, api.builtin, paths.clone(), api.is_bare, api.settings.clone());
        service.features = api.features;
        let mistakes =
            api.audit.mistakes.iter().cloned().chain(api.settings.host.iter().filter_map(HostCluster::mistake));
        let module = mistakes.fold(Module::new(ApiServer::MODULE), Module::reject_setting);
        let module = objects::access_queries().into_iter().fold(module, Module::stable_access_query);
        let auth_filter = Arc::new(AuthFilter::new(service, api.audit, api.authenticate, api.authorize));
        let rejected = api.limits.body_bytes.saturating_mul(REJECTED_FACTOR);
        let mut module = member_tasks::add(module, &auth_filter)
            .schema(objects::schema())
            .serves_schema_since(objects::SERVED_SINCE)
            .credential_table("apiserver_keys")
            .credential_table("apiserver_certificates")
            .on_user_removal(user_removal::withdraw)
            .history(&auth_filter.service.history.recent)
            .shared(auth_filter.clone())
            .part(Arc::new(api.kinds))
            .take_parts::<Kinds>(move |kinds| {
                auth_filter.check_settings()?;
                application_routes::check_paths(&paths)?;
                application_kinds::check(kinds, api.builtin)
            })
            .leader_task("apiserver.kinds", |state| with_setup(state, release))
            .leader_task("apiserver.collector", |state| with_setup(state, collect))
            .leader_task("apiserver.accounts", |state| with_setup(state, provide_accounts))
            .leader_task("apiserver.roles", |state| with_setup(state, maintain_roles))
            .leader_task("apiserver.statuses", |state| with_setup(state, write_statuses))
            .job("apiserver.events", EVENTS_INTERVAL, garbage_collector::expire_events)
            .measure(measure)
            .pem_files(api.settings.client_ca.clone())
            .server("apiserver.address", Server::core_api().serve_unix().resources(status_routes));
        if api.settings.host.is_some() {
            module =
                module.job("apiserver.namespaces", NAMESPACES_INTERVAL, garbage_collector::delete_unused_namespaces);
        }
        match api.server {
            Some(server) => {
                let server = api.settings.configure(server);
                let routes = api.resources.into_iter().map(|own| application_routes::protect(own, false));
                let all = [resources(rejected)].into_iter().chain(routes);
                let layered = all.map(|resources| api.layers.0.iter().fold(resources, |inner, layer| layer(inner)));
                module.server(SERVER, layered.fold(server, AdditionalServer::resources))
            }
            None => module,
        }
    }
}

/// `rejected` is the size from which on a body is not read.
fn resources(rejected: usize) -> Resources {
    let endpoint = |path: &str| {
        let response = || {
            let action = action(serve).reads_query().access(requester::access());
            action.body_limit(rejected).errors(daemon_errors::answer)
        };
        Endpoint::new(path).get(response()).post(response()).put(response()).patch(response()).delete(response())
    };
    Resources::at("").allowed_during_shutdown().endpoint(endpoint("")).endpoint(endpoint("{*path}"))
}

async fn serve(
    state: State,
    Shared(auth_filter): Shared<AuthFilter>,
    caller: Caller,
    address: ClientAddress,
    mut request: Request,
) -> microcluster::axum::response::Response {
    request.extensions_mut().insert(address);
    auth_filter.serve(state, &caller, request).await
}

/// Runs a leader task again from its start after each restore, which replaces what it has installed, and can remove its
/// tables until they are migrated.
async fn with_setup<F: Future<Output = Result<()>>>(state: State, task: fn(State) -> F) -> Result<()> {
    state.repeat_after_restores(|| task(state.clone())).await
}

/// Deletes what has lost its owners or its namespace.
async fn collect(state: State) -> Result<()> {
    let Some(auth_filter) = state.shared::<AuthFilter>().filter(|auth_filter| !auth_filter.service.is_bare) else {
        return Ok(());
    };
    auth_filter.kinds(&state);
    let AuthFilter { service, rbac, .. } = &*auth_filter;
    garbage_collector::collect(&service.registry, service.features, &state, rbac.host.is_some()).await
}

/// Writes the status of quotas, policies and requests for certificates.
async fn write_statuses(state: State) -> Result<()> {
    let has_kinds = |service: &Service| service.registry.builtin == Builtin::Kubernetes && !service.is_bare;
    let Some(auth_filter) = state.shared::<AuthFilter>().filter(|auth_filter| has_kinds(&auth_filter.service)) else {
        return Ok(());
    };
    auth_filter.kinds(&state);
    until_cancelled(&state, status_controller::write(&auth_filter.service, &state)).await
}

/// Stores the effective rules of the cluster roles.
async fn maintain_roles(state: State) -> Result<()> {
    let Some(auth_filter) = state.shared::<AuthFilter>().filter(|auth_filter| !auth_filter.service.is_bare) else {
        return Ok(());
    };
    auth_filter.kinds(&state);
    state.cancellation().run_until_cancelled(role_controller::maintain(&auth_filter.rbac, &state)).await.transpose()?;
    Ok(())
}

/// Gives each namespace a service account, and creates the service and the priority classes that Kubernetes has.
async fn provide_accounts(state: State) -> Result<()> {
    let Some(auth_filter) = state.shared::<AuthFilter>() else { return Ok(()) };
    if auth_filter.service.registry.builtin == Builtin::Kubernetes {
        let store = objects::Store::new(state.database()?);
        tokio::try_join!(services::provide_kubernetes(&store), priority_classes::provide_system(&store))?;
    }
    // The namespaces of an aggregated server stand for those of the host, which has the accounts.
    if auth_filter.service.is_bare || auth_filter.rbac.host.is_some() {
        return Ok(());
    }
    let store = objects::Store::new(state.database()?);
    until_cancelled(&state, service_accounts::provide_defaults(&store, || endpoint::root_certificates(&state))).await
}

/// Runs a controller for as long as this member runs the jobs.
async fn until_cancelled(state: &State, controller: impl Future<Output = api_error::Result<()>>) -> Result<()> {
    let ended = state.cancellation().run_until_cancelled(controller).await;
    ended.unwrap_or(Ok(())).map_err(|failure| Error::unavailable(failure.to_string()))
}

/// Adds what the metrics show of this moment.
async fn measure(state: State, into: Metrics) -> Result<()> {
    if let Some(auth_filter) = state.shared::<AuthFilter>() {
        let (reads, writes) = auth_filter.service.places.taken();
        show_inflight(&into, reads, writes);
    }
    Ok(())
}

/// Adds the definitions of this release to the cluster, as soon as all members have them.
async fn release(state: State) -> Result<()> {
    let Some(auth_filter) = state.shared::<AuthFilter>() else { return Ok(()) };
    let failed = |failure: api_error::ApiError| Error::unavailable(failure.to_string());
    let mut descriptions = BTreeMap::new();
    loop {
        let waiting = auth_filter.kinds(&state).install(&auth_filter.service, &state).await.map_err(failed)?;
        if waiting.is_empty() {
            return Ok(());
        }
        if waiting != descriptions {
            tracing::info!(?waiting, "new CRDs will be installed once all members have them");
            descriptions = waiting;
        }
        tokio::select! {
            () = state.cancelled() => return Ok(()),
            () = tokio::time::sleep(RELEASE_INTERVAL) => {}
        }
    }
}

/// GET /apiserver/1.0/address: where the API server of a member listens now.
async fn address_show(state: State) -> Result<Json<Address>> {
    Ok(Json(listen_address(&state).ok_or_else(|| Error::not_found("this member has no API server"))?))
}

/// POST /apiserver/1.0/signing-key: replaces the key for service account tokens, which revokes all of them.
async fn signing_key_rotate(state: State) -> Result<Json<()>> {
    objects::Store::new(state.database()?).replace_key(rand::random()).await?;
    tracing::info!("rotated the signing key for service account tokens");
    Ok(Json(()))
}

/// GET /apiserver/1.0/kinds: the definitions that this daemon brings along, each with its digest.
async fn kinds_list(state: State, Shared(auth_filter): Shared<AuthFilter>) -> Json<BTreeMap<String, String>> {
    Json(auth_filter.kinds(&state).digests())
}
