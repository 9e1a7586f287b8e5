//! The reachability check of a join: the leader connects to the joiner's address before it admits the joiner.
//!
//! The leader pushes the log to a joiner, so an unreachable joiner could never become a member. While
//! the joiner presents its token, it listens on its address and serves its certificate there
//! (`joiner/handshake_responder.rs`).

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use microcluster_client::{Address, Fingerprint, ServerTrust, TlsError, client_config};
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::certificates::tls::MEMBER_SERVER_NAME;

/// Timeout of the connection and the handshake. The operator should see the error within two seconds.
const TIMEOUT: Duration = Duration::from_millis(1_500);

/// Why the leader cannot connect to a joiner.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ReachabilityError {
    #[error("the connection was refused: nothing is listening there")]
    Refused,
    #[error("there is no route to that address")]
    NoRoute,
    #[error("the connection timed out: a firewall may drop it, or no machine has that address")]
    TimedOut,
    #[error("another server is listening there: its certificate {0} is not that of the joining daemon")]
    OtherServer(Fingerprint),
    #[error("{0}")]
    Failed(String),
}

/// Connects to the address of a joiner, and checks the certificate there.
pub async fn check_reachability(
    address: Address,
    certificate: Fingerprint,
    extra_time: Duration,
) -> Result<(), ReachabilityError> {
    let config = client_config(None, &ServerTrust::Pinned(certificate)).map_err(|e| failed(&e))?;
    let name = ServerName::try_from(MEMBER_SERVER_NAME).map_err(|e| failed(&e))?;
    let connecting = async {
        let tcp = TcpStream::connect(address.socket_addr()).await?;
        TlsConnector::from(Arc::new(config)).connect(name, tcp).await
    };
    match tokio::time::timeout(TIMEOUT + extra_time, connecting).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(e)) => Err(ReachabilityError::of(&e)),
        Err(_) => Err(ReachabilityError::TimedOut),
    }
}

impl ReachabilityError {
    fn of(error: &io::Error) -> ReachabilityError {
        if let Some(tls) = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
            return match TlsError::from(tls.clone()) {
                TlsError::WrongCertificate { presented, .. } => ReachabilityError::OtherServer(presented),
                other => ReachabilityError::Failed(format!(
                    "another server, which is not a microcluster daemon, is listening there: {other}"
                )),
            };
        }
        match error.kind() {
            ErrorKind::ConnectionRefused => ReachabilityError::Refused,
            ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable => ReachabilityError::NoRoute,
            ErrorKind::TimedOut => ReachabilityError::TimedOut,
            ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe => ReachabilityError::Failed(
                "the connection was closed immediately: another program, not the joining daemon, is listening there"
                    .into(),
            ),
            _ => failed(error),
        }
    }
}

fn failed(error: &dyn std::fmt::Display) -> ReachabilityError {
    ReachabilityError::Failed(error.to_string())
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;
    use tokio::net::TcpListener;

    use super::*;
    use crate::certificates::tls::{CertificateCell, Generate, KeyPair, server_config};

    fn pair() -> KeyPair {
        KeyPair::generate(&Generate { name: "c2", addresses: &[] }).unwrap()
    }

    async fn listener() -> (TcpListener, Address) {
        let tcp = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = tcp.local_addr().unwrap().into();
        (tcp, address)
    }

    #[tokio::test]
    async fn the_error_tells_another_server_from_a_closed_port() {
        let (own, other) = (pair(), pair());
        let (tcp, address) = listener().await;
        let acceptor = server_config(CertificateCell::new(own.clone())).unwrap();
        let server = async {
            loop {
                let (stream, _) = tcp.accept().await.unwrap();
                let _ = acceptor.accept(stream, [127, 0, 0, 1].into()).await;
            }
        };
        let tried = async {
            assert_eq!(check_reachability(address, own.fingerprint(), Duration::ZERO).await, Ok(()));
            let rejected = check_reachability(address, other.fingerprint(), Duration::ZERO).await;
            assert_eq!(rejected, Err(ReachabilityError::OtherServer(own.fingerprint())));
        };
        tokio::select! {
            () = server => {}
            () = tried => {}
        }
        drop(tcp);
        assert_eq!(
            check_reachability(address, own.fingerprint(), Duration::ZERO).await,
            Err(ReachabilityError::Refused)
        );
    }

    #[tokio::test]
    async fn a_silent_listener_times_out() {
        let (tcp, address) = listener().await;
        assert_eq!(
            check_reachability(address, pair().fingerprint(), Duration::ZERO).await,
            Err(ReachabilityError::TimedOut)
        );
        // The listener has received the client's hello.
        let (mut stream, _) = tcp.accept().await.unwrap();
        assert!(stream.read_u8().await.is_ok());
    }

    #[tokio::test]
    async fn a_server_without_tls_is_not_the_joiner() {
        let (tcp, address) = listener().await;
        let server = async {
            let (stream, _) = tcp.accept().await.unwrap();
            drop(stream);
        };
        let ((), tried) = tokio::join!(server, check_reachability(address, pair().fingerprint(), Duration::ZERO));
        assert!(
            matches!(&tried, Err(ReachabilityError::Failed(reason)) if reason.contains("another program")),
            "{tried:?}"
        );
    }
}
