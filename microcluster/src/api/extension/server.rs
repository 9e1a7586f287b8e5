//! An application's servers: extensions of the Core API, and servers with their own listener.

use std::net::TcpListener;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use microcluster_client::CertificateName;

use super::resources::Resources;
use crate::api::{AllowedOrigin, ListenerKind, Route};
use crate::certificates::tls::{PairFiles, TlsVersion};

/// An application's HTTP server. Create one with [`Server::core_api`] or [`Server::listen`].
///
/// ```
/// use microcluster::{Access, Endpoint, Resources, Response, Server, action};
///
/// async fn pages_list() -> Response {
///     Response::json(["start"])
/// }
///
/// let pages = |access| Resources::at("1.0").endpoint(Endpoint::new("pages").get(action(pages_list).access(access)));
/// let daemon = microcluster::Daemon::builder("/var/lib/myapp")
///     .server("pages", Server::core_api().serve_unix().resources(pages(Access::Member)))
///     .server("public", Server::listen("0.0.0.0:8443").resources(pages(Access::Open)));
/// # let _ = daemon;
/// ```
#[derive(Clone, Debug)]
pub struct Server {
    pub(super) place: ServerPlacement,
    pub(super) pre_init: bool,
    pub(super) resources: Vec<Resources>,
}

/// Where a server's resources are served.
#[derive(Clone, Debug)]
pub(crate) enum ServerPlacement {
    /// On the listeners of the Core API.
    CoreApi {
        unix: bool,
    },
    Own(OwnListener),
}

/// A listener for this server alone.
#[derive(Clone, Debug, Default)]
pub(crate) struct OwnListener {
    /// Parsed when the daemon starts.
    pub address: String,
    /// The application's own socket for `address`.
    pub socket: Option<Arc<TcpListener>>,
    pub min_tls_version: TlsVersion,
    pub without_client_certificates: bool,
    pub http2_streams_max: Option<u32>,
    pub dedicated: bool,
    /// The server speaks plain HTTP.
    pub without_tls: bool,
    pub drain_timeout: Option<Duration>,
    /// The key pairs for clients that ask for their names.
    pub named: Vec<PairFiles>,
    pub advertised_name: Option<CertificateName>,
    /// The origins for CORS; parsed when the daemon starts.
    pub origins: Vec<String>,
    pub rejects_foreign_origins: bool,
    /// The server's DNS names; parsed when the daemon starts.
    pub hosts: Vec<String>,
}

/// A server that shares the Core API's listeners: the cluster address and, with
/// [`serve_unix`](CoreApiServer::serve_unix), the control socket.
#[derive(Clone, Debug)]
#[must_use]
pub struct CoreApiServer {
    unix: bool,
    pre_init: bool,
    resources: Vec<Resources>,
}

/// A server on its own address, over TLS or [without TLS](AdditionalServer::without_tls).
///
/// ```
/// use std::time::Duration;
///
/// use microcluster::{Access, Endpoint, Resources, Response, Server, action};
///
/// async fn metrics() -> Response {
///     Response::raw("up 1\n")
/// }
///
/// let open = Endpoint::new("metrics").get(action(metrics).access(Access::Open).allowed_before_init());
/// let server = Server::listen("127.0.0.1:9443")
///     .dedicated_certificate()
///     .pre_init(true)
///     .drain_timeout(Duration::from_secs(1))
///     .resources(Resources::at("").endpoint(open));
/// # let _ = microcluster::Daemon::builder("/var/lib/myapp").server("metrics.internal", server);
/// ```
///
/// The server uses the first of these certificates that exists: its dedicated certificate; a key pair with its name in
/// `certificates/`, which may be added at runtime; the cluster certificate; and, before bootstrap or join, the daemon's
/// own certificate.
///
/// `microctl certificates set` overwrites the files in `certificates/` after copying them to `NAME.crt.kept` and
/// `NAME.key.kept`, and `certificates unset` deletes them on the member that runs it. If the files are links, both
/// commands replace or remove only the link, and never change its target. A command changes nothing if its member
/// cannot replace the files. Another member with such files keeps trying, and `microctl status` names it.
#[derive(Clone, Debug)]
#[must_use]
pub struct AdditionalServer {
    listener: OwnListener,
    pre_init: bool,
    resources: Vec<Resources>,
}

impl Server {
    /// Creates a server that extends the Core API and uses its addresses and certificates.
    ///
    /// ```compile_fail
    /// # use microcluster::Server;
    /// Server::core_api().dedicated_certificate();
    /// ```
    pub fn core_api() -> CoreApiServer {
        CoreApiServer { unix: false, pre_init: false, resources: Vec::new() }
    }

    /// Creates a server with its own address (`ip:port`). An operator can change the address through
    /// `/core/1.0/daemon/servers`, or with `microctl servers set NAME=ADDRESS`.
    ///
    /// An empty address means [`Server::without_address`].
    ///
    /// ```compile_fail
    /// # use microcluster::Server;
    /// Server::listen("127.0.0.1:9443").serve_unix();
    /// ```
    pub fn listen(address: impl Into<String>) -> AdditionalServer {
        let listener = OwnListener { address: address.into(), ..OwnListener::default() };
        AdditionalServer { listener, pre_init: false, resources: Vec::new() }
    }

    /// Creates a server that stays closed until an operator gives it an address with `microctl servers set
    /// NAME=ADDRESS`. It closes again after `microctl servers set NAME=`.
    pub fn without_address() -> AdditionalServer {
        Server::listen("")
    }

    /// Like [`Server::listen`], on a socket that the application has bound: one from systemd, one with special options,
    /// or one on port 0.
    ///
    /// The socket stays bound for the daemon's lifetime. So connections wait in its backlog while the server is closed:
    /// before bootstrap or join, and after an operator has moved the server.
    #[doc(alias = "socket_activation")]
    pub fn listener(socket: TcpListener) -> AdditionalServer {
        // An error is no address either, so the daemon reports it when it starts.
        let address = socket.local_addr().map_or_else(|error| error.to_string(), |address| address.to_string());
        let mut server = Server::listen(address);
        server.listener.socket = Some(Arc::new(socket));
        server
    }

    /// Adds an operator's origin. The error completes a sentence about the server.
    pub(crate) fn add_origin(&mut self, origin: &str) -> Result<(), String> {
        let ServerPlacement::Own(listener) = &mut self.place else {
            return Err("shares the listeners of the Core API, which allow no other origins".to_owned());
        };
        AllowedOrigin::parse(origin).map_err(|reason| format!("cannot allow it: {reason}"))?;
        listener.origins.push(origin.to_owned());
        Ok(())
    }

    /// The order does not matter, because the router chooses the most specific path.
    pub(super) fn routes(&self) -> Vec<Route> {
        let listeners = match self.place {
            ServerPlacement::CoreApi { unix } => {
                let unix = unix.then_some(ListenerKind::Unix);
                let pre_init = self.pre_init.then_some(ListenerKind::PreInit);
                [Some(ListenerKind::Tls), unix, pre_init].into_iter().flatten().collect()
            }
            ServerPlacement::Own(_) => vec![ListenerKind::Additional],
        };
        self.resources.iter().flat_map(|resources| resources.routes(&listeners)).collect()
    }
}

impl CoreApiServer {
    /// Also serves the resources on the control socket.
    pub fn serve_unix(self) -> CoreApiServer {
        CoreApiServer { unix: true, ..self }
    }

    /// Sets whether the resources are also served on the pre-init address, until bootstrap or join. There are no
    /// members at that point, so clients can use only actions that are
    /// [`allowed_before_init`](crate::Action::allowed_before_init) and have [`Access::Open`](crate::Access) or a custom
    /// check.
    pub fn pre_init(self, pre_init: bool) -> CoreApiServer {
        CoreApiServer { pre_init, ..self }
    }

    /// Adds resources.
    pub fn resources(mut self, resources: Resources) -> CoreApiServer {
        self.resources.push(resources);
        self
    }
}

impl AdditionalServer {
    /// Generates a self-signed certificate for this server in `certificates/` when it first listens, valid for the
    /// addresses at which clients reach it. `microctl certificates renew NAME` replaces it. Without this option, the
    /// server falls back to the cluster certificate.
    pub fn dedicated_certificate(mut self) -> AdditionalServer {
        self.listener.dedicated = true;
        self
    }

    /// Presents the key pair in these PEM files to clients that ask for one of the certificate's DNS names (SNI). An
    /// exact name takes precedence over a wildcard. Other clients get the server's usual certificate.
    ///
    /// The daemon does not start if the files are unusable. It reloads them every 2 seconds, and keeps the current pair
    /// while they are unusable.
    pub fn sni_certificate(mut self, certificate: impl Into<PathBuf>, key: impl Into<PathBuf>) -> AdditionalServer {
        self.listener.named.push(PairFiles { certificate: certificate.into(), key: key.into() });
        self
    }

    /// Sets the host that the server advertises to its clients, which its fallback certificate therefore needs.
    #[cfg(feature = "internal")]
    #[doc(hidden)]
    pub fn advertised_name(mut self, name: CertificateName) -> AdditionalServer {
        self.listener.advertised_name = Some(name);
        self
    }

    /// Sets the oldest version of TLS that clients may use. Default: TLS 1.3.
    pub fn min_tls_version(mut self, version: TlsVersion) -> AdditionalServer {
        self.listener.min_tls_version = version;
        self
    }

    /// Does not ask clients for a certificate, which can make browsers prompt for one. Users then authenticate with
    /// tokens or cookies, and the daemon does not start if an action is only for members.
    pub fn without_client_certificates(mut self) -> AdditionalServer {
        self.listener.without_client_certificates = true;
        self
    }

    /// Sets the maximum number of concurrent requests on one HTTP/2 connection. Default: 256. The daemon does not start
    /// with 0.
    #[doc(alias = "max_concurrent_streams")]
    pub fn http2_streams_max(mut self, streams: u32) -> AdditionalServer {
        self.listener.http2_streams_max = Some(streams);
        self
    }

    /// Lets web pages from this origin use the server (CORS): `https://ui.example.org`, `tauri://localhost`, or
    /// `https://*.example.org` for all subdomains. `*` allows every origin, but without the browser's cookies and
    /// client certificates. Operators add origins with `--server-origin`.
    ///
    /// The daemon responds to preflight requests, and adds the CORS headers to all responses that have none, including
    /// errors. It does not start if an origin is invalid.
    ///
    /// A server without TLS rejects the writes of all other sites, even if your own `CorsLayer` allows them, so name
    /// their origins here too.
    ///
    /// The server recognises another site's page by its `Origin` header, or by `Referer` for an image, a script or a
    /// frame. An allowed page must therefore not hide its origin with `Referrer-Policy: no-referrer` or `same-origin`.
    /// The server's own pages may use those policies if the browser reaches them over HTTPS or loopback, because it
    /// then identifies their requests with `Sec-Fetch-Site`.
    pub fn cors_origin(mut self, origin: impl Into<String>) -> AdditionalServer {
        self.listener.origins.push(origin.into());
        self
    }

    /// Responds with 403 to requests for an unexpected `Host`, and to all requests from the web pages of other sites,
    /// not only to their writes and WebSockets. This stops a page that points its own DNS name at the server.
    ///
    /// IP addresses, `localhost`, the [allowed hosts](AdditionalServer::allowed_host) and the host of a
    /// [`cors_origin`](AdditionalServer::cors_origin) are expected. Their pages, and links from other sites, still
    /// work. `X-Forwarded-Host` is ignored, because a page that has rebound its name can set it.
    #[doc(alias("csrf", "dns_rebinding"))]
    pub fn reject_foreign_origins(mut self) -> AdditionalServer {
        self.listener.rejects_foreign_origins = true;
        self
    }

    /// Adds a DNS name under which clients reach this server or its proxy, with the port if their URL has one. Implies
    /// [`reject_foreign_origins`](AdditionalServer::reject_foreign_origins). The daemon does not start if the name is
    /// invalid.
    pub fn allowed_host(mut self, host: impl Into<String>) -> AdditionalServer {
        self.listener.hosts.push(host.into());
        self.reject_foreign_origins()
    }

    /// Serves plain HTTP, for a proxy or load balancer in front of the daemon.
    ///
    /// Without certificates the server cannot authenticate members, so each action needs
    /// [`Access::Open`](crate::Access) or a custom check. The server may listen only on loopback, such as
    /// `127.0.0.1:8090`, unless the operator allows other addresses
    /// ([`Builder::allow_plain_http`](crate::Builder::allow_plain_http)).
    ///
    /// Writes and WebSockets from the web pages of other sites receive a 403, unless the page is from a
    /// [`cors_origin`](AdditionalServer::cors_origin). To check the `Host` too, add
    /// [`reject_foreign_origins`](AdditionalServer::reject_foreign_origins).
    ///
    /// ```
    /// use microcluster::{Access, Endpoint, Resources, Response, Server, action};
    ///
    /// async fn health() -> Response {
    ///     Response::raw("ok\n")
    /// }
    ///
    /// let open = Endpoint::new("health").get(action(health).access(Access::Open));
    /// let server = Server::listen("127.0.0.1:8090").without_tls().reject_foreign_origins();
    /// let server = server.resources(Resources::at("").endpoint(open));
    /// # let _ = microcluster::Daemon::builder("/var/lib/myapp").server("health", server);
    /// ```
    pub fn without_tls(mut self) -> AdditionalServer {
        self.listener.without_tls = true;
        self
    }

    /// Sets how long in-flight requests may continue when the server closes or moves to another address. Default: the
    /// daemon's drain timeout. WebSockets are closed immediately.
    pub fn drain_timeout(mut self, timeout: Duration) -> AdditionalServer {
        self.listener.drain_timeout = Some(timeout);
        self
    }

    /// Sets whether the server also listens before bootstrap or join. There are no members at that point, so clients
    /// can use only actions that are [`allowed_before_init`](crate::Action::allowed_before_init) and have
    /// [`Access::Open`](crate::Access) or a custom check.
    pub fn pre_init(self, pre_init: bool) -> AdditionalServer {
        AdditionalServer { pre_init, ..self }
    }

    /// Adds resources.
    pub fn resources(mut self, resources: Resources) -> AdditionalServer {
        self.resources.push(resources);
        self
    }
}

impl From<CoreApiServer> for Server {
    fn from(server: CoreApiServer) -> Server {
        let CoreApiServer { unix, pre_init, resources } = server;
        Server { place: ServerPlacement::CoreApi { unix }, pre_init, resources }
    }
}

impl From<AdditionalServer> for Server {
    fn from(server: AdditionalServer) -> Server {
        let AdditionalServer { listener, pre_init, resources } = server;
        Server { place: ServerPlacement::Own(listener), pre_init, resources }
    }
}
