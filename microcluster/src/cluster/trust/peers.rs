//! Connections to the other members: pooled HTTP clients, and the streams that Raft runs on.

use std::collections::HashMap;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use http::header::{CONNECTION, HOST, UPGRADE};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, StatusCode};
use http_body_util::Empty;
use hyper::body::Bytes;
use hyper_util::rt::TokioIo;
use microcluster_client::{
    Address, Client, Error, Fingerprint, Identity, Name, PinnedVerifier, ServerTrust, TlsError,
    client_config_with_verifier,
};
use parking_lot::Mutex;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::db::recovery::RecoveryMark;
use crate::db::{NotTrusted, PROTOCOL, PeerConnector, PeerStream, RecoveryGeneration};
use crate::tls::MEMBER_SERVER_NAME;
use crate::trust::{Trust, TrustSet};

/// The path that upgrades a connection for Raft.
const RAFT_PATH: &str = "/core/internal/database";
/// Timeout for opening a connection, including TLS and the upgrade.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// Opens connections to other members as this member. Clones share their connections.
#[derive(Clone, Debug)]
pub(crate) struct Peers(Arc<Mutex<Shared>>);

#[derive(Debug)]
struct Shared {
    identity: Identity,
    verifier: Arc<PinnedVerifier>,
    /// The server name for which members show their own certificates.
    name: ServerName<'static>,
    config: rustls::ClientConfig,
    clients: HashMap<Address, Client>,
    /// The recovery that this member's database stems from.
    era: Arc<RecoveryGeneration>,
    /// Members with a new address, by the address that the member table still has.
    moved: HashMap<Address, (Name, Address)>,
}

/// The server at the address of a member does not have the certificate of a trusted member.
#[derive(Debug, thiserror::Error)]
#[error("the server has the certificate {0}, which belongs to no member")]
struct NoMember(Fingerprint);

impl Peers {
    /// The header with the recovery that the sender's database stems from. Members of earlier versions neither send nor
    /// read it.
    pub const RECOVERY: HeaderName = HeaderName::from_static("microcluster-recovery");

    /// Connects with the certificate in `identity`, and accepts servers with the certificate of a trusted member.
    pub fn new(identity: &Identity, trust: Trust) -> Result<Peers, TlsError> {
        let verifier = Arc::new(PinnedVerifier::with_check(move |presented| {
            if trust.is_trusted(&presented) { Ok(()) } else { Err(NoMember(presented)) }
        }));
        let config = client_config_with_verifier(Some(identity), verifier.clone())?;
        let name =
            ServerName::try_from(MEMBER_SERVER_NAME).map_err(|_| TlsError::Name { name: MEMBER_SERVER_NAME.into() })?;
        let shared = Shared {
            identity: identity.clone(),
            verifier,
            name,
            config,
            clients: HashMap::new(),
            era: Arc::default(),
            moved: HashMap::new(),
        };
        Ok(Peers(Arc::new(Mutex::new(shared))))
    }

    /// Connects with another certificate from now on. The other members close the Raft connections of the old one.
    pub fn identify_as(&self, identity: Identity) -> Result<(), TlsError> {
        let mut shared = self.0.lock();
        shared.config = client_config_with_verifier(Some(&identity), shared.verifier.clone())?;
        shared.identity = identity;
        shared.clients.clear();
        Ok(())
    }

    /// Sets the recovery that this member's database stems from, for all further requests.
    pub fn stem_from(&self, era: Arc<RecoveryGeneration>) {
        self.0.lock().era = era;
    }

    /// The recovery that this member's database stems from, if known.
    pub fn recovery(&self) -> Option<RecoveryMark> {
        self.0.lock().era.own()
    }

    /// Sets the header [`Peers::RECOVERY`] of a request to another member.
    pub fn mark(&self, headers: &mut HeaderMap) {
        headers.remove(Self::RECOVERY);
        if let Some(recovery) = self.recovery() {
            headers.insert(Self::RECOVERY, to_header(recovery));
        }
    }

    /// A client of the member at that address.
    pub fn client(&self, address: Address) -> Client {
        let (client, recovery) = {
            let mut shared = self.0.lock();
            let address = shared.present_address(address);
            let Shared { name, config, clients, era, .. } = &mut *shared;
            let new = || Client::tls_with_name(address, name.clone(), config.clone());
            (clients.entry(address).or_insert_with(new).clone(), era.own())
        };
        marked(client, recovery)
    }

    /// A client of the server at that address, which must show the cluster's certificate.
    pub fn pinned_client(&self, address: Address, cluster: Fingerprint) -> Result<Client, Error> {
        let identity = self.0.lock().identity.clone();
        let client = Client::tls(address, Some(&identity), &ServerTrust::Pinned(cluster))?;
        Ok(marked(client, self.recovery()))
    }

    /// A new connection to the member at that address, for HTTP/1.1.
    pub async fn stream(&self, address: Address) -> io::Result<TlsStream<TcpStream>> {
        let (mut config, name, address) = {
            let shared = self.0.lock();
            (shared.config.clone(), shared.name.clone(), shared.present_address(address))
        };
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        let opened = async {
            let tcp = TcpStream::connect(address.socket_addr()).await?;
            tcp.set_nodelay(true)?;
            TlsConnector::from(Arc::new(config)).connect(name, tcp).await.map_err(readable)
        };
        in_time(&address.to_string(), opened).await
    }

    /// Connects to a member at its new address as long as the member table has the old one.
    pub fn divert(&self, name: &Name, before: Address, now: Address) {
        self.0.lock().moved.insert(before, (name.clone(), now));
    }

    /// Closes the connections to former members, and forgets new addresses that the member table has now.
    pub fn retain(&self, members: &TrustSet) {
        let mut shared = self.0.lock();
        shared
            .moved
            .retain(|before, (name, _)| members.iter().any(|member| member.name == *name && member.address == *before));
        let moved: Vec<Address> = shared.moved.values().map(|(_, now)| *now).collect();
        shared
            .clients
            .retain(|address, _| moved.contains(address) || members.iter().any(|member| member.address == *address));
    }
}

impl Shared {
    /// The present address of the member that the member table has at this address.
    fn present_address(&self, address: Address) -> Address {
        self.moved.get(&address).map_or(address, |(_, now)| *now)
    }
}

impl PeerConnector for Peers {
    fn connect(&self, address: String) -> Pin<Box<dyn Future<Output = io::Result<PeerStream>> + Send>> {
        let peers = self.clone();
        Box::pin(async move {
            let opened = async {
                let parsed: Address = address.parse().map_err(|e| invalid(&e))?;
                upgrade(peers.stream(parsed).await?, &address).await
            };
            in_time(&address, opened).await
        })
    }
}

/// Adds the header [`Peers::RECOVERY`] to all requests of a client.
fn marked(client: Client, recovery: Option<RecoveryMark>) -> Client {
    match recovery {
        Some(recovery) => client.header(Peers::RECOVERY, to_header(recovery)),
        None => client,
    }
}

fn to_header(recovery: RecoveryMark) -> HeaderValue {
    // Digits and dashes are always valid in a header.
    HeaderValue::try_from(recovery.to_string()).unwrap_or(HeaderValue::from_static(""))
}

async fn in_time<T>(address: &str, opened: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let late = |_| io::Error::new(io::ErrorKind::TimedOut, format!("{address} does not respond"));
    tokio::time::timeout(CONNECT_TIMEOUT, opened).await.map_err(late)?
}

fn invalid(e: &dyn std::fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, e.to_string())
}

/// Replaces the debug output of rustls by the reason for a refused certificate.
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
    let mut answer = Box::pin(sender.send_request(request));
    // The connection may end with the upgrade before the answer is polled. The answer is ready then.
    let (response, is_done) = tokio::select! {
        biased;
        response = &mut answer => (response, false),
        ended = &mut connection => {
            ended.map_err(io::Error::other)?;
            (answer.await, true)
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
