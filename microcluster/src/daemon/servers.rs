//! Opens, closes and moves the application's additional servers.

mod certificate_selection;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use microcluster_client::{Address, Backoff, Name, ServerConfig};
use tokio::sync::{Mutex, watch};

use crate::api::Api;
use crate::api::extension::Additional;
use crate::api::listener::{self, Listener};
use crate::certificates::servers::ServerCertificateError;
use crate::certificates::tls::{self, listener_names};
use crate::config::{MemberConfig, Settings};
use crate::error::Chain;
use crate::membership::member_config::{cannot_listen, check_servers, not_opened};
use crate::node::Node;
use crate::state::{InitError, Need, State};
use crate::supervisor::{Attempt, FirstRun, Period, Periodic, RetryPolicy, Schedule, Task};
use crate::tasks::{Tasks, join_all};

use certificate_selection::{Resolver, ServerCertificate};

/// How often the daemon checks `certificates/` for new key pairs, and how soon it retries opening a server. Further
/// retries back off.
const RELOAD_INTERVAL: Duration = Duration::from_secs(2);
const RETRY_POLICY: RetryPolicy =
    RetryPolicy::reported_elsewhere(Backoff::new(RELOAD_INTERVAL, Duration::from_mins(1)));
const NOT_LISTENING: &str = "a server could not be opened";
/// How long closing a server may take beyond its drain time.
const CLOSE_MARGIN: Duration = Duration::from_secs(10);

/// The additional servers, open or not.
pub(crate) struct Servers {
    described: Vec<Additional>,
    state: State,
    open: Mutex<Opened>,
    /// The servers that could not be opened, with the error that was logged last.
    logged: Mutex<BTreeMap<Name, String>>,
    /// Closes the old listeners of servers that have moved, when their clients are done.
    moved: Tasks,
}

#[derive(Default)]
struct Opened {
    servers: BTreeMap<Name, OpenServer>,
    /// The daemon is stopping, so no more servers are opened.
    is_stopped: bool,
}

/// A server that listens.
struct OpenServer {
    address: Address,
    listener: Listener,
    /// Its websockets, and requests that continue after their clients have disconnected.
    requests: Tasks,
    /// `None` for a server without TLS.
    certificate: Option<Arc<ServerCertificate>>,
}

/// Why a server was not opened.
#[derive(Debug, thiserror::Error)]
pub(super) enum OpenServerError {
    #[error("the server {name} cannot listen on {address}")]
    Listen { name: Name, address: Address, source: io::Error },
    #[error(
        "the server {name} cannot listen on {address}: it has no TLS, so others could read and change the traffic \
         of remote clients; use an address such as 127.0.0.1:{}, or start the daemon with --allow-plain-http",
        .address.port()
    )]
    PlainHttp { name: Name, address: Address },
    #[error("the certificate of the server {name} cannot be used")]
    Certificate { name: Name, source: ServerCertificateError },
    #[error("cannot set up TLS for the server {name}")]
    Tls { name: Name, source: rustls::Error },
}

/// The servers that were not opened, with the error of each.
#[derive(Debug, thiserror::Error)]
#[error("{}", self.reasons().into_values().collect::<Vec<_>>().join("; "))]
pub(super) struct NotOpened(BTreeMap<Name, OpenServerError>);

impl NotOpened {
    /// Whether every error is that the address is already in use.
    pub fn is_taken(&self) -> bool {
        let in_use = |source: &io::Error| source.kind() == io::ErrorKind::AddrInUse;
        self.0.values().all(|e| matches!(e, OpenServerError::Listen { source, .. } if in_use(source)))
    }

    /// The command that moves the servers that cannot listen, as a suffix for the message.
    pub fn advice(&self) -> String {
        let unbound = self.0.iter().filter(|(_, e)| matches!(e, OpenServerError::Listen { .. }));
        let moves: Vec<String> = unbound.map(|(name, _)| format!("{name}=IP:PORT")).collect();
        if moves.is_empty() {
            return String::new();
        }
        format!("; to use another address, run `microctl servers set {}`", moves.join(" "))
    }

    /// Ignores unusable certificate files, which keep only their own server closed.
    pub fn except_certificates(mut self) -> Result<(), NotOpened> {
        self.0.retain(|_, error| !matches!(error, OpenServerError::Certificate { .. }));
        if self.0.is_empty() { Ok(()) } else { Err(self) }
    }

    /// The errors as text.
    fn reasons(&self) -> BTreeMap<Name, String> {
        self.0.iter().map(|(name, e)| (name.clone(), Chain(e).to_string())).collect()
    }
}

impl Servers {
    pub fn new(described: Vec<Additional>, state: State) -> Servers {
        for server in described.iter().filter(|server| !server.without_tls) {
            state.server_certificates().register(
                server.name.clone(),
                server.dedicated,
                server.pre_init,
                server.advertised_name.clone(),
            );
        }
        let (open, logged) = (Mutex::default(), Mutex::default());
        Servers { described, state, open, logged, moved: Tasks::new("servers that have moved") }
    }

    /// Makes the servers fall back to this node's cluster certificate.
    pub fn attach(&self, node: &Node) {
        let names = listener_names::of_member(node.address, node.config.current().host.as_ref());
        self.state.server_certificates().set_membership(names, Some(node.certificates.ca.clone()));
    }

    /// Opens the servers of a member like [`open_all`](Self::open_all), but continues without those that fail. Logs
    /// their errors once, and returns them.
    pub async fn open_each(&self, moved: &BTreeMap<Name, Address>) -> BTreeMap<Name, String> {
        self.report(self.open_all(moved).await).await
    }

    /// The same for the servers that are open before bootstrap and join.
    pub async fn open_each_pre_init(&self) -> BTreeMap<Name, String> {
        let pre_init = self.described.iter().filter(|server| server.pre_init);
        let addresses = self.state.servers();
        let opened =
            self.open_at(pre_init.map(|server| (server, addresses.get(&server.name).copied())).collect()).await;
        self.report(opened).await
    }

    /// Logs which servers are not open, once for each error.
    async fn report(&self, opened: Result<(), NotOpened>) -> BTreeMap<Name, String> {
        let failed = opened.map_or_else(|e| e.reasons(), |()| BTreeMap::new());
        let mut logged = self.logged.lock().await;
        for (server, error) in &failed {
            if logged.get(server) != Some(error) {
                tracing::error!(%server, error, "a server is not open; the daemon continues without it and retries");
            }
        }
        logged.clone_from(&failed);
        failed
    }

    /// Opens all servers, at the addresses in `moved` or else at the application's. Closes those that have neither.
    pub(super) async fn open_all(&self, moved: &BTreeMap<Name, Address>) -> Result<(), NotOpened> {
        let address = |server: &Additional| moved.get(&server.name).copied().or(server.address);
        self.open_at(self.described.iter().map(|server| (server, address(server))).collect()).await
    }

    /// Makes these servers listen on these addresses, and returns the errors of those that cannot. Closes those without
    /// an address.
    async fn open_at(&self, wanted: Vec<(&Additional, Option<Address>)>) -> Result<(), NotOpened> {
        let mut open = self.open.lock().await;
        let mut failed = BTreeMap::new();
        // First free the addresses that block the new address of a server. Running requests continue.
        let mut closing = Vec::new();
        for (server, address) in &wanted {
            let present = open.servers.get(&server.name).map(|present| present.address);
            let is_moving = present.is_some() && present != *address;
            // A server can block itself: it cannot listen on 0.0.0.0 while it listens on one address with the same
            // port.
            let mut others = wanted.iter().filter_map(|(_, to)| *to);
            let is_in_the_way = others.any(|to| present.is_some_and(|present| present.overlaps(to)));
            if is_moving && is_in_the_way {
                closing.extend(open.servers.remove_entry(&server.name));
            }
        }
        for (_, server) in &closing {
            server.listener.stop_accepting(&server.requests).await;
        }
        for (server, address) in wanted {
            let before = match address {
                Some(address) => self.ensure(&mut open, server, address).await,
                None => Ok(open.servers.remove(&server.name)),
            };
            match before {
                Ok(before) => closing.extend(before.map(|before| (server.name.clone(), before))),
                Err(e) => drop(failed.insert(server.name.clone(), e)),
            }
        }
        drop(open);
        // Close them in a task, so that the operator who has moved a server need not wait for the clients at its old
        // address.
        for (name, server) in closing {
            self.moved.spawn("server that has moved", self.close(name, server));
        }
        if failed.is_empty() { Ok(()) } else { Err(NotOpened(failed)) }
    }

    /// Closes the servers that only a member has. The others stop presenting the cluster's certificates.
    pub async fn close_members(&self) {
        let is_kept = |name: &Name| self.described.iter().any(|server| server.pre_init && server.name == *name);
        let mut open = self.open.lock().await;
        let closing: Vec<Name> = open.servers.keys().filter(|name| !is_kept(name)).cloned().collect();
        let closing: Vec<_> = closing.into_iter().filter_map(|name| open.servers.remove_entry(&name)).collect();
        drop(open);
        join_all(closing.into_iter().map(|(name, server)| self.close(name, server))).await;
        self.state.server_certificates().set_membership(Vec::new(), None);
        self.state.reload_server_certificates().await;
    }

    /// Closes all servers permanently.
    pub async fn stop(&self) {
        let servers = {
            let mut open = self.open.lock().await;
            open.is_stopped = true;
            std::mem::take(&mut open.servers)
        };
        let closing = join_all(servers.into_iter().map(|(name, server)| self.close(name, server)));
        // Wait as long as the slowest server may take to drain.
        let usual = self.state.settings().drain_timeout;
        let longest = self.described.iter().filter_map(|server| server.drain_timeout).fold(usual, Duration::max);
        tokio::join!(closing, self.moved.shutdown(longest.saturating_add(CLOSE_MARGIN)));
    }

    /// Reads the certificates of the servers again.
    pub async fn reload_certificates(&self) {
        self.state.reload_server_certificates().await;
        for server in self.open.lock().await.servers.values() {
            if let Some(certificate) = &server.certificate {
                certificate.reload_named().await;
            }
        }
    }

    /// Makes a server listen on an address. Returns its old listener, which the caller has to close.
    async fn ensure(
        &self,
        open: &mut Opened,
        server: &Additional,
        address: Address,
    ) -> Result<Option<OpenServer>, OpenServerError> {
        let name = &server.name;
        if open.is_stopped || open.servers.get(name).is_some_and(|present| present.address == address) {
            return Ok(None);
        }
        check_plain_http(server, address, self.state.settings())?;
        let listen = |source| OpenServerError::Listen { name: name.clone(), address, source };
        let tcp = match server.socket.as_ref().filter(|_| server.address == Some(address)) {
            Some(socket) => listener::adopt(socket),
            None => listener::bind(address.socket_addr()).await,
        };
        let tcp = tcp.map_err(listen)?;
        let certificate = match open.servers.get(name) {
            _ if server.without_tls => None,
            Some(present) => present.certificate.clone(),
            None => Some(Arc::new(ServerCertificate::open(&self.state, server, address).await?)),
        };
        let configure = |certificate: Arc<ServerCertificate>| {
            let resolver = Resolver(certificate.clone());
            let config =
                tls::server_config_since(server.min_tls_version, !server.without_client_certificates, resolver)?;
            Ok(config.overridden_by(move |server_name, local| certificate.issued(address, server_name, local)))
        };
        let config = certificate.clone().map(configure).transpose();
        let config = config.map_err(|source| OpenServerError::Tls { name: name.clone(), source })?;
        let requests = Tasks::new("requests of a server");
        let api = Api::of(server.routes.iter().cloned(), &self.state, &requests).with_origins(&server.origins);
        let listener = Listener::additional(tcp, config, server.http2_streams_max, api);
        tracing::info!(server = %name, %address, "a server is open");
        Ok(open.servers.insert(name.clone(), OpenServer { address, listener, requests, certificate }))
    }

    fn close(&self, name: Name, server: OpenServer) -> impl Future<Output = ()> + Send + use<> {
        let described = self.described.iter().find(|described| described.name == name);
        let drain = described.and_then(|described| described.drain_timeout);
        let drain = drain.unwrap_or(self.state.settings().drain_timeout);
        async move {
            tokio::join!(server.listener.close(drain), server.requests.shutdown(drain));
            tracing::info!(server = %name, address = %server.address, "a server is closed");
        }
    }
}

/// Rejects an address beyond loopback for a server without TLS, unless the operator allows it.
pub(super) fn check_plain_http(
    server: &Additional,
    address: Address,
    settings: &Settings,
) -> Result<(), OpenServerError> {
    if server.without_tls && !address.ip().is_loopback() && !settings.allow_plain_http {
        return Err(OpenServerError::PlainHttp { name: server.name.clone(), address });
    }
    Ok(())
}

/// Until the daemon stops, makes the open servers present new certificates. While the daemon is uninitialised this also
/// retries opening the pre-init servers.
pub(crate) async fn reload_certificates(servers: Arc<Servers>, task: Arc<Task>) {
    if !servers.described.is_empty() {
        task.repeat(CertificateReload { servers, task: &task }).await;
    }
}

struct CertificateReload<'a> {
    servers: Arc<Servers>,
    task: &'a Task,
}

impl Periodic for CertificateReload<'_> {
    const SCHEDULE: Schedule =
        Schedule { first_run: FirstRun::WhenDue, policy: RETRY_POLICY, ..Schedule::HOUSEKEEPING };

    fn period(&self) -> Period {
        Period::Aligned(RELOAD_INTERVAL)
    }

    async fn run(&mut self) -> Attempt {
        self.servers.reload_certificates().await;
        if self.servers.state.check(Need::NoCluster).is_err() || self.task.is_backing_off() {
            return Attempt::Skipped;
        }
        let are_open = self.servers.open_each_pre_init().await.is_empty();
        if are_open { Attempt::Succeeded } else { Attempt::Failed(NOT_LISTENING.to_owned()) }
    }
}

/// Keeps the servers of a member open at the addresses in its configuration, until the tasks are stopped.
pub(super) async fn reconcile_servers(servers: Arc<Servers>, node: Arc<Node>, task: Arc<Task>) {
    task.repeat(Reconciliation { servers, config: node.config.watch(), node, are_open: false }).await;
}

struct Reconciliation {
    servers: Arc<Servers>,
    node: Arc<Node>,
    config: watch::Receiver<MemberConfig>,
    are_open: bool,
}

impl Periodic for Reconciliation {
    const SCHEDULE: Schedule = Schedule { policy: RETRY_POLICY, ..Schedule::ESSENTIAL };

    fn period(&self) -> Period {
        if self.are_open { Period::Aligned(RELOAD_INTERVAL) } else { Period::Never }
    }

    async fn triggered(&mut self) -> bool {
        self.config.changed().await.is_ok()
    }

    async fn run(&mut self) -> Attempt {
        let wanted = self.config.borrow_and_update().servers.clone();
        let moved = wanted.iter().map(|(name, server)| (name.clone(), server.address)).collect();
        let failed = self.servers.open_each(&moved).await;
        self.are_open = failed.is_empty();
        self.node.config.servers_opened(wanted, failed);
        if self.are_open { Attempt::Succeeded } else { Attempt::Failed(NOT_LISTENING.to_owned()) }
    }
}

impl Servers {
    /// Stores the addresses, and moves the servers that are already open. Changes nothing if an address cannot be used.
    pub async fn set_pre_init(&self, servers: BTreeMap<Name, ServerConfig>) -> Result<(), InitError> {
        let (settings, addresses) = (self.state.settings(), self.state.server_addresses());
        check_servers(&servers, settings.listen, &settings.servers).map_err(InitError::Config)?;
        let before = addresses.pre_init();
        let is_moved = |name: &Name| before.get(name) != servers.get(name);
        for server in self.described.iter().filter(|server| is_moved(&server.name)) {
            let Some(&ServerConfig { address }) = servers.get(&server.name) else { continue };
            check_plain_http(server, address, settings).map_err(|e| InitError::Config(not_opened(&e.to_string())))?;
            let is_bound_here = server.socket.is_some() && server.address == Some(address)
                || self.open.lock().await.servers.values().any(|open| open.address.overlaps(address));
            if !is_bound_here && let Err(source) = listener::bind(address.socket_addr()).await {
                return Err(InitError::Config(cannot_listen(&[(server.name.clone(), address, source)])));
            }
        }
        addresses.store(servers.clone()).await.map_err(InitError::Config)?;
        let failed = self.open_each_pre_init().await;
        let Some((_, reason)) = failed.into_iter().find(|(name, _)| is_moved(name)) else { return Ok(()) };
        addresses.store(before).await.map_err(InitError::Config)?;
        self.open_each_pre_init().await;
        Err(InitError::Config(not_opened(&reason)))
    }

    /// Deletes the stored pre-init addresses, because the member's configuration has them now.
    pub async fn forget_pre_init(&self) {
        if let Err(error) = self.state.server_addresses().store(BTreeMap::new()).await {
            tracing::warn!(error = %Chain(&error), "cannot remove servers.yaml; the next start tries again");
        }
    }
}
