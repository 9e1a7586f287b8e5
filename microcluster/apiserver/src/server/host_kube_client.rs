//! A `kube::Client` for the host of an aggregated API server.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{TryStreamExt as _, stream};
use kube::client::Body as KubeBody;
use kube::client::retry::RetryPolicy;
use microcluster::axum::body::Body;
use microcluster::axum::http::{Request, Response};
use microcluster::{Error, Result, State};
use tokio::time::timeout;
use tower::retry::RetryLayer;
use tower::{BoxError, Layer as _, service_fn};

use crate::auth::host_cluster::Host;
use crate::server::auth_filter::AuthFilter;

/// Longer than the minute after which Kubernetes gives a request up.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(70);
/// Detects a dead connection. It is longer than the 295 s that `kube` allows for a watch.
const IDLE_TIMEOUT: Duration = Duration::from_mins(5);

/// Creates `kube` clients for the Kubernetes cluster behind which an [aggregated](crate::ApiServer::aggregated) API
/// server runs, so that the application's controllers can watch and change the host's objects.
#[doc(alias("ClientConfig", "SharedInformerFactory"))]
pub trait HostKube {
    /// Returns a client with the credentials of the [`HostCluster`](crate::HostCluster), which follows their rotation.
    /// Its default namespace is that of the pod or of the kubeconfig's context.
    ///
    /// Writes to the host are not fenced: a job that has just lost its leadership can still complete one.
    ///
    /// # Errors
    /// Fails if this daemon has no aggregated API server.
    ///
    /// # Panics
    /// Panics if called outside a Tokio runtime.
    fn host_kube(&self) -> Result<kube::Client>;
}

impl HostKube for State {
    fn host_kube(&self) -> Result<kube::Client> {
        let host = self.shared::<AuthFilter>().and_then(|auth_filter| auth_filter.rbac.host.clone());
        let missing = || Error::unavailable("this daemon has no host cluster; set one with ApiServer::aggregated");
        let host = host.ok_or_else(missing)?;
        let namespace = host.connection().namespace().to_owned();
        let service = service_fn(move |request| send(host.clone(), request));
        Ok(kube::Client::new(RetryLayer::new(RetryPolicy::default()).layer(service), namespace))
    }
}

async fn send(host: Arc<Host>, request: Request<KubeBody>) -> Result<Response<Body>, BoxError> {
    let silent = |limit: Duration| format!("the host cluster has sent nothing for {} s", limit.as_secs());
    let (connection, (parts, body)) = (host.connection(), request.into_parts());
    let request = connection.prepare(Request::from_parts(parts, body.collect_bytes().await?))?;
    let response = timeout(RESPONSE_TIMEOUT, connection.web.start(request)).await;
    Ok(response.map_err(|_| silent(RESPONSE_TIMEOUT))??.map(|body| {
        Body::from_stream(stream::try_unfold(Body::new(body).into_data_stream(), move |mut chunks| async move {
            let chunk = timeout(IDLE_TIMEOUT, chunks.try_next()).await.map_err(|_| silent(IDLE_TIMEOUT))??;
            Ok::<_, BoxError>(chunk.map(|chunk| (chunk, chunks)))
        }))
    }))
}
