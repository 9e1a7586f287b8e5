//! Kubernetes' API for the tests of an operator: a cluster of one member, in this process and a temporary directory.

mod credentials;
mod listener;

use std::error::Error;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use microcluster::{App, Daemon, Handle, State};
use serde_json::json;
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use crate::ApiServer;
use crate::store::kinds::{namespaces, services};
use crate::store::objects::Store;
use crate::wire::failure::Subject;
use credentials::Credentials;

/// How often the member tries another port, which a different process can take between the choice and its use.
const ATTEMPTS_MAX: usize = 3;

type Cause = Box<dyn Error + Send + Sync>;

/// An API server for a test, with Kubernetes' own kinds, webhooks, policies and quotas. It needs the feature
/// `test-server`, and ends when it is dropped.
///
/// ```
/// use k8s_openapi::api::apps::v1::Deployment;
/// use microcluster_apiserver::TestServer;
///
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let server = TestServer::start().await?;
/// let deployments: kube::Api<Deployment> = kube::Api::default_namespaced(server.kube());
/// assert!(deployments.list(&Default::default()).await?.items.is_empty());
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct TestServer {
    address: SocketAddr,
    credentials: Credentials,
    listener: JoinSet<()>,
    daemon: Handle,
    _dir: TempDir,
}

/// The options of a [`TestServer`].
#[derive(Debug, Default)]
#[must_use]
pub struct TestServerBuilder {
    api: ApiServer,
    has_controllers: bool,
    address: Option<SocketAddr>,
    parent_dir: Option<PathBuf>,
    certificate: Option<(String, String)>,
    client_authorities: String,
}

/// Why a [`TestServer`] has not started.
#[derive(Debug, thiserror::Error)]
#[error("the test server cannot {step}")]
pub struct TestServerError {
    step: String,
    source: Cause,
}

impl TestServer {
    /// Starts a server on a free port of loopback, without controllers.
    ///
    /// # Errors
    /// If the machine has no temporary directory or no free port.
    pub async fn start() -> Result<TestServer, TestServerError> {
        TestServer::builder().start().await
    }

    /// For a server with other options.
    pub fn builder() -> TestServerBuilder {
        TestServerBuilder::default()
    }

    /// A client that may do everything, without a network.
    #[cfg(feature = "kube")]
    #[must_use]
    pub fn kube(&self) -> kube::Client {
        crate::Kube::kube(self.state())
    }

    /// The daemon behind the server.
    #[must_use]
    pub fn state(&self) -> &State {
        self.daemon.state()
    }

    /// Where the server listens.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The text of a kubeconfig for a user who may do everything. It trusts the server's own certificate, and not one
    /// from [`TestServerBuilder::certificate`].
    #[must_use]
    pub fn kubeconfig(&self) -> String {
        let Credentials { authority, admin: (certificate, key), .. } = &self.credentials;
        let [authority, certificate, key] = [authority, certificate, key].map(|pem| STANDARD.encode(pem));
        let cluster = json!({"server": format!("https://{}", self.address), "certificate-authority-data": authority});
        let config = json!({
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": "test",
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "admin"}}],
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "admin", "user": {"client-certificate-data": certificate, "client-key-data": key}}],
        });
        config.to_string()
    }

    /// Stops the server, and waits until its directory is gone.
    pub async fn stop(mut self) {
        self.listener.shutdown().await;
        self.daemon.shutdown().await;
        drop(self.daemon.wait().await);
    }
}

impl TestServerBuilder {
    /// Also runs what a cluster has beside its API server: the garbage collector, the deletion of namespaces, default
    /// accounts, the status of quotas and policies. Tests that were written for `envtest` often rely on their absence.
    pub fn controllers(self, has_controllers: bool) -> TestServerBuilder {
        TestServerBuilder { has_controllers, ..self }
    }

    /// Serves the kinds and rules of a product too.
    pub fn api(self, api: ApiServer) -> TestServerBuilder {
        TestServerBuilder { api, ..self }
    }

    /// Listens on this address.
    pub fn listen(self, address: SocketAddr) -> TestServerBuilder {
        TestServerBuilder { address: Some(address), ..self }
    }

    /// Has the temporary directory within this one.
    pub fn within(self, dir: impl Into<PathBuf>) -> TestServerBuilder {
        TestServerBuilder { parent_dir: Some(dir.into()), ..self }
    }

    /// Shows clients this certificate. Both texts are PEM.
    pub fn certificate(self, certificate: impl Into<String>, key: impl Into<String>) -> TestServerBuilder {
        TestServerBuilder { certificate: Some((certificate.into(), key.into())), ..self }
    }

    /// Accepts the client certificates of these authorities, in PEM. The common name is the user, and the organisations
    /// are the groups.
    pub fn client_authorities(self, certificates: impl Into<String>) -> TestServerBuilder {
        TestServerBuilder { client_authorities: certificates.into(), ..self }
    }

    /// Starts the server. It answers requests when this returns.
    ///
    /// # Errors
    /// If the directory, the address or a certificate cannot be used.
    pub async fn start(self) -> Result<TestServer, TestServerError> {
        let address = self.address.unwrap_or((Ipv4Addr::LOCALHOST, 0).into());
        let credentials = Credentials::new(address.ip()).map_err(failed("make its certificates"))?;
        let authorities = format!("{}\n{}", credentials.authority, self.client_authorities);
        let tls = listener::tls(self.certificate.as_ref().unwrap_or(&credentials.server), &authorities);
        let tls = tls.map_err(failed("use its certificates"))?;
        // Clients that come early wait in the queue of the socket, and need not try again.
        let socket = TcpListener::bind(address).await.map_err(failed(format!("listen on {address}")))?;
        let address = socket.local_addr().map_err(failed("listen"))?;

        let parent = self.parent_dir.unwrap_or_else(std::env::temp_dir);
        let dir = TempDir::new_in(&parent).map_err(failed(format!("make a directory in {}", parent.display())))?;
        let api = self.api.kubernetes_kinds().bare(!self.has_controllers);
        let daemon = Daemon::builder(dir.path()).stop_signals([]).module(api).start().await;
        let daemon = daemon.map_err(failed("start its daemon"))?;
        bootstrap(&App::new(dir.path())).await.map_err(failed("begin its cluster"))?;
        provide(daemon.state()).await.map_err(failed("create its first objects"))?;
        let mut listener = JoinSet::new();
        listener.spawn(listener::serve(socket, tls, daemon.state().clone()));
        Ok(TestServer { address, credentials, listener, daemon, _dir: dir })
    }
}

async fn bootstrap(app: &App) -> Result<(), Cause> {
    let mut attempts = 0;
    loop {
        let address = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?.local_addr()?;
        attempts += 1;
        match app.bootstrap("test".parse()?, address.into(), Default::default()).await {
            Err(_) if attempts < ATTEMPTS_MAX => {}
            result => return Ok(result?),
        }
    }
}

/// Creates what a new `kube-apiserver` has.
async fn provide(state: &State) -> Result<(), Cause> {
    let store = Store::new(state.database()?);
    for namespace in ["kube-node-lease", "kube-public"] {
        namespaces::provide(&store, Subject::default(), namespace, false).await?;
    }
    Ok(services::provide_kubernetes(&store).await?)
}

fn failed<E: Into<Cause>>(step: impl Into<String>) -> impl FnOnce(E) -> TestServerError {
    |source| TestServerError { step: step.into(), source: source.into() }
}
