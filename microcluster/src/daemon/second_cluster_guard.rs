//! Keeps a first member that has lost its state directory from serving as a second, empty cluster.
//!
//! Such a machine still has its bootstrap file, and the only evidence of its past is that the other members keep
//! connecting to it for Raft. They reject its new certificate before they show theirs, so the evidence is
//! unauthenticated. It therefore counts only before an unattended bootstrap, and in the process that performed one
//! until a second member joins.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use rustls::server::{Acceptor, ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::LazyConfigAcceptor;

use super::StartError;
use crate::certificates::tls::{ClusterResolver, MEMBER_SERVER_NAME};
use crate::error::Error;
use crate::membership::trust_store::Trust;
use crate::readiness::Check;
use crate::state::State;
use crate::state_dir::{MODE_PUBLIC, write_file};
use crate::state_files;
use crate::tasks::{TaskLost, blocking};

/// How long a daemon listens before an unattended bootstrap. Members retry a lost peer at least once a second.
const LISTEN_TIME: Duration = Duration::from_secs(3);
/// The maximum number of connections that are read concurrently meanwhile.
const CONNECTIONS_MAX: usize = 256;
/// An error such as a lack of file descriptors would otherwise repeat immediately.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(10);
const CALLED: &str = "members of another cluster are calling this address, so this machine has probably lost its \
                      state and bootstrapped a second cluster. Run `microctl reset --force` here, and join the \
                      original again";
/// A marker file that exists once this daemon has been a member. It keeps a removed daemon from bootstrapping a second
/// cluster.
pub(crate) const WAS_MEMBER: &str = state_files::WAS_MEMBER;

/// What this process knows about a cluster that the machine may have belonged to.
#[derive(Debug, Default)]
pub(crate) struct PreviousCluster {
    /// This process has bootstrapped unattended, and its cluster never had a second member.
    is_possible: AtomicBool,
    has_called: AtomicBool,
}

/// Presents the certificates of the cluster address, and reports Raft connections to the [`PreviousCluster`].
#[derive(Debug)]
pub(super) struct WatchingResolver {
    pub certificates: ClusterResolver,
    pub trust: Trust,
    pub previous: Arc<PreviousCluster>,
}

impl PreviousCluster {
    /// Listens for a while, and returns the address of a member that calls.
    pub async fn listen(&self, tcp: &TcpListener) -> Option<IpAddr> {
        let mut hellos = FuturesUnordered::new();
        let caller = async {
            loop {
                tokio::select! {
                    accepted = tcp.accept(), if hellos.len() < CONNECTIONS_MAX => match accepted {
                        Ok((stream, peer)) => hellos.push(async move { opens_raft(stream).await.then_some(peer.ip()) }),
                        Err(_) => tokio::time::sleep(ACCEPT_RETRY_DELAY).await,
                    },
                    Some(caller) = hellos.next() => if let Some(caller) = caller { break caller },
                }
            }
        };
        let caller = tokio::time::timeout(LISTEN_TIME, caller).await.ok();
        self.is_possible.store(caller.is_none(), Ordering::Relaxed);
        caller
    }

    /// Forgets the bootstrap, because an operator initialises the daemon.
    pub fn forget(&self) {
        self.is_possible.store(false, Ordering::Relaxed);
        self.has_called.store(false, Ordering::Relaxed);
    }

    /// The readiness check that fails once the former cluster has called.
    pub fn check(self: Arc<Self>) -> Check {
        Check::new("unattended-bootstrap", move |_| {
            let has_called = self.has_called.load(Ordering::Relaxed);
            std::future::ready(if has_called { Err(Error::unavailable(CALLED)) } else { Ok(()) })
        })
    }
}

impl ResolvesServerCert for WatchingResolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        if self.previous.is_possible.load(Ordering::Relaxed) && is_for_raft(&hello) {
            if self.trust.current().iter().count() > 1 {
                self.previous.forget();
            } else if !self.previous.has_called.swap(true, Ordering::Relaxed) {
                tracing::error!("{CALLED}");
            }
        }
        self.certificates.resolve(hello)
    }
}

async fn opens_raft(stream: TcpStream) -> bool {
    LazyConfigAcceptor::new(Acceptor::default(), stream).await.is_ok_and(|start| is_for_raft(&start.client_hello()))
}

/// Whether a client asks for the member certificate without offering HTTP/2. Members do that only when they connect to
/// a known peer.
fn is_for_raft(hello: &ClientHello<'_>) -> bool {
    hello.server_name() == Some(MEMBER_SERVER_NAME)
        && hello.alpn().is_some_and(|offered| offered.eq([&b"http/1.1"[..]]))
}

/// Records that this daemon has been a member.
pub(crate) async fn note_member(state: &State) -> Result<(), StartError> {
    let marker = state.state_dir().join(WAS_MEMBER);
    if state.settings().unattended.may_bootstrap() {
        blocking("marker", move || if marker.exists() { Ok(()) } else { write_file(&marker, b"", MODE_PUBLIC) })
            .await??;
    }
    Ok(())
}

/// Whether this daemon has been a member.
pub(super) async fn was_member(state: &State) -> Result<bool, TaskLost> {
    let marker = state.state_dir().join(WAS_MEMBER);
    blocking("marker", move || marker.exists()).await
}
