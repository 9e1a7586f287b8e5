//! Authenticates and authorizes every request, whether it comes from the network or from an in-process client.

use std::sync::{Arc, OnceLock};

use futures_util::StreamExt as _;
use microcluster::axum::body::Body;
use microcluster::axum::extract::{FromRequestParts as _, Request};
use microcluster::axum::http::header::AUTHORIZATION;
use microcluster::axum::http::request::Parts;
use microcluster::axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use microcluster::axum::response::{IntoResponse as _, Response};
use microcluster::{Caller, ClientAddress, ClientCertificates, Disconnect, Revocation, State};
use microcluster_db::internal::Authorization;
use serde::Deserialize as _;
use serde_json::Value;

use crate::ApiServer;
use crate::auth::admission_rules::Admission;
use crate::auth::audit::{AuditPolicy, NotAllowed};
use crate::auth::client_ca::ClientCaFile;
use crate::auth::custom_auth::{Authenticate, Authorize};
use crate::auth::host_cluster::Host;
use crate::auth::non_resource_action::NonResourceAction;
use crate::auth::rbac::{Action, Rbac, Review, Roles, complete_review};
use crate::auth::requester::Requester;
use crate::server::application_kinds::ApplicationKinds;
use crate::server::auth_chain::{Admitted, CheckedAt, Checks, Identity, Proof, explain_denial};
use crate::server::dispatch::{self, Service};
use crate::server::health::health;
use crate::server::websocket::Socket;
use crate::store::objects::{NAMESPACES, Store};
use crate::store::service_accounts;
use crate::wire::api_error::{ApiError, Result};
use crate::wire::object::text;
use crate::wire::offload;
use crate::wire::request::{
    Encoding, Parameters, Path, ResourcePath, check_plain, media_type, parse_object, read_body,
};
use crate::wire::response::{ApiResponse, add_warnings, respond};
use crate::wire::waiting_client::WaitingClient;

/// Clients that find these headers know that the server limits requests itself, and send theirs without delay. In
/// Kubernetes, their values name the rules that limit a request.
const LIMITED: [HeaderName; 2] = [
    HeaderName::from_static("x-kubernetes-pf-flowschema-uid"),
    HeaderName::from_static("x-kubernetes-pf-prioritylevel-uid"),
];
const ONE_LIMIT: HeaderValue = HeaderValue::from_static("00000000-0000-4000-8000-000000000001");

/// In the extensions of a request from this process: its user, who has signed in before.
#[derive(Clone, Debug)]
#[cfg_attr(not(any(feature = "kube", feature = "test-server")), allow(dead_code))]
pub(crate) struct Authenticated(pub Arc<Requester>);

/// What all requests of a daemon share.
#[derive(Debug)]
pub(crate) struct AuthFilter {
    pub service: Service,
    audit: AuditPolicy,
    pub checks: Arc<Checks>,
    pub rbac: Arc<Rbac>,
    kinds: OnceLock<ApplicationKinds>,
}

/// A requester's share of the daemon's request slots, memory and write turns.
struct Share {
    state: State,
    client: (bool, String),
    is_elsewhere: bool,
}

impl AuthFilter {
    pub fn new(
        service: Service,
        audit: AuditPolicy,
        authenticate: Option<Authenticate>,
        authorize: Option<Authorize>,
    ) -> AuthFilter {
        let (builtin, history) = (service.registry.builtin, service.history.recent.clone());
        let host = service.settings.host.clone().map(Host::new).map(Arc::new);
        let client_ca = service.settings.client_ca.clone().map(ClientCaFile::new).map(Arc::new);
        let rbac = Arc::new(Rbac::new(builtin, authorize, host));
        let audiences = service.settings.audiences.clone();
        let checks = Arc::new(Checks { builtin, authenticate, client_ca, audiences, rbac: rbac.clone(), history });
        AuthFilter { service, audit, checks, rbac, kinds: OnceLock::new() }
    }

    /// Checks the builder's settings when the daemon starts, and loads the client CA.
    pub fn check_settings(&self) -> Result<(), String> {
        self.service.settings.check()?;
        self.service.exposure.check()?;
        self.checks.client_ca.iter().try_for_each(|file| file.reload())
    }

    /// Responds to a request.
    pub async fn serve(&self, state: State, caller: &Caller, request: Request) -> Response {
        let (mut parts, body) = request.into_parts();
        let is_elsewhere = parts.extensions.get::<NonResourceAction>().is_some_and(|own| own.is_elsewhere);
        let socket = Socket::of(&mut parts).await;
        let mut response = offload::spare(self.pass(state, caller, parts, body)).await;
        if let Some(socket) = socket {
            response = socket.send(response);
        }
        if !is_elsewhere {
            LIMITED.into_iter().for_each(|name| drop(response.headers_mut().insert(name, ONE_LIMIT)));
        }
        response
    }

    async fn pass(&self, state: State, caller: &Caller, mut parts: Parts, body: Body) -> Response {
        let own = parts.extensions.get::<NonResourceAction>();
        let path = if own.is_some() { Path::Unknown } else { Path::parse(parts.uri.path()) };
        // The registry needs the conversions of the application before it reads a definition.
        self.kinds(&state);
        if path == Path::Health {
            let parameters = Parameters::parse(parts.uri.query(), &parts.headers);
            let response = health(&state, caller, parts.uri.path(), &parameters).await;
            return respond(Ok(response), Encoding::Json, &parts.headers);
        }
        parts.extensions.insert(CheckedAt::recently(&state, &self.rbac));
        if !parts.method.is_safe() {
            let disconnect = Disconnect::from_request_parts(&mut parts, &()).await.ok();
            parts.extensions.insert(WaitingClient::new(disconnect));
        }
        let known = parts.extensions.get::<Authenticated>().map(|user| Requester::clone(&user.0));
        let own = match known {
            Some(user) => Ok(Identity { user, proof: Proof::Given }),
            None => {
                let chain = match self.checks.has_authorities() {
                    // In-process clients have no connection.
                    true => ClientCertificates::from_request_parts(&mut parts, &()).await.unwrap_or_default(),
                    false => ClientCertificates::default(),
                };
                self.checks.authenticate(&state, caller, &chain, &parts.headers).await
            }
        };
        let own = match own {
            Ok(own) => own,
            // As in Kubernetes, clients without credentials may read the version.
            Err(failure)
                if path == Path::Version && failure.code == StatusCode::FORBIDDEN && is_anonymous(caller, &parts) =>
            {
                return dispatch::serve(&self.service, &state, path, parts, body).await;
            }
            // The daemon writes the line into the audit log, and not too many of them.
            Err(failure) => return reject(failure, &parts),
        };
        // The daemon has charged the request to its own users already.
        let share = Share::of(&own.user, &state, &parts).filter(|_| !matches!(own.proof, Proof::Daemon));
        match share {
            Some(share) => share.charge(Box::pin(self.audited(state, (caller, own), path, parts, body))).await,
            None => self.audited(state, (caller, own), path, parts, body).await,
        }
    }

    /// Handles the request of an authenticated user, and writes it to the audit log if the policy says so.
    async fn audited(
        &self,
        state: State,
        (caller, own): (&Caller, Identity),
        path: Path,
        parts: Parts,
        mut body: Body,
    ) -> Response {
        let action = Action::of(&parts, &path);
        let is_proxied = matches!((&own.proof, &self.rbac.host), (Proof::External(chain), Some(host))
            if host.claims_proxy(chain, &parts.headers));
        let Some(mut audited) = self.audit.begin(&state, &own.user, &action, &path, &parts, is_proxied) else {
            return self.answer(state, (caller, own), action, path, parts, body).await;
        };
        if audited.wants_body() {
            let bytes = match read_body(&parts.headers, body, &self.service.limits).await {
                Ok(bytes) => bytes,
                Err(failure) => return audited.end(reject(failure, &parts)).await,
            };
            audited.add_body(&parts.headers, &bytes);
            body = bytes.into();
        }
        audited.end(self.answer(state, (caller, own), action, path, parts, body).await).await
    }

    /// Responds to a request of a user who has signed in.
    async fn answer(
        &self,
        state: State,
        (caller, own): (&Caller, Identity),
        action: Action,
        path: Path,
        parts: Parts,
        body: Body,
    ) -> Response {
        let is_elsewhere = parts.extensions.get::<NonResourceAction>().is_some_and(|own| own.is_elsewhere);
        if is_elsewhere && Roles::default().allow(&Requester::new("", []), &action) {
            let message = format!("all users may read {}, so RBAC cannot protect it", parts.uri.path());
            return reject(ApiError::internal(message), &parts);
        }
        let user = match self.checks.authorize(&state, &own.user, &parts.headers, &action, None).await {
            Ok(user) => user,
            Err(failure) => {
                let mut response = reject(failure, &parts);
                response.extensions_mut().insert(NotAllowed);
                return response;
            }
        };
        // As in Kubernetes, the request counts against the impersonated user.
        let share = if user.name == own.user.name { None } else { Share::of(&user, &state, &parts) };
        match share {
            Some(share) => {
                share.charge(Box::pin(self.authorized(state, (caller, own, user), action, path, parts, body))).await
            }
            None => self.authorized(state, (caller, own, user), action, path, parts, body).await,
        }
    }

    /// Handles a request that `user` may make.
    async fn authorized(
        &self,
        state: State,
        (caller, own, user): (&Caller, Identity, Requester),
        action: Action,
        path: Path,
        mut parts: Parts,
        body: Body,
    ) -> Response {
        let own_action = parts.extensions.get::<NonResourceAction>().map(|own| own.is_elsewhere);
        if self.checks.is_permanent(caller, &own, &parts.headers) {
            return self.handle(state, user, action, path, parts, body).await;
        }
        let is_watch = action.verb == "watch";
        // Other reads respond from one snapshot and finish.
        let can_last = own_action.is_some() || is_watch || !parts.method.is_safe();
        // Missing if no listener of the daemon has received this request.
        let revocation = Revocation::from_request_parts(&mut parts, &()).await.ok();
        let authorization = match (Authorization::current(), &revocation) {
            (Some(authorization), Some(_)) => authorization,
            (enclosing, _) => Authorization::within(enclosing.into_iter().collect()),
        };
        let (checks, headers, caller) = (self.checks.clone(), parts.headers.clone(), caller.clone());
        let admitted =
            Admitted { checks, state: state.clone(), caller, headers, identity: own, action: action.clone() };
        let mut revoked = can_last.then(|| Box::pin(admitted.clone().revoked()));
        if let Some(requirement) = admitted.requirement(parts.extensions.get().copied().unwrap_or_default()) {
            authorization.require(requirement);
        }
        if let Some(revocation) = revocation
            && let Some(revoked) = revoked.take()
        {
            let authorization = authorization.clone();
            revocation.revoke_when(async move { authorization.deny(revoked.await) });
        }
        // The daemon does not see the events of an in-process watch, so it cannot confirm them.
        let in_process_watch = revoked.filter(|_| is_watch);
        let needs_barrier = in_process_watch.is_some();
        let handled = Box::pin(async {
            if needs_barrier
                && let Ok(database) = state.database()
                && let Err(error) = database.linearize().await
            {
                return reject(error.into(), &parts);
            }
            self.handle(state, user, action, path, parts, body).await
        });
        let response = authorization.clone().scope(handled).await;
        if let Some(failure) = explain_denial(&authorization, response.status()).filter(|_| own_action != Some(true)) {
            return respond(Err(failure), Encoding::Json, &HeaderMap::new());
        }
        match in_process_watch.filter(|_| response.status() == StatusCode::OK) {
            Some(revoked) => response.map(|body| Body::from_stream(body.into_data_stream().take_until(revoked))),
            None => response,
        }
    }

    /// Passes an authorized request to the application or to its verb.
    async fn handle(
        &self,
        state: State,
        user: Requester,
        action: Action,
        path: Path,
        mut parts: Parts,
        body: Body,
    ) -> Response {
        if let Some(own_action) = parts.extensions.remove::<NonResourceAction>() {
            parts.extensions.insert(user);
            return dispatch::run(&self.service, &state, own_action, parts, body).await;
        }
        let Path::Resource(resource) = &path else {
            // Discovery depends on the user.
            parts.extensions.insert(user);
            return dispatch::serve(&self.service, &state, path, parts, body).await;
        };
        if let Some(reason) = self.service.exposure.hides(user.is_from_host, &resource.group, &resource.plural) {
            let answer = dispatch::nothing(&format!("{}: {reason}", parts.uri.path()));
            return respond(Ok(answer), Encoding::Json, &parts.headers);
        }
        if self.rbac.host.is_some()
            && !parts.method.is_safe()
            && let Err(failure) = Box::pin(prepare_aggregated_write(&state, &parts.method, resource)).await
        {
            return reject(failure, &parts);
        }
        if let Some(review) = Review::at(resource) {
            let answer = Box::pin(self.review(&state, &user, review, resource, &parts, body)).await;
            return respond(answer, Encoding::Json, &parts.headers);
        }
        let kinds = self.kinds(&state);
        if let Err(failure) = kinds.provide(&self.service, &state, resource).await {
            return reject(failure, &parts);
        }
        let admission = Arc::new(Admission {
            state: state.clone(),
            user,
            action,
            subresource: resource.subresource.clone(),
            rules: kinds.rules.clone(),
            actions: kinds.actions.clone(),
            rbac: self.rbac.clone(),
            remarks: Arc::default(),
        });
        parts.extensions.insert(admission.clone());
        let mut response = dispatch::serve(&self.service, &state, path, parts, body).await;
        let remarks = std::mem::take(&mut *admission.remarks.lock());
        add_warnings(response.headers_mut(), &remarks.warnings);
        if !remarks.annotations.is_empty() {
            response.extensions_mut().insert(remarks);
        }
        response
    }

    async fn review(
        &self,
        state: &State,
        user: &Requester,
        review: Review,
        path: &ResourcePath,
        parts: &Parts,
        body: Body,
    ) -> Result<ApiResponse> {
        if parts.method != Method::POST {
            return Err(ApiError::method_not_allowed(format!("{} can only be created", path.plural)));
        }
        check_plain(&parts.headers)?;
        let body = read_body(&parts.headers, body, &self.service.limits).await?;
        let document = parse_object(media_type(&parts.headers), &body)?;
        let namespace = path.namespace.as_deref();
        let owner = match review {
            Review::Token => owner_of_token(state, &document.value, &self.checks.audiences).await?,
            _ => None,
        };
        let response = complete_review(&self.rbac, state, user, review, namespace, document.value, owner).await?;
        Ok(ApiResponse { status: StatusCode::CREATED, ..ApiResponse::ok(response) })
    }

    /// The kinds that the modules of this daemon bring along.
    pub fn kinds(&self, state: &State) -> &ApplicationKinds {
        self.kinds.get_or_init(|| {
            let kinds = ApplicationKinds::of(state, self.service.limits.history);
            self.service.registry.describe(kinds.additions.clone());
            self.rbac.describe(kinds.namespaced());
            kinds
        })
    }
}

impl Share {
    /// `None` for an in-process request, which is a part of the request or the task that makes it.
    fn of(user: &Requester, state: &State, parts: &Parts) -> Option<Share> {
        parts.extensions.get::<ClientAddress>()?;
        let is_elsewhere = parts.extensions.get::<NonResourceAction>().is_some_and(|own| own.is_elsewhere);
        Some(Share { state: state.clone(), client: user.share(), is_elsewhere })
    }

    /// Runs the rest of a request, unless the share is used up.
    async fn charge(self, rest: impl Future<Output = Response>) -> Response {
        match self.state.on_behalf_of((ApiServer::MODULE, self.client), rest).await {
            Ok(response) => response,
            Err(error) if self.is_elsewhere => error.into_response(),
            Err(error) => respond(Err(error.into()), Encoding::Json, &HeaderMap::new()),
        }
    }
}

/// Keeps this server from deleting objects whose namespaces and owners belong to the host.
async fn prepare_aggregated_write(state: &State, method: &Method, path: &ResourcePath) -> Result<()> {
    if method == Method::DELETE && path.group.is_empty() && path.plural == NAMESPACES {
        return Err(ApiError::method_not_allowed(
            "this server is aggregated; delete the namespace in its host cluster",
        ));
    }
    // For each write, because a restore can remove the mark.
    Store::new(state.database()?).mark_aggregated().await
}

fn is_anonymous(caller: &Caller, parts: &Parts) -> bool {
    *caller == Caller::Anonymous && !parts.headers.contains_key(AUTHORIZATION)
}

/// Whose token a review is about, and for which audiences it is.
async fn owner_of_token(
    state: &State,
    review: &Value,
    configured: &[String],
) -> Result<Option<(Requester, Vec<String>)>> {
    let token = text(review, "/spec/token");
    let audiences = Vec::<String>::deserialize(&review["spec"]["audiences"]).unwrap_or_default();
    let audiences = if audiences.is_empty() { configured.to_vec() } else { audiences };
    if let Some(user) = state.find_user_of_token(token).await? {
        let audiences = match configured {
            [] => service_accounts::own_audiences(&audiences),
            _ => audiences.into_iter().filter(|audience| configured.contains(audience)).collect(),
        };
        return Ok((!audiences.is_empty()).then_some((Requester::of(&Caller::User(user))?, audiences)));
    }
    let owner = service_accounts::owner(&Store::new(state.database()?), token, &audiences).await?;
    Ok(owner.map(|owner| (owner.user, owner.audiences)))
}

/// The response to a request that is rejected, in the form that the clients of its server know.
fn reject(failure: ApiError, parts: &Parts) -> Response {
    match parts.extensions.get::<NonResourceAction>() {
        Some(NonResourceAction { is_elsewhere: true, .. }) => microcluster::Error::from(failure).into_response(),
        _ => respond(Err(failure), Encoding::Json, &parts.headers),
    }
}
