//! Connections to the other members: pooled HTTP clients, and the streams that Raft runs on.
//!
//! A member is identified by its certificate. Its recorded address is only where it is expected, unless [`Locations`]
//! has found it elsewhere.

use std::collections::{HashMap, HashSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use http::header::{CONNECTION, HOST, UPGRADE};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, StatusCode};
use http_body_util::Empty;
use hyper::body::Bytes;
use hyper_util::rt::TokioIo;
use microcluster_client::internal::configure_tcp;
use microcluster_client::{
    Address, Client, Error, Fingerprint, Identity, Name, PinnedVerifier, ServerTrust, TlsError,
    client_config_with_verifier,
};
use parking_lot::Mutex;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::peer_addresses::Locations;
use super::proxy_pool::{Destination, ProxyPool};
use crate::certificates::tls::MEMBER_SERVER_NAME;
use crate::db::offline_recovery::RecoveryId;
use crate::db::{NodeId, NotTrusted, PROTOCOL, Peer, PeerConnector, PeerStream, RecoveryGeneration};
use crate::membership::trust_store::{Trust, TrustSet, TrustedMember};

/// The path that upgrades a connection for Raft.
const RAFT_PATH: &str = "/core/internal/database";
/// Timeout for TCP and TLS, as in the client.
const DIAL_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for opening a Raft connection, including TLS and the upgrade.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// Opens connections to other members as this member. Clones share their connections.
#[derive(Clone, Debug)]
pub(crate) struct Peers {
    shared: Arc<Mutex<PeerClients>>,
    pub trust: Trust,
    pub locations: Arc<Locations>,
    pub proxy: Arc<ProxyPool>,
}

#[derive(Debug)]
struct PeerClients {
    identity: Identity,
    /// The server name for which members show their own certificates.
    name: ServerName<'static>,
    config: rustls::ClientConfig,
    /// Keyed by the expected member, if known, and its address.
    clients: HashMap<(Option<Name>, Address), Client>,
    /// The recovery that this member's database stems from.
    generation: Arc<RecoveryGeneration>,
    /// The last value of [`Peers::RECOVERY`], which rarely changes.
    formatted: Option<(RecoveryId, HeaderValue)>,
}

impl PeerClients {
    fn recovery_header(&mut self) -> Option<HeaderValue> {
        let recovery = self.generation.own()?;
        self.formatted.take_if(|(formatted, _)| *formatted != recovery);
        Some(self.formatted.get_or_insert_with(|| (recovery, to_header(recovery))).1.clone())
    }
}

/// The server at the address of a member does not have that member's certificate.
#[derive(Debug, thiserror::Error)]
enum WrongServer {
    #[error("the server has the certificate {0}, which belongs to no member")]
    NoMember(Fingerprint),
    #[error("the server is the member {found}, not {wanted}")]
    OtherMember { found: Name, wanted: Name },
}

impl Peers {
    /// The header with the recovery that the sender's database stems from.
    pub const RECOVERY: HeaderName = microcluster_client::internal::key_headers::RECOVERY;

    /// Connects with the certificate in `identity`, and accepts servers with the certificate of a trusted member.
    pub fn new(identity: &Identity, trust: Trust) -> Result<Peers, TlsError> {
        let config = client_config_with_verifier(Some(identity), verifier(&trust, None))?;
        let name =
            ServerName::try_from(MEMBER_SERVER_NAME).map_err(|_| TlsError::Name { name: MEMBER_SERVER_NAME.into() })?;
        let shared = PeerClients {
            identity: identity.clone(),
            name,
            config,
            clients: HashMap::new(),
            generation: Arc::default(),
            formatted: None,
        };
        Ok(Peers { shared: Arc::new(Mutex::new(shared)), trust, locations: Arc::default(), proxy: Arc::default() })
    }

    /// Connects with another certificate from now on. The other members close the Raft connections of the old one.
    pub fn identify_as(&self, identity: Identity) -> Result<(), TlsError> {
        let mut shared = self.shared.lock();
        shared.config = client_config_with_verifier(Some(&identity), verifier(&self.trust, None))?;
        shared.identity = identity;
        shared.clients.clear();
        self.proxy.retain(|_| false);
        Ok(())
    }

    /// Sets the recovery that this member's database stems from, for all further requests.
    pub fn set_recovery_generation(&self, generation: Arc<RecoveryGeneration>) {
        self.shared.lock().generation = generation;
    }

    /// The recovery that this member's database stems from, if known.
    pub fn recovery(&self) -> Option<RecoveryId> {
        self.shared.lock().generation.own()
    }

    /// Sets the header [`Peers::RECOVERY`] of a request to another member.
    pub fn mark(&self, headers: &mut HeaderMap) {
        match self.shared.lock().recovery_header() {
            Some(recovery) => headers.insert(Self::RECOVERY, recovery),
            None => headers.remove(Self::RECOVERY),
        };
    }

    /// A client of the member whose row has that address.
    pub fn client(&self, address: Address) -> Client {
        match self.trust.current().at(address) {
            Some(member) => self.client_of(&member.name, address),
            None => self.client_at(None, address),
        }
    }

    /// A client of a member, which is at the `recorded` address unless it was found elsewhere.
    pub fn client_of(&self, member: &Name, recorded: Address) -> Client {
        self.client_at(Some(member), self.locations.address(member, recorded))
    }

    /// A client of the member with the Raft membership's entry `peer`.
    pub fn client_of_peer(&self, peer: &Peer) -> Option<Client> {
        Some(self.client_of(&peer.name.parse().ok()?, peer.address.parse().ok()?))
    }

    /// A client of the server at exactly this address, which must be `member`, or any member for `None`.
    pub fn client_at(&self, member: Option<&Name>, address: Address) -> Client {
        let (client, recovery) = {
            let mut shared = self.shared.lock();
            let PeerClients { name, config, clients, .. } = &mut *shared;
            let new = || Client::tls_with_name(address, name.clone(), self.accepting(config, member));
            (clients.entry((member.cloned(), address)).or_insert_with(new).clone(), shared.recovery_header())
        };
        marked(client, recovery)
    }

    /// A client of the member whose row has that address. The server must show the cluster's certificate.
    pub fn pinned_client(&self, address: Address, cluster: Fingerprint) -> Result<Client, Error> {
        let identity = self.shared.lock().identity.clone();
        let trusted = self.trust.current();
        let address = trusted.at(address).map_or(address, |member| self.locations.address(&member.name, address));
        let client = Client::tls(address, Some(&identity), &ServerTrust::Pinned(cluster))?;
        Ok(marked(client, self.shared.lock().recovery_header()))
    }

    /// A client that asks a member to present the certificate in `member`, in case it has renewed that certificate
    /// since.
    pub fn former_client(&self, member: &TrustedMember) -> Option<Client> {
        let name = member.fingerprint.former_server_name().try_into().ok()?;
        let config = self.accepting(&self.shared.lock().config, Some(&member.name));
        let address = self.locations.address(&member.name, member.address);
        Some(marked(Client::tls_with_name(address, name, config), self.shared.lock().recovery_header()))
    }

    /// A client of the daemon with this member certificate, which need not be trusted. Its requests name no recovery,
    /// so that a daemon on the other side of one accepts them.
    pub fn client_across_recovery(&self, address: Address, certificate: Fingerprint) -> Client {
        let check = move |presented: Fingerprint| {
            if presented == certificate { Ok(()) } else { Err(WrongServer::NoMember(presented)) }
        };
        let shared = self.shared.lock();
        let mut config = shared.config.clone();
        config.dangerous().set_certificate_verifier(Arc::new(PinnedVerifier::with_check(check)));
        Client::tls_with_name(address, shared.name.clone(), config)
    }

    /// A new connection for forwarded requests, with this ALPN protocol.
    pub async fn dial_proxy(&self, to: &Destination, protocol: &str) -> io::Result<TlsStream<TcpStream>> {
        let tls = self.dial(Some(&to.member), to.address, protocol).await?;
        configure_tcp(tls.get_ref().0).map(|()| tls)
    }

    /// The member that listens at exactly this address.
    pub async fn identify(&self, address: Address, timeout: Duration) -> io::Result<Name> {
        let tls = in_time(address, timeout, self.dial(None, address, "http/1.1")).await?;
        self.member_behind(&tls).ok_or_else(|| io::Error::other("the server is no longer a member"))
    }

    /// Closes the connections to former members and former addresses.
    pub fn retain(&self, members: &TrustSet) {
        self.locations.retain(members);
        let current = |member: &TrustedMember| self.locations.address(&member.name, member.address);
        let used: HashSet<Address> = members.iter().map(current).collect();
        self.shared.lock().clients.retain(|(_, address), _| used.contains(address));
        self.proxy.retain(|address| used.contains(address));
    }

    async fn dial(&self, member: Option<&Name>, address: Address, protocol: &str) -> io::Result<TlsStream<TcpStream>> {
        let (mut config, name) = {
            let shared = self.shared.lock();
            (self.accepting(&shared.config, member), shared.name.clone())
        };
        config.alpn_protocols = vec![protocol.into()];
        let opened = async {
            let tcp = TcpStream::connect(address.socket_addr()).await?;
            tcp.set_nodelay(true)?;
            TlsConnector::from(Arc::new(config)).connect(name, tcp).await.map_err(readable)
        };
        in_time(address, DIAL_TIMEOUT, opened).await
    }

    fn accepting(&self, config: &rustls::ClientConfig, member: Option<&Name>) -> rustls::ClientConfig {
        let mut config = config.clone();
        config.dangerous().set_certificate_verifier(verifier(&self.trust, member.cloned()));
        config
    }

    fn member_behind(&self, tls: &TlsStream<TcpStream>) -> Option<Name> {
        let certificate = Fingerprint::of_der(tls.get_ref().1.peer_certificates()?.first()?);
        self.trust.current().get(&certificate).map(|member| member.name.clone())
    }

    /// Opens a connection for Raft. It accepts any member, because Raft's greeting reports a wrong node precisely.
    async fn open_for_raft(self, member: Option<Name>, recorded: String) -> io::Result<PeerStream> {
        let recorded: Address = recorded.parse().map_err(|e| invalid(&e))?;
        let address = member.as_ref().map_or(recorded, |member| self.locations.address(member, recorded));
        let mut attempt = ConnectionAttempt { locations: &self.locations, missing: member };
        let opened = async {
            let tls = self.dial(None, address, "http/1.1").await?;
            match self.member_behind(&tls) {
                Some(found) if attempt.missing.as_ref().is_some_and(|wanted| *wanted != found) => {
                    self.locations.suspect(&found, Some(address));
                }
                _ => attempt.missing = None,
            }
            upgrade(tls, &address.to_string()).await
        };
        in_time(address, CONNECT_TIMEOUT, opened).await
    }
}

impl PeerConnector for Peers {
    fn connect(&self, address: String) -> BoxFuture<'static, io::Result<PeerStream>> {
        Box::pin(self.clone().open_for_raft(None, address))
    }

    fn connect_node(&self, id: NodeId, address: String) -> BoxFuture<'static, io::Result<PeerStream>> {
        let member = self.trust.current().iter().find(|member| member.id == Some(id)).map(|member| member.name.clone());
        Box::pin(self.clone().open_for_raft(member, address))
    }
}

/// Starts a search for a member unless the connection reaches it. It is a guard, because Raft cancels slow attempts.
struct ConnectionAttempt<'a> {
    locations: &'a Locations,
    missing: Option<Name>,
}

impl Drop for ConnectionAttempt<'_> {
    fn drop(&mut self) {
        if let Some(member) = &self.missing {
            self.locations.suspect(member, None);
        }
    }
}

/// Accepts the certificates of the member `wanted`, or of any member for `None`.
fn verifier(trust: &Trust, wanted: Option<Name>) -> Arc<PinnedVerifier> {
    let trust = trust.clone();
    Arc::new(PinnedVerifier::with_check(move |presented| match (trust.current().get(&presented), &wanted) {
        (None, _) => Err(WrongServer::NoMember(presented)),
        (Some(found), Some(wanted)) if found.name != *wanted => {
            Err(WrongServer::OtherMember { found: found.name.clone(), wanted: wanted.clone() })
        }
        (Some(_), _) => Ok(()),
    }))
}

/// Adds the header [`Peers::RECOVERY`] to all requests of a client.
fn marked(client: Client, recovery: Option<HeaderValue>) -> Client {
    match recovery {
        Some(recovery) => client.header(Peers::RECOVERY, recovery),
        None => client,
    }
}

fn to_header(recovery: RecoveryId) -> HeaderValue {
    // Digits and dashes are always valid in a header.
    HeaderValue::try_from(recovery.to_string()).unwrap_or(HeaderValue::from_static(""))
}

async fn in_time<T>(address: Address, timeout: Duration, opened: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let late = |_| io::Error::new(io::ErrorKind::TimedOut, format!("{address} does not respond"));
    tokio::time::timeout(timeout, opened).await.map_err(late)?
}

fn invalid(e: &dyn std::fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, e.to_string())
}

/// Replaces the debug output of rustls by the reason for a rejected certificate.
fn readable(error: io::Error) -> io::Error {
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(rustls::Error::InvalidCertificate(rustls::CertificateError::Other(reason))) => {
            io::Error::new(error.kind(), NotTrusted { reason: reason.to_string() })
        }
        _ => error,
    }
}

/// Upgrades a connection, and returns the raw stream.
async fn upgrade(tls: TlsStream<TcpStream>, address: &str) -> io::Result<PeerStream> {
    let request = Request::builder()
        .method(Method::POST)
        .uri(RAFT_PATH)
        .header(HOST, address)
        .header(CONNECTION, "Upgrade")
        .header(UPGRADE, PROTOCOL)
        .body(Empty::<Bytes>::new())
        .map_err(|e| invalid(&e))?;
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(tls)).await.map_err(io::Error::other)?;
    let mut connection = Box::pin(connection.with_upgrades());
    let mut reply = Box::pin(sender.send_request(request));
    // The connection may end with the upgrade before the response is polled. The response is ready then.
    let (response, is_done) = tokio::select! {
        biased;
        response = &mut reply => (response, false),
        ended = &mut connection => {
            ended.map_err(io::Error::other)?;
            (reply.await, true)
        }
    };
    let response = response.map_err(io::Error::other)?;
    if response.status() != StatusCode::SWITCHING_PROTOCOLS {
        let reason = format!("{address} responded with {} to the connection upgrade", response.status());
        return Err(match response.status() {
            StatusCode::FORBIDDEN => io::Error::new(io::ErrorKind::PermissionDenied, NotTrusted { reason }),
            _ => io::Error::new(io::ErrorKind::ConnectionRefused, reason),
        });
    }
    let upgrade = hyper::upgrade::on(response);
    let upgraded = if is_done {
        upgrade.await
    } else {
        let (upgraded, ended) = tokio::join!(upgrade, connection);
        ended.and(upgraded)
    };
    Ok(Box::new(TokioIo::new(upgraded.map_err(io::Error::other)?)))
}
