//! An in-process `kube::Client` for this daemon's API server.

use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use kube::client::Body as KubeBody;
use kube::client::retry::RetryPolicy;
use microcluster::axum::body::Body;
use microcluster::axum::http::{Request, Response, StatusCode};
use microcluster::{Caller, State};
use tower::retry::RetryLayer;
use tower::{BoxError, Layer as _, Service};

use crate::auth::requester::Requester;
use crate::server::auth_filter::{AuthFilter, Authenticated};
use crate::wire::api_error::ApiError;
use crate::wire::request::Encoding;
use crate::wire::response::respond;

/// The namespace of a client that names none, as in `kubectl`.
const NAMESPACE: &str = "default";

/// Creates `kube` clients for this daemon's API server. Their requests stay in the process, but go through the same
/// defaulting, admission and validation as network requests.
///
/// ```
/// use kube::{Api, CustomResource};
/// use microcluster::State;
/// use microcluster_apiserver::Kube as _;
/// use schemars::JsonSchema;
/// use serde::{Deserialize, Serialize};
///
/// #[derive(CustomResource, Clone, Debug, Serialize, Deserialize, JsonSchema)]
/// #[kube(group = "fleet.example", version = "v1", kind = "Host")]
/// struct HostSpec {
///     zone: String,
/// }
///
/// async fn hosts_count(state: &State) -> kube::Result<usize> {
///     let hosts: Api<Host> = Api::all(state.kube());
///     Ok(hosts.list(&Default::default()).await?.items.len())
/// }
/// ```
///
/// The clients work in handlers, hooks and jobs, and support watches. A job's writes are fenced: they fail once another
/// member has taken over the job. Each client has its own request queue, so create one per task and clone it.
pub trait Kube {
    /// Returns a client with full permissions.
    ///
    /// # Panics
    /// Panics if called outside a Tokio runtime.
    fn kube(&self) -> kube::Client;

    /// Returns a client with the permissions of a request's caller, for use in application handlers.
    ///
    /// # Panics
    /// Panics if called outside a Tokio runtime.
    fn kube_as(&self, caller: &Caller) -> kube::Client;
}

impl Kube for State {
    fn kube(&self) -> kube::Client {
        client(self, &Caller::Socket, None)
    }

    fn kube_as(&self, caller: &Caller) -> kube::Client {
        client(self, caller, None)
    }
}

impl Requester {
    /// Returns a client with this user's permissions, for handlers that extract a [`Requester`].
    ///
    /// ```
    /// use k8s_openapi::api::core::v1::ConfigMap;
    /// use kube::Api;
    /// use microcluster::{Error, Json, Result, State};
    /// use microcluster_apiserver::Requester;
    ///
    /// async fn maps_count(state: State, user: Requester) -> Result<Json<usize>> {
    ///     let maps: Api<ConfigMap> = Api::default_namespaced(user.kube(&state));
    ///     let list = maps.list(&Default::default()).await;
    ///     Ok(Json(list.map_err(|error| Error::forbidden(error.to_string()))?.items.len()))
    /// }
    /// ```
    ///
    /// # Panics
    /// Panics if called outside a Tokio runtime.
    #[must_use]
    pub fn kube(&self, state: &State) -> kube::Client {
        client(state, &Caller::Anonymous, Some(self.clone()))
    }
}

fn client(state: &State, caller: &Caller, user: Option<Requester>) -> kube::Client {
    let service = InProcess { state: state.clone(), caller: Arc::new(caller.clone()), user: user.map(Arc::new) };
    // As over the network: requests wait for the next leader.
    kube::Client::new(RetryLayer::new(RetryPolicy::default()).layer(service), NAMESPACE)
}

/// Passes requests to the API server of this daemon.
#[derive(Clone)]
struct InProcess {
    state: State,
    caller: Arc<Caller>,
    /// The user, if it is known already.
    user: Option<Arc<Requester>>,
}

impl Service<Request<KubeBody>> for InProcess {
    type Response = Response<Body>;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Response<Body>, BoxError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<KubeBody>) -> Self::Future {
        let InProcess { state, caller, user } = self.clone();
        Box::pin(async move {
            let Some(auth_filter) = state.shared::<AuthFilter>() else {
                let missing = ApiError::internal("this daemon has no API server: add the ApiServer module");
                return Ok(respond(Err(missing), Encoding::Json, request.headers()));
            };
            let mut request = request.map(Body::new);
            if let Some(user) = user {
                request.extensions_mut().insert(Authenticated(user));
            }
            let is_write = !request.method().is_safe();
            let mut response = auth_filter.serve(state, &caller, request).await;
            // The retry layer would repeat a write that may be applied. The `Status` in the body keeps its code.
            if is_write && response.status() == StatusCode::GATEWAY_TIMEOUT {
                *response.status_mut() = StatusCode::INTERNAL_SERVER_ERROR;
            }
            Ok(response)
        })
    }
}
