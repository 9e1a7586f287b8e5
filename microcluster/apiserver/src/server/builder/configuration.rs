//! The builder's methods for aggregation, TLS, CORS and what the server reports about itself.

use std::path::PathBuf;

use microcluster::{Result, State, TlsVersion};

use super::ApiServer;
use crate::auth::custom_auth::Check;
use crate::auth::host_cluster::HostCluster;
use crate::server::settings::ServerVersion;

impl ApiServer {
    /// Runs as an extension API server behind a Kubernetes cluster, the host. Set it on all members.
    ///
    /// ```no_run
    /// use microcluster_apiserver::{ApiServer, HostCluster};
    ///
    /// # fn main() -> Result<(), microcluster_apiserver::HostClusterError> {
    /// let api = ApiServer::new().listen("0.0.0.0:6443").aggregated(HostCluster::in_cluster()?);
    /// # let _ = api;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// - The host authenticates and authorizes its users. They see only the custom API groups, and get nothing from
    ///   this server's roles or from the groups `admins` and `viewers`.
    /// - A new custom object needs an active namespace in the host, and only the host collects garbage among them.
    /// - Requests that need the host get a 503 while it is down.
    /// - **The host's admission policies, webhooks and quotas do not apply.** The application's admission rules do.
    ///
    /// The cluster's own users and in-process clients keep their access. `microctl apiservice` prints the objects that
    /// register the server with the host.
    #[doc(alias("extension", "delegate", "RecommendedConfig"))]
    pub fn aggregated(mut self, host: HostCluster) -> ApiServer {
        self.settings.host = Some(host);
        self
    }

    /// Accepts client certificates signed by the CAs in this PEM file. A certificate's common name (CN) is the user,
    /// and its organizations (O) are the groups, so whoever controls a CA can create admins.
    ///
    /// The daemon does not start if the file is unusable. It reloads the file every 5 seconds.
    ///
    /// X.509 version 1 and `CA:TRUE` are accepted. An extended key usage, if present, must allow client authentication.
    /// RSA keys need at least 2,048 bits. There is no revocation list.
    pub fn client_ca(mut self, path: impl Into<PathBuf>) -> ApiServer {
        self.settings.client_ca = Some(path.into());
        self
    }

    /// Adds a certificate for the clients that ask for one of its DNS names. See
    /// [`AdditionalServer::sni_certificate`](microcluster::AdditionalServer::sni_certificate).
    pub fn sni_certificate(mut self, certificate: impl Into<PathBuf>, key: impl Into<PathBuf>) -> ApiServer {
        self.settings.sni_certificates.push((certificate.into(), key.into()));
        self
    }

    /// Sets the oldest version of TLS that clients may use. Default: TLS 1.3.
    pub fn min_tls_version(mut self, version: TlsVersion) -> ApiServer {
        self.settings.min_tls_version = version;
        self
    }

    /// Sets the maximum number of concurrent requests, including watches, on one HTTP/2 connection. Default: 256.
    pub fn http2_streams_max(mut self, streams: u32) -> ApiServer {
        self.settings.http2_streams_max = Some(streams);
        self
    }

    /// Adds an audience that identifies this server. Set the same ones on all members.
    ///
    /// Tokens of service accounts and of the [host](ApiServer::aggregated) must then be for one of the audiences, and
    /// new tokens are for all of them by default. Tokens that this server issued without the setting are for
    /// `microcluster`; add that name to keep them valid. The tokens of the cluster's users are not affected.
    #[doc(alias = "api_audiences")]
    pub fn audience(mut self, audience: impl Into<String>) -> ApiServer {
        self.settings.audiences.push(audience.into());
        self
    }

    /// Lets web pages from an origin use the server. See
    /// [`AdditionalServer::cors_origin`](microcluster::AdditionalServer::cors_origin).
    pub fn cors_origin(mut self, origin: impl Into<String>) -> ApiServer {
        self.settings.cors_origins.push(origin.into());
        self
    }

    /// Stops serving a built-in API group, such as `coordination.k8s.io` or `core`, or one built-in resource, such as
    /// `secrets` or `customresourcedefinitions.apiextensions.k8s.io`. The daemon does not start with an unknown name.
    ///
    /// Discovery omits the resources, and all clients get a 404, including in-process ones. Stored objects are kept and
    /// stay in effect, and the application's own CRDs are still installed.
    #[doc(alias = "runtime_config")]
    pub fn disable(mut self, group_or_resource: impl Into<String>) -> ApiServer {
        self.settings.disabled.push(group_or_resource.into());
        self
    }

    /// Reports the application's version at `/version`, in place of the Kubernetes version. Clients such as Helm
    /// compare it with the Kubernetes version that they require.
    ///
    /// ```
    /// use microcluster_apiserver::{ApiServer, ServerVersion};
    ///
    /// let api = ApiServer::new().version(ServerVersion::new("2.4.0").commit("9fceb02"));
    /// # let _ = api;
    /// ```
    pub fn version(mut self, version: ServerVersion) -> ApiServer {
        self.settings.version = version;
        self
    }

    /// Sets the address, `HOST:PORT`, at which clients reach this server, such as that of a load balancer. `/api` and
    /// `microctl kubeconfig` report it in place of the listen address.
    #[doc(alias = "external_address")]
    pub fn advertise(mut self, address: impl Into<String>) -> ApiServer {
        self.settings.advertised_address = Some(address.into());
        self
    }

    /// Adds a hook that runs on each member after every start, as soon as the member has a quorum. The member is not
    /// ready until the hook has succeeded: `/readyz` lists it as `poststarthook/NAME`.
    ///
    /// ```
    /// use microcluster::State;
    /// use microcluster_apiserver::ApiServer;
    ///
    /// let api = ApiServer::new().post_start_hook("seed", |state: State| async move {
    ///     state.database()?.execute("INSERT INTO zones VALUES ('east') ON CONFLICT DO NOTHING", ()).await?;
    ///     Ok(())
    /// });
    /// # let _ = api;
    /// ```
    ///
    /// Hooks run concurrently, while the server already responds to requests. A hook that fails is retried with
    /// backoff. Names must be unique, and consist of letters, digits, `-`, `_` and `.`.
    ///
    /// A restore does not run the hook again, because it may have started tasks. Write rows that must return after a
    /// restore in a leader task that watches the table `core_cluster_restores`.
    pub fn post_start_hook<R>(
        mut self,
        name: impl Into<String>,
        hook: impl Fn(State) -> R + Send + Sync + 'static,
    ) -> ApiServer
    where
        R: Future<Output = Result<()>> + Send + 'static,
    {
        self.settings.post_start_hooks.push((name.into(), Check::new(hook)));
        self
    }
}
