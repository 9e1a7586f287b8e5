//! Parses each request and dispatches it to the module that implements its verb.

mod discover;

use std::sync::Arc;
use std::time::{Duration, Instant};

use microcluster::State;
use microcluster::axum::body::Body;
use microcluster::axum::http::request::Parts;
use microcluster::axum::http::{self, Method, StatusCode};
use microcluster::axum::response::Response;
use serde_json::Value;

use crate::auth::admission_rules::Admission;
use crate::auth::non_resource_action::NonResourceAction;
use crate::auth::object_action::{Invocation, ObjectAction};
use crate::auth::requester::Requester;
use crate::kind::crd::{Builtin, Kind, Write};
use crate::kind::table_output;
use crate::server::settings::Settings;
use crate::store::kinds::pods::PODS;
use crate::store::kinds::{services, signing_requests};
use crate::store::objects::{ACCOUNTS, Freshness, NAMESPACES, ObjectHistory, Store, history};
use crate::store::service_accounts::create_token;
use crate::verb::kind_registry::Registry;
use crate::verb::kind_visibility::Exposure;
use crate::verb::list::{columns, list};
use crate::verb::served_version::Served;
use crate::verb::watch::watch;
use crate::verb::write::admission::{Admitter, Configurations};
use crate::verb::write::{self, Features, Patch, Subresource, Target, WriteQueues};
use crate::wire::api_error::{ApiError, Result};
use crate::wire::limits::{Limits, Slots};
use crate::wire::metrics::{RequestLabels, Requests};
use crate::wire::protobuf;
use crate::wire::request::{
    Accept, DeleteOptions, Document, Encoding, Form, Parameters, Path, ResourcePath, WriteParameters, delete_options,
    media_type, parse_object, read_body,
};
use crate::wire::response::{ApiResponse, Content, Written, respond};
use crate::wire::waiting_client::WaitingClient;

/// What the requests of a daemon share.
#[derive(Debug)]
pub(crate) struct Service {
    pub registry: Arc<Registry>,
    /// Whether the server does only what `kube-apiserver` does alone: no controllers, and no implicit namespaces.
    pub is_bare: bool,
    pub features: Features,
    configurations: Configurations,
    pub limits: Limits,
    pub places: Slots,
    write_queues: Arc<WriteQueues>,
    /// The history that the daemon has to run for the watches.
    pub history: ObjectHistory,
    requests: Requests,
    paths: Vec<String>,
    pub settings: Settings,
    pub exposure: Exposure,
}

impl Service {
    /// `paths` are those of the application's own resources.
    pub fn new(limits: Limits, builtin: Builtin, paths: Vec<String>, is_bare: bool, settings: Settings) -> Service {
        let (registry, places) = (Arc::new(Registry::new(builtin)), Slots::new(&limits));
        let (configurations, requests) = (Configurations::default(), Requests::default());
        let (history, exposure) = (history(limits.history), Exposure::new(settings.disabled.clone()));
        let features = Features::default();
        Service {
            registry,
            is_bare,
            features,
            configurations,
            limits,
            places,
            write_queues: Arc::default(),
            history,
            requests,
            paths,
            settings,
            exposure,
        }
    }

    /// Does the work of a request that is no watch, if there is a place for it.
    async fn limit<T>(
        &self,
        method: &Method,
        user: Option<(bool, String)>,
        timeout: Option<Duration>,
        work: impl Future<Output = T>,
    ) -> Result<T> {
        let time = self.limits.request_time.min(timeout.unwrap_or(Duration::MAX));
        let late = |_| {
            let outcome = if method.is_safe() { "" } else { " and may still be applied; check before you retry" };
            ApiError::timeout(format!("the request took more than {} s{outcome}", time.as_secs_f64()))
        };
        self.places.hold(method, user, tokio::time::timeout(time, work)).await?.map_err(late)
    }

    /// Whether the path is that of a kind with messages in protobuf.
    fn has_protobuf(&self, path: &Path) -> bool {
        let Path::Resource(path) = path else { return false };
        self.registry.builtin.find(&path.group, &path.plural).is_some_and(|kind| kind.object_type().is_some())
    }
}

/// A request without its body.
struct Request<'a> {
    parts: &'a Parts,
    parameters: Parameters,
    accept: Accept,
    store: Store,
    service: &'a Service,
    state: &'a State,
    is_watch: bool,
}

/// Responds to one request. The caller may do what it asks for.
pub(crate) async fn serve(service: &Service, state: &State, path: Path, parts: Parts, body: Body) -> Response {
    let begun = Instant::now();
    let accept = Accept::parse(&parts.headers, service.has_protobuf(&path));
    let encoding = accept.as_ref().map_or(Encoding::Json, |accept| accept.encoding);
    // The metrics and the documents of OpenAPI have types of their own.
    let has_own_type = matches!(path, Path::Metrics | Path::OpenApiV2 | Path::OpenApiV3 | Path::OpenApiV3Group(..));
    let answer = match accept {
        Err(failure) if !has_own_type => Err(failure),
        accept => answer(service, state, &parts, &path, accept.unwrap_or(Accept::JSON), body).await,
    };
    let response = respond(answer, encoding, &parts.headers);
    let is_known = |path: &ResourcePath| service.registry.is_known(state, &path.group, &path.plural);
    let subject = RequestLabels::new(&parts.method, &path, is_watch(&parts, &path), is_known);
    service.requests.note(state.metrics(), subject, response.status(), begun);
    response
}

fn reinstalling(resource: &str) -> ApiError {
    ApiError::unavailable(format!(
        "the CRD {resource} is being installed again after a restore; retry, and see `microctl status` if this persists"
    ))
}

/// Whether the request follows the objects of a kind.
fn is_watch(parts: &Parts, path: &Path) -> bool {
    match path {
        Path::Resource(ResourcePath { name: None, is_watch, .. }) if parts.method == Method::GET => {
            *is_watch || Parameters::parse(parts.uri.query(), &parts.headers).flag("watch")
        }
        _ => false,
    }
}

async fn answer(
    service: &Service,
    state: &State,
    parts: &Parts,
    path: &Path,
    accept: Accept,
    body: Body,
) -> Result<ApiResponse> {
    let store = Store::new(state.database()?).with_admission(parts.extensions.get::<Arc<Admission>>().cloned());
    let mut parameters = Parameters::parse(parts.uri.query(), &parts.headers);
    if let Path::Resource(ResourcePath { watched: Some(name), .. }) = path {
        parameters.select_name(name);
    }
    let is_watch = is_watch(parts, path);
    let request = Request { parts, parameters, accept, store, service, state, is_watch };
    if is_watch {
        return request.answer(path, body).await;
    }
    // Whether a write stops at its timeout depends on its kind.
    let timeout = request.parameters.timeout()?.filter(|_| parts.method.is_safe());
    let user = parts.extensions.get::<Arc<Admission>>().map(|admission| &admission.user);
    let user = user.or(parts.extensions.get::<Requester>()).map(Requester::share);
    service.limit(&parts.method, user, timeout, request.answer(path, body)).await?
}

/// Runs an action of the application on a path that is no object. The caller may use it.
pub(crate) async fn run(
    service: &Service,
    state: &State,
    action: NonResourceAction,
    parts: Parts,
    body: Body,
) -> Response {
    if action.is_elsewhere {
        return action.next.run(http::Request::from_parts(parts, body)).await;
    }
    let (begun, method, headers) = (Instant::now(), parts.method.clone(), parts.headers.clone());
    let user = parts.extensions.get::<Requester>().map(Requester::share);
    let answer = service.limit(&method, user, None, action.next.run(http::Request::from_parts(parts, body))).await;
    let response = answer.unwrap_or_else(|failure| respond(Err(failure), Encoding::Json, &headers));
    let subject = RequestLabels::new(&method, &Path::Unknown, false, |_| false);
    service.requests.note(state.metrics(), subject, response.status(), begun);
    response
}

impl Request<'_> {
    async fn answer(&self, path: &Path, body: Body) -> Result<ApiResponse> {
        if let Path::Resource(resource) = path {
            return self.resource(resource, body).await;
        }
        if self.parts.method != Method::GET && self.parts.method != Method::HEAD {
            let message = format!("{} is not allowed on {}", self.parts.method, self.parts.uri.path());
            return Err(ApiError::method_not_allowed(message));
        }
        Box::pin(self.discover(path)).await
    }

    /// A request for objects of a kind.
    async fn resource(&self, path: &ResourcePath, body: Body) -> Result<ApiResponse> {
        let kind = self.service.registry.find(&self.store, &path.group, &path.plural).await?;
        let served = kind.and_then(|kind| Served::new(kind, &path.version));
        let ResourcePath { namespace, name, subresource, .. } = path;
        let Some(served) = served else { return Box::pin(self.not_served(path)).await };
        if served.kind.is_from_backup && !self.parts.method.is_safe() {
            Box::pin(self.check_reinstalled(&served.kind)).await?;
        }
        if path.is_watch && !self.parts.method.is_safe() {
            return Err(self.wrong_method());
        }
        // Lists can have the objects of all namespaces.
        let is_list = name.is_none() && self.parts.method == Method::GET;
        if namespace.is_some() != served.kind.is_namespaced && !(namespace.is_none() && is_list) {
            // Kubernetes knows the path of all its own objects of a kind, but only to read them.
            let is_known = served.kind.is_builtin() && namespace.is_none() && name.is_none();
            return if is_known { Err(self.wrong_method()) } else { Ok(nothing(self.parts.uri.path())) };
        }
        let write = match self.parts.method {
            // An action does what it likes.
            Method::POST if subresource.as_ref().is_some_and(|part| served.kind.actions.contains(part)) => None,
            Method::POST => Some(Write::Create),
            Method::PUT | Method::PATCH => Some(Write::Update),
            Method::DELETE => Some(Write::Delete),
            _ => None,
        };
        if write.is_some_and(|write| !served.kind.takes(write)) {
            let message = format!("{} is not allowed: the application provides these objects", self.parts.method);
            return Err(ApiError::method_not_allowed(message));
        }
        // The application's own code always finishes.
        let is_stored_write = write.is_some() && served.kind.computed.is_none();
        let Some(client) = is_stored_write.then(|| self.parts.extensions.get::<WaitingClient>()).flatten() else {
            return self.served(path, served, write, self.store.clone(), body).await;
        };
        let client = client.with_timeout(self.parameters.timeout()?);
        // Nothing else would complete the steps that follow the deletion of a CRD, or of its last object.
        let has_later_steps = served.kind.is_definition() || served.kind.is_deleting;
        let work =
            Box::pin(self.served(path, served, write, self.store.clone().for_client(Some(client.clone())), body));
        if has_later_steps { work.await } else { client.limit(work).await }
    }

    /// A request that its kind accepts.
    async fn served(
        &self,
        path: &ResourcePath,
        served: Served,
        write: Option<Write>,
        store: Store,
        body: Body,
    ) -> Result<ApiResponse> {
        let (ResourcePath { name, subresource, .. }, namespace) = (path, path.namespace.clone());
        let objects = self.service.registry.computed(&served.kind.resource);
        let store = objects.into_iter().fold(store, |store, objects| store.with_computed(objects, self.state));
        // Reading an object is what clients do most, and its future is small. Larger ones are on the heap, so that each
        // request does not copy the space for them.
        let admitter = if write.is_some() { self.admitter().await? } else { None };
        let (features, queues) = (self.service.features, write.map(|_| self.service.write_queues.clone()));
        let target =
            Target { store, served, namespace: namespace.clone().unwrap_or_default(), admitter, features, queues };
        let Some(name) = name else { return Box::pin(self.collection(&target, namespace, body)).await };
        let (kind, version) = (&target.served.kind, target.served.version());
        match subresource.as_deref() {
            None => self.object(&target, name, Subresource::Object, body).await,
            Some("finalize") if kind.resource == NAMESPACES => Box::pin(self.finalize(&target, name, body)).await,
            Some("token") if kind.resource == ACCOUNTS => Box::pin(self.token(&target, name, body)).await,
            Some("approval") if kind.resource == signing_requests::REQUESTS && kind.is_builtin() => {
                self.object(&target, name, Subresource::Approval, body).await
            }
            Some("ephemeralcontainers") if kind.resource == PODS => {
                self.object(&target, name, Subresource::EphemeralContainers, body).await
            }
            Some("resize") if kind.resource == PODS => self.object(&target, name, Subresource::Resize, body).await,
            Some(action @ ("binding" | "eviction")) if kind.resource == PODS => {
                Box::pin(self.place_pod(&target, name, action, body)).await
            }
            Some("status") if version.has_status => self.object(&target, name, Subresource::Status, body).await,
            Some("scale") if version.scale.is_some() => Box::pin(self.scale(&target, name, body)).await,
            Some(action) if kind.actions.iter().any(|name| name == action) => {
                Box::pin(self.act(&target, name, action, body)).await
            }
            Some(_) => Ok(nothing(self.parts.uri.path())),
        }
    }

    /// The response for a kind or version that the stored definitions lack.
    async fn not_served(&self, path: &ResourcePath) -> Result<ApiResponse> {
        let resource = format!("{}.{}", path.plural, path.group);
        if !self.service.registry.is_managed(&resource) {
            return Ok(self.no_kind(path));
        }
        // Only a restore removes such a definition, and the leader may have installed it since the lookup.
        let kind = self.service.registry.find(&self.store, &path.group, &path.plural).await?;
        match kind.filter(|kind| Served::new(kind.clone(), &path.version).is_none()) {
            Some(kind) if kind.is_from_backup => self.check_reinstalled(&kind).await?,
            Some(_) => {}
            None => return Err(reinstalling(&resource)),
        }
        Ok(self.no_kind(path))
    }

    /// Fails while a kind from a backup is being replaced by the application's own. A write would lose the fields that
    /// it lacks.
    async fn check_reinstalled(&self, kind: &Kind) -> Result<()> {
        // In this order, because the leader first installs the definition, and then records that.
        let is_replaced = self.store.awaits_reinstallation(&kind.resource).await?
            || self.store.edition(&kind.resource).await?.is_none_or(|edition| edition.version != kind.defined_at);
        if is_replaced { Err(reinstalling(&kind.resource)) } else { Ok(()) }
    }

    /// Says how the server can get a kind that it lacks.
    fn no_kind(&self, path: &ResourcePath) -> ApiResponse {
        let is_switched_off = self.service.registry.builtin.find(&path.group, &path.plural).is_none()
            && Builtin::Kubernetes.find(&path.group, &path.plural).is_some();
        let advice = match is_switched_off {
            true => "start all members with `--kinds kubernetes`",
            false => "`kubectl api-resources` lists the kinds, and a CustomResourceDefinition adds one",
        };
        nothing(&format!("{}: {advice}", self.parts.uri.path()))
    }

    /// The webhooks and policies for a write of a client.
    async fn admitter(&self) -> Result<Option<Arc<Admitter>>> {
        let Service { registry, configurations, is_bare, .. } = self.service;
        let Some(admission) = self.store.admission.clone() else { return Ok(None) };
        // A member that does not serve these kinds still enforces the objects that other members have stored.
        if registry.builtin != Builtin::Kubernetes && !self.store.has_admission_objects().await? {
            return Ok(None);
        }
        let configuration = configurations.current(&self.store).await?;
        let (registry, options) = (registry.clone(), self.parameters.for_admission());
        Ok(Some(Arc::new(Admitter { configuration, registry, admission, options, is_bare: *is_bare })))
    }

    /// Runs an action of the application on an object.
    async fn act(&self, target: &Target, name: &str, action: &str, body: Body) -> Result<ApiResponse> {
        let (kind, options) = (&target.served.kind, self.post_options()?);
        let is_meant = |registered: &&ObjectAction| registered.resource == kind.resource && registered.name == action;
        let admission = target.store.admission.as_ref();
        let found = admission.and_then(|admission| admission.actions.iter().find(is_meant));
        let Some((admission, found)) = admission.zip(found) else { return Ok(nothing(self.parts.uri.path())) };
        let body = read_body(&self.parts.headers, body, &self.service.limits).await?;
        let body =
            if body.is_empty() { Value::Null } else { parse_object(media_type(&self.parts.headers), &body)?.value };
        // The application has one type for the objects.
        let served = Served::stored(kind.clone()).unwrap_or_else(|| target.served.clone());
        let storage = Target { served, ..target.clone() };
        let object = storage.served.show(&storage.read(Freshness::Newest, name).await?)?;
        let (user, state) = (admission.user.clone(), admission.state.clone());
        let done = found.run(Invocation { object, body, user, is_dry_run: options.dry_run, state }).await;
        let answer = done.map_err(|rejected| rejected.into_failure(kind.content(name)))?;
        Ok(ApiResponse { status: StatusCode::CREATED, ..ApiResponse::ok(answer) })
    }

    async fn collection(&self, target: &Target, namespace: Option<String>, body: Body) -> Result<ApiResponse> {
        let (Target { store, served, .. }, headers) = (target, &self.parts.headers);
        let namespace = if served.kind.is_namespaced { namespace } else { Some(String::new()) };
        match self.parts.method {
            Method::GET if self.is_watch => {
                let (history, time) = (&self.service.history, self.service.limits.watch_time);
                watch(store, history, served, namespace, &self.parameters, self.accept, time).await
            }
            Method::GET | Method::HEAD => list(store, served, namespace, &self.parameters, self.accept, headers).await,
            Method::POST => self.create(target, body).await,
            Method::DELETE => {
                let options = write::with_default_policy(&target.served.kind, self.delete_options(body).await?);
                write::delete_collection(target, &self.parameters.for_list()?, &options).await
            }
            _ => Err(ApiError::bad_request("the path must include an object name")),
        }
    }

    async fn object(&self, target: &Target, name: &str, part: Subresource, body: Body) -> Result<ApiResponse> {
        let answer = match self.parts.method {
            Method::GET | Method::HEAD => self.read(target, name).await?,
            // Kubernetes accepts this only for custom kinds.
            Method::POST if part == Subresource::Object && !target.served.kind.is_builtin() => {
                Box::pin(self.create_at_name(target, body)).await?
            }
            Method::PUT => {
                let options = self.parameters.for_write("UpdateOptions")?;
                let document = self.document(body).await?;
                Box::pin(write::replace(target, name, part, options, document)).await?
            }
            Method::PATCH => {
                let patch = self.patch(target, body).await?;
                let options = self.parameters.for_patch(patch.is_apply())?;
                Box::pin(write::patch(target, name, part, options, &patch)).await?
            }
            Method::DELETE if part == Subresource::Object => {
                let options = write::with_default_policy(&target.served.kind, self.delete_options(body).await?);
                return Box::pin(write::delete(target, name, &options)).await;
            }
            _ => return Err(self.wrong_method()),
        };
        let answer = if self.parts.method.is_safe() { answer } else { target.shown(answer).await? };
        self.transform(&target.served, answer)
    }

    /// Changes the finalizers of a namespace, which decide when its deletion ends.
    async fn finalize(&self, target: &Target, name: &str, body: Body) -> Result<ApiResponse> {
        match self.parts.method {
            Method::PUT => write::finalize(target, name, &self.document(body).await?.value).await,
            _ => Err(self.wrong_method()),
        }
    }

    /// Assigns a pod to a node, or evicts it.
    async fn place_pod(&self, target: &Target, name: &str, action: &str, body: Body) -> Result<ApiResponse> {
        let (options, request) = (self.post_options()?, self.document(body).await?.value);
        match action {
            "binding" => write::bind(target, name, options, &request).await,
            _ => write::evict(target, name, options, &request).await,
        }
    }

    /// Makes a token for a service account.
    async fn token(&self, target: &Target, name: &str, body: Body) -> Result<ApiResponse> {
        let (options, request) = (self.post_options()?, self.document(body).await?.value);
        let of = ("authentication.k8s.io/v1", "TokenRequest");
        let request = target.admit_part(of, name, None, &request, options.dry_run).await?;
        let request = self.service.settings.with_default_audiences(request);
        let answer = create_token(&self.store, (target.namespace.as_str(), name), request, options.dry_run).await?;
        Ok(ApiResponse { status: StatusCode::CREATED, ..ApiResponse::ok(answer) })
    }

    async fn create(&self, target: &Target, body: Body) -> Result<ApiResponse> {
        let options = self.parameters.for_write("CreateOptions")?;
        let answer = write::create(target, options, self.document(body).await?).await?;
        self.transform(&target.served, target.shown(answer).await?)
    }

    /// The body names the new object, so a permission for the name in the path is not enough.
    async fn create_at_name(&self, target: &Target, body: Body) -> Result<ApiResponse> {
        if let Some(admission) = &target.store.admission {
            admission.check_without_name().await?;
        }
        self.create(target, body).await
    }

    async fn read(&self, target: &Target, name: &str) -> Result<ApiResponse> {
        let stored = target.read(self.freshness()?, name).await?;
        let warnings = target.served.deprecation().into_iter().collect();
        // Only other forms need the object itself.
        let content = match self.accept {
            Accept::JSON => Content::Json(target.served.text(&stored)?),
            _ => Content::Value(target.served.show(&stored)?),
        };
        Ok(ApiResponse { status: StatusCode::OK, content, warnings })
    }

    async fn scale(&self, target: &Target, name: &str, body: Body) -> Result<ApiResponse> {
        let answer = match self.parts.method {
            Method::GET | Method::HEAD => ApiResponse::ok(write::read_scale(target, name, self.freshness()?).await?),
            Method::PUT => {
                let options = self.parameters.for_write("UpdateOptions")?;
                write::replace_scale(target, name, options, &self.document(body).await?.value).await?
            }
            Method::PATCH => {
                let patch = self.patch(target, body).await?;
                let options = self.parameters.for_patch(patch.is_apply())?;
                write::patch_scale(target, name, options, &patch).await?
            }
            _ => return Err(self.wrong_method()),
        };
        match (answer.content, self.accept.form) {
            (Content::Value(scale), Form::Table(meta)) => {
                let include = self.parameters.include_object()?;
                Ok(ApiResponse { content: Content::Value(write::scale_row(scale, include, meta)), ..answer })
            }
            (content, _) => Ok(ApiResponse { content, ..answer }),
        }
    }

    /// Shows an object in the form that the client asks for.
    fn transform(&self, served: &Served, answer: ApiResponse) -> Result<ApiResponse> {
        let mut object = match answer.content {
            Content::Written(written) if !matches!(self.accept.form, Form::Object | Form::Groups(_)) => written.object,
            Content::Value(object) | Content::Written(Written { object, text: None }) => object,
            _ => return Ok(answer),
        };
        services::hide_unused(&served.kind, &mut object);
        let shown = match self.accept.form {
            Form::Object | Form::Groups(_) => object,
            Form::Metadata(meta) => table_output::metadata_only(&object, meta),
            Form::Table(meta) => {
                table_output::single(object, &columns(served), self.parameters.include_object()?, meta, true)
            }
        };
        Ok(ApiResponse { content: Content::Value(shown), ..answer })
    }

    fn freshness(&self) -> Result<Freshness> {
        Ok(match self.parameters.version()? {
            None => Freshness::Newest,
            Some(0) => Freshness::Any,
            Some(version) => Freshness::Version(version),
        })
    }

    async fn document(&self, body: Body) -> Result<Document> {
        let body = read_body(&self.parts.headers, body, &self.service.limits).await?;
        parse_object(media_type(&self.parts.headers), &body)
    }

    async fn patch(&self, target: &Target, body: Body) -> Result<Patch> {
        let body = read_body(&self.parts.headers, body, &self.service.limits).await?;
        Patch::parse(&target.served.kind, media_type(&self.parts.headers), &body)
    }

    async fn delete_options(&self, body: Body) -> Result<DeleteOptions> {
        let body = read_body(&self.parts.headers, body, &self.service.limits).await?;
        if body.is_empty() {
            return delete_options(&self.parameters.delete_options());
        }
        let document = match media_type(&self.parts.headers) {
            media_type @ ("application/yaml" | protobuf::MEDIA_TYPE) => parse_object(media_type, &body)?,
            // Some clients name another type.
            _ => parse_object("application/json", &body)?,
        };
        let mut options = delete_options(&document.value)?;
        options.dry_run |= delete_options(&self.parameters.delete_options())?.dry_run;
        Ok(options)
    }

    /// The options of a request to a path that allows only POST.
    fn post_options(&self) -> Result<WriteParameters> {
        if self.parts.method == Method::POST {
            self.parameters.for_write("CreateOptions")
        } else {
            Err(self.wrong_method())
        }
    }

    fn wrong_method(&self) -> ApiError {
        ApiError::method_not_allowed(format!("{} is not allowed on this path", self.parts.method))
    }
}

/// Clients that look for a kind take plain text for "there is no such path".
pub(crate) fn nothing(path: &str) -> ApiResponse {
    ApiResponse { status: StatusCode::NOT_FOUND, ..ApiResponse::text(format!("there is nothing at {path}\n")) }
}
