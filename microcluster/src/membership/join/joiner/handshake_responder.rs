//! Completes TLS handshakes on a joiner's cluster address during admission, so that the leader's
//! reachability check succeeds.

use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};

use crate::certificates::tls::{Acceptor, CertificateCell, KeyPair, server_config};

/// How many connections are handled concurrently; others wait in the system's queue.
const HANDSHAKES_MAX: usize = 16;
/// How long a handshake may take. A busy leader is slow, and rejects the join if the connection closes.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(15);
/// Pause after a failed accept: the process is out of file descriptors, so an immediate retry would fail, too.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Runs `work`, and meanwhile presents the certificate `server_pair` to every client that connects. Serves nothing
/// else.
pub(super) async fn answering<T>(
    tcp: &TcpListener,
    server_pair: &KeyPair,
    work: impl Future<Output = T>,
) -> Result<T, rustls::Error> {
    let acceptor = server_config(CertificateCell::new(server_pair.clone()))?;
    let mut handshakes = FuturesUnordered::new();
    let mut work = pin!(work);
    loop {
        tokio::select! {
            done = &mut work => return Ok(done),
            Some(()) = handshakes.next() => {}
            accepted = tcp.accept(), if handshakes.len() < HANDSHAKES_MAX => {
                handshakes.push(handshake(&acceptor, accepted));
            }
        }
    }
}

/// Only completes the handshake, which is enough for the client to see the certificate.
async fn handshake(acceptor: &Acceptor, accepted: io::Result<(TcpStream, SocketAddr)>) {
    let (stream, peer) = match accepted {
        Ok(accepted) => accepted,
        Err(e) => {
            tracing::warn!(error = %e, "cannot accept a connection");
            return tokio::time::sleep(ACCEPT_PAUSE).await;
        }
    };
    let responded = async {
        let local = stream.local_addr()?.ip();
        acceptor.accept(stream, local).await?.shutdown().await
    };
    match tokio::time::timeout(HANDSHAKE_TIMEOUT, responded).await {
        Ok(Ok(())) => tracing::debug!(%peer, "accepted a connection on this joiner's address"),
        Ok(Err(e)) => tracing::debug!(%peer, error = %e, "a TLS handshake failed"),
        Err(_) => tracing::debug!(%peer, "a TLS handshake timed out"),
    }
}
