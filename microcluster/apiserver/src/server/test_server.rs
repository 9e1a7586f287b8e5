//! An in-process API server for operator tests: a single-member cluster in a temporary directory.

mod listener;

use std::error::Error;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures_util::future::BoxFuture;
use microcluster::{App, Daemon, Handle, State};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, KeyUsagePurpose};
use serde_json::json;
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use crate::ApiServer;
use crate::store::kinds::{namespaces, priority_classes, services};
use crate::store::objects::Store;
use crate::wire::api_error::Subject;

/// How often the member tries another port, which a different process can take between the choice and its use.
const ATTEMPTS_MAX: usize = 3;

type Cause = Box<dyn Error + Send + Sync>;

/// An API server for tests, with the built-in Kubernetes kinds, webhooks, policies and quotas. Requires the
/// `test-server` feature. The server stops when it is dropped.
///
#[cfg_attr(feature = "kube", doc = "```")]
#[cfg_attr(not(feature = "kube"), doc = "```ignore")]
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
#[doc(alias = "envtest")]
#[derive(Debug)]
pub struct TestServer {
    address: SocketAddr,
    credentials: Credentials,
    listener: JoinSet<()>,
    daemon: Handle,
    _dir: TempDir,
}

/// Configures a [`TestServer`].
#[derive(Debug, Default)]
#[must_use]
pub struct TestServerBuilder {
    api: ApiServer,
    has_controllers: bool,
    disabled_plugins: Vec<String>,
    address: Option<SocketAddr>,
    parent_dir: Option<PathBuf>,
    certificate: Option<(String, String)>,
    client_authorities: String,
}

/// The error returned when a [`TestServer`] fails to start.
#[derive(Debug, thiserror::Error)]
#[error("the test server cannot {step}")]
pub struct TestServerError {
    step: String,
    source: Cause,
}

impl TestServer {
    /// Starts a server on a free loopback port, without controllers.
    ///
    /// # Errors
    /// Fails if no temporary directory or free port is available.
    pub async fn start() -> Result<TestServer, TestServerError> {
        TestServer::builder().start().await
    }

    /// Returns a builder for a server with custom options.
    pub fn builder() -> TestServerBuilder {
        TestServerBuilder::default()
    }

    /// Returns an in-process client with full permissions.
    #[cfg(feature = "kube")]
    #[must_use]
    pub fn kube(&self) -> kube::Client {
        crate::Kube::kube(self.state())
    }

    /// Returns the state of the underlying daemon.
    #[must_use]
    pub fn state(&self) -> &State {
        self.daemon.state()
    }

    /// Returns the address that the server listens on.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns a kubeconfig for a user with full permissions. It trusts the server's generated certificate, not one set
    /// with [`TestServerBuilder::certificate`].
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

    /// Stops the server and waits until its directory is removed.
    pub async fn stop(mut self) {
        self.listener.shutdown().await;
        self.daemon.shutdown().await;
        drop(self.daemon.wait().await);
    }
}

impl TestServerBuilder {
    /// Also runs the built-in controllers: garbage collection, namespace deletion, default service accounts, and the
    /// status of quotas and policies. Tests written for `envtest` often assume that these do not run.
    pub fn controllers(self, has_controllers: bool) -> TestServerBuilder {
        TestServerBuilder { has_controllers, ..self }
    }

    /// Switches off a built-in admission plugin, by its name in Kubernetes: `DefaultTolerationSeconds`, `Priority` or
    /// `StorageObjectInUseProtection`. Other names have no effect.
    #[doc(alias = "disable_admission_plugins")]
    pub fn without_admission_plugin(mut self, name: impl Into<String>) -> TestServerBuilder {
        self.disabled_plugins.push(name.into());
        self
    }

    /// Also serves an application's kinds and admission rules.
    pub fn api(self, api: ApiServer) -> TestServerBuilder {
        TestServerBuilder { api, ..self }
    }

    /// Listens on this address.
    pub fn listen(self, address: SocketAddr) -> TestServerBuilder {
        TestServerBuilder { address: Some(address), ..self }
    }

    /// Creates the temporary directory inside `dir`.
    pub fn within(self, dir: impl Into<PathBuf>) -> TestServerBuilder {
        TestServerBuilder { parent_dir: Some(dir.into()), ..self }
    }

    /// Sets the server's TLS certificate and private key, both in PEM.
    pub fn certificate(self, certificate: impl Into<String>, key: impl Into<String>) -> TestServerBuilder {
        TestServerBuilder { certificate: Some((certificate.into(), key.into())), ..self }
    }

    /// Accepts client certificates signed by these CAs, given in PEM. A certificate's common name (CN) is the user, and
    /// its organizations (O) are the groups.
    #[doc(alias = "client_ca")]
    pub fn client_authorities(self, certificates: impl Into<String>) -> TestServerBuilder {
        TestServerBuilder { client_authorities: certificates.into(), ..self }
    }

    /// Starts the server and returns once it is ready for requests.
    ///
    /// # Errors
    /// Fails if the directory, the address or a certificate is unusable.
    pub async fn start(self) -> Result<TestServer, TestServerError> {
        self.start_boxed().await
    }

    /// Not an `async fn`, or every caller's crate would compile the whole API server again.
    fn start_boxed(self) -> BoxFuture<'static, Result<TestServer, TestServerError>> {
        Box::pin(self.start_daemon())
    }

    async fn start_daemon(self) -> Result<TestServer, TestServerError> {
        let address = self.address.unwrap_or((Ipv4Addr::LOCALHOST, 0).into());
        let credentials = Credentials::new(address.ip()).map_err(failed("generate its certificates"))?;
        let authorities = format!("{}\n{}", credentials.authority, self.client_authorities);
        let tls = listener::tls(self.certificate.as_ref().unwrap_or(&credentials.server), &authorities);
        let tls = tls.map_err(failed("use its certificates"))?;
        // Clients that come early wait in the queue of the socket, and need not try again.
        let socket = TcpListener::bind(address).await.map_err(failed(format!("listen on {address}")))?;
        let address = socket.local_addr().map_err(failed("listen"))?;

        let parent = self.parent_dir.unwrap_or_else(std::env::temp_dir);
        let dir = TempDir::new_in(&parent).map_err(failed(format!("create a directory in {}", parent.display())))?;
        let mut api = self.api.kubernetes_kinds().graceful_deletion().bare(!self.has_controllers);
        let skips = |plugin: &str| self.disabled_plugins.iter().any(|name| name == plugin);
        api.features.skips_priority = skips("Priority");
        api.features.skips_protection = skips("StorageObjectInUseProtection");
        api.features.skips_tolerations = skips("DefaultTolerationSeconds");
        let daemon = Daemon::builder(dir.path()).stop_signals([]).module(api).start().await;
        let daemon = daemon.map_err(failed("start its daemon"))?;
        bootstrap(&App::new(dir.path())).await.map_err(failed("bootstrap its cluster"))?;
        provide(daemon.state()).await.map_err(failed("create its initial objects"))?;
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
    tokio::try_join!(services::provide_kubernetes(&store), priority_classes::provide_system(&store))?;
    Ok(())
}

fn failed<E: Into<Cause>>(step: impl Into<String>) -> impl FnOnce(E) -> TestServerError {
    |source| TestServerError { step: step.into(), source: source.into() }
}

/// Certificates and keys in PEM.
struct Credentials {
    pub authority: String,
    pub server: (String, String),
    pub admin: (String, String),
}

impl std::fmt::Debug for Credentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Credentials")
    }
}

impl Credentials {
    /// `address` is where the server listens.
    pub fn new(address: IpAddr) -> Result<Credentials, rcgen::Error> {
        let named = |name: &str, hosts: &[String]| {
            let mut params = CertificateParams::new(hosts)?;
            params.distinguished_name.push(DnType::CommonName, name);
            // Python rejects a certificate without it.
            params.use_authority_key_identifier_extension = true;
            Ok::<_, rcgen::Error>(params)
        };
        let mut authority = named("test authority", &[])?;
        authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        authority.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        let new_key = || KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256);
        let authority = CertifiedIssuer::self_signed(authority, new_key()?)?;
        let sign = |params: CertificateParams| {
            let key = new_key()?;
            Ok::<_, rcgen::Error>((params.signed_by(&key, &authority)?.pem(), key.serialize_pem()))
        };
        let server = sign(named("test server", &["localhost".into(), address.to_canonical().to_string()])?)?;
        let mut admin = named("admin", &[])?;
        admin.distinguished_name.push(DnType::OrganizationName, "system:masters");
        Ok(Credentials { authority: authority.pem(), server, admin: sign(admin)? })
    }
}
