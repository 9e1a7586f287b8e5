//! Client-side failover: a request goes to the next member if one is unavailable.

use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http::uri::PathAndQuery;
use http::{Request, StatusCode};
use rustls::pki_types::ServerName;

use super::timeouts::{note_member, request_body};
#[cfg(feature = "websocket")]
use super::transport::Stream;
use super::transport::{Connector, server_of};
use super::{Client, ConnectionPool, RawResponse, RequestBody};
use crate::tls::client_config;
use crate::{Address, Error, HostAddress, Identity, ServerTrust};

/// How long a member may take to accept a connection before the client tries the next one.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The members that a client can use.
#[derive(Debug)]
pub(super) struct Servers {
    all: Vec<Arc<ConnectionPool>>,
    /// The member that the next request goes to first.
    current: AtomicUsize,
    /// The list that this one is a [copy](Client::with_own_cursor) of. It also leaves a member that this one leaves.
    original: Option<Arc<Servers>>,
}

/// The wait for one member. Unless it is [accepted](Self::accept), the client leaves that member. That happens at
/// the drop, because a timeout, including the caller's own, cancels the call.
struct MemberAttempt<'a> {
    servers: &'a Servers,
    index: usize,
    is_accepted: bool,
}

impl Client {
    /// Creates a client that fails over between several members. It connects on the first call.
    ///
    /// Each request goes to the member that responded last. If that member is unreachable or responds
    /// with 503, the client tries the next one. A mutating request is retried only if it was certainly
    /// not executed, so failover never applies a write twice. After a call that times out, loses its
    /// connection or is cancelled before its response, the next call starts at the next member.
    ///
    /// An address is `IP:PORT` or `HOST:PORT`. A DNS name counts as one member: each new connection
    /// resolves it, and uses the first of its addresses that accepts.
    ///
    /// ```no_run
    /// use microcluster_client::{Client, ServerTrust};
    ///
    /// # async fn example(cluster_crt: &str, token: &str) -> Result<(), Box<dyn std::error::Error>> {
    /// let trust = ServerTrust::pinned_pem(cluster_crt)?;
    /// let client = Client::any(["10.0.0.1:8443", "10.0.0.2:8443"], &trust)?.bearer(token);
    /// println!("{} members", client.cluster_members().await?.len());
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::Address`] if an address is invalid, [`Error::Tls`] if `trust` is invalid.
    #[doc(alias = "failover")]
    pub fn any(addresses: impl IntoIterator<Item = impl Display>, trust: &ServerTrust) -> Result<Self, Error> {
        Client::of_cluster(addresses, None, trust)
    }

    /// Like [`Client::any`], with a client certificate for mTLS.
    ///
    /// # Errors
    /// As for [`Client::any`]; also [`Error::Tls`] if the certificate is invalid.
    pub fn any_as(
        addresses: impl IntoIterator<Item = impl Display>,
        identity: &Identity,
        trust: &ServerTrust,
    ) -> Result<Self, Error> {
        Client::of_cluster(addresses, Some(identity), trust)
    }

    fn of_cluster(
        addresses: impl IntoIterator<Item = impl Display>,
        identity: Option<&Identity>,
        trust: &ServerTrust,
    ) -> Result<Self, Error> {
        let hosts = addresses.into_iter().map(|address| parse(address.to_string())).collect::<Result<Vec<_>, _>>()?;
        // No address is the same error as an empty one.
        let first = hosts.first().cloned().map_or_else(|| parse(String::new()), Ok)?;
        let config =
            client_config(identity, trust).map_err(|source| Error::Tls { server: server_of(&first.0), source })?;
        let pool = |(host, name): (HostAddress, ServerName<'static>)| {
            let origin = format!("https://{host}");
            ConnectionPool::new(Connector::tls(host, name, config.clone(), CONNECT_TIMEOUT), origin)
        };
        let servers =
            Servers { all: hosts.into_iter().map(pool).collect(), current: AtomicUsize::new(0), original: None };
        Ok(Client { servers: Some(Arc::new(servers)), ..Client::new(pool(first)) })
    }

    /// Tries the members in turn until one returns a final response.
    pub(super) async fn ask_each(&self, servers: &Servers, request: Request<Bytes>) -> Result<RawResponse, Error> {
        let is_safe = request.method().is_safe();
        let mut first: Option<Result<RawResponse, Error>> = None;
        for (index, shared) in servers.in_turn() {
            let attempt = servers.attempt(index);
            let reply = ask(shared, request.clone()).await;
            let is_undone = match &reply {
                Ok(response) => response.status() == StatusCode::SERVICE_UNAVAILABLE,
                Err(error) => is_safe || !error.outcome_unknown(),
            };
            if !is_undone {
                if reply.is_ok() {
                    attempt.accept();
                }
                return reply;
            }
            // The response of a member says more than a failed connection.
            if first.as_ref().is_none_or(|first| first.is_err() && reply.is_ok()) {
                first = Some(reply);
            }
        }
        // There is at least one member.
        first.unwrap_or_else(|| Err(self.no_server()))
    }

    /// A connection for a websocket, to the first member that accepts one.
    #[cfg(feature = "websocket")]
    pub(super) async fn connect_http1(&self) -> Result<Stream, Error> {
        let connect = async |shared: &ConnectionPool| {
            shared.connector.connect_http1().await.map_err(|e| e.to_error(shared.server().clone()))
        };
        let Some(servers) = &self.servers else { return connect(&self.shared).await };
        let mut first = None;
        for (index, shared) in servers.in_turn() {
            let attempt = servers.attempt(index);
            match connect(shared).await {
                Ok(stream) => {
                    attempt.accept();
                    return Ok(stream);
                }
                Err(error) => drop(first.get_or_insert(error)),
            }
        }
        Err(first.unwrap_or_else(|| self.no_server()))
    }

    /// Sends a request whose body cannot be repeated to the current member only.
    pub(super) async fn ask_current(&self, request: Request<RequestBody>) -> Result<RawResponse, Error> {
        let Some(servers) = &self.servers else { return self.shared.request(request).await };
        let Some((index, shared)) = servers.in_turn().next() else { return Err(self.no_server()) };
        let attempt = servers.attempt(index);
        shared.request(addressed_to(shared, request)?).await.inspect(|_| attempt.accept())
    }

    /// The member that the next request goes to first.
    pub(super) fn current(&self) -> &ConnectionPool {
        match &self.servers {
            Some(servers) => servers.in_turn().next().map_or(&self.shared, |(_, shared)| shared),
            None => &self.shared,
        }
    }

    /// A copy with its own cursor in the list of members, so that other requests do not change its current member.
    pub(super) fn with_own_cursor(&self) -> Client {
        let own = |it: &Arc<Servers>| Servers {
            all: it.all.clone(),
            current: it.current.load(Ordering::Relaxed).into(),
            original: Some(Arc::clone(it)),
        };
        Client { servers: self.servers.as_ref().map(own).map(Arc::new), ..self.clone() }
    }

    /// Leaves the current member, although it has responded.
    pub(super) fn skip_member(&self) {
        if let Some(servers) = &self.servers {
            servers.current.store(servers.after(servers.current.load(Ordering::Relaxed)), Ordering::Relaxed);
        }
    }

    /// Continues with the member that has responded to `copy`.
    pub(super) fn adopt_cursor(&self, copy: &Client) {
        if let (Some(own), Some(copy)) = (&self.servers, &copy.servers) {
            own.current.store(copy.current.load(Ordering::Relaxed), Ordering::Relaxed);
        }
    }

    fn no_server(&self) -> Error {
        let source = std::io::ErrorKind::NotConnected.into();
        Error::Unreachable { server: self.shared.server().clone(), source }
    }
}

impl Servers {
    /// All members with their indexes, the current one first.
    fn in_turn(&self) -> impl Iterator<Item = (usize, &Arc<ConnectionPool>)> {
        let begin = self.current.load(Ordering::Relaxed);
        let all = self.all.iter().enumerate();
        all.clone().skip(begin).chain(all.take(begin))
    }

    fn attempt(&self, index: usize) -> MemberAttempt<'_> {
        self.all.get(index).into_iter().for_each(note_member);
        MemberAttempt { servers: self, index, is_accepted: false }
    }

    fn after(&self, index: usize) -> usize {
        (index + 1) % self.all.len().max(1)
    }

    /// Moves on only from `index`, so that concurrent calls to one hung member do not skip the healthy ones.
    fn leave(&self, index: usize) {
        self.current.compare_exchange(index, self.after(index), Ordering::Relaxed, Ordering::Relaxed).ok();
        if let Some(original) = &self.original {
            original.leave(index);
        }
    }
}

impl MemberAttempt<'_> {
    /// The member has responded, so the next request goes there too.
    fn accept(mut self) {
        self.is_accepted = true;
    }
}

impl Drop for MemberAttempt<'_> {
    fn drop(&mut self) {
        if self.is_accepted {
            self.servers.current.store(self.index, Ordering::Relaxed);
        } else {
            self.servers.leave(self.index);
        }
    }
}

/// The address, and its server name for TLS.
fn parse(text: String) -> Result<(HostAddress, ServerName<'static>), Error> {
    text.parse::<Address>().map(|address| (address.into(), address.ip().into())).or_else(|source| {
        let host = HostAddress::cluster(&text).map_err(|source| Error::Address { address: text.clone(), source })?;
        let name = host.host().to_owned().try_into().map_err(|_| Error::Address { address: text, source })?;
        Ok((host, name))
    })
}

async fn ask(member: &ConnectionPool, request: Request<Bytes>) -> Result<RawResponse, Error> {
    member.request(addressed_to(member, request)?.map(request_body)).await
}

fn addressed_to<B>(member: &ConnectionPool, mut request: Request<B>) -> Result<Request<B>, Error> {
    let path = request.uri().path_and_query().map_or("/", PathAndQuery::as_str).to_owned();
    let uri = format!("{}{path}", member.origin).parse();
    *request.uri_mut() = uri.map_err(|e: http::uri::InvalidUri| Error::Request { path, source: e.into() })?;
    Ok(request)
}
