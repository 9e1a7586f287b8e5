//! The test server's TLS listener. The daemon identifies client certificates by fingerprint, whereas tests create users
//! by signing certificates with their own CA.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use microcluster::axum::body::Body;
use microcluster::axum::http::Request;
use microcluster::client::{crypto_provider, pem};
use microcluster::{Caller, State};
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;

use super::Cause;
use crate::auth::requester::Requester;
use crate::server::auth_filter::{AuthFilter, Authenticated};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// After a failed `accept`, such as for lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// All texts are PEM.
pub(super) fn tls((certificate, key): &(String, String), client_authorities: &str) -> Result<TlsAcceptor, Cause> {
    let (provider, mut roots) = (crypto_provider(), RootCertStore::empty());
    for authority in pem::certificates(client_authorities)? {
        roots.add(authority)?;
    }
    let clients = WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone()).allow_unauthenticated();
    let chain = pem::certificates(certificate)?;
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_client_cert_verifier(clients.build()?)
        .with_single_cert(chain, pem::private_key(key)?)?;
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(Arc::new(config).into())
}

/// Serves until the caller drops the future, which ends all connections.
pub(super) async fn serve(socket: TcpListener, tls: TlsAcceptor, state: State) {
    let mut connections = JoinSet::new();
    loop {
        let Ok((stream, _)) = socket.accept().await else {
            tokio::time::sleep(ACCEPT_PAUSE).await;
            continue;
        };
        while connections.try_join_next().is_some() {}
        let (tls, state) = (tls.clone(), state.clone());
        connections.spawn(async move {
            if let Err(error) = converse(stream, tls, state).await {
                tracing::debug!(%error, "a connection to the test server failed");
            }
        });
    }
}

async fn converse(stream: TcpStream, tls: TlsAcceptor, state: State) -> Result<(), Cause> {
    stream.set_nodelay(true)?;
    let stream = tokio::time::timeout(HANDSHAKE_TIMEOUT, tls.accept(stream)).await??;
    let user = stream.get_ref().1.peer_certificates().and_then(|chain| {
        let (_, certificate) = x509_parser::parse_x509_certificate(chain.first()?).ok()?;
        Requester::of_subject(certificate.subject()).map(|user| Authenticated(Arc::new(user)))
    });
    let auth_filter = state.shared::<AuthFilter>().ok_or("the daemon has no API server")?;
    let service = service_fn(move |request: Request<Incoming>| {
        let (auth_filter, state, mut request) = (auth_filter.clone(), state.clone(), request.map(Body::new));
        if let Some(user) = user.clone() {
            request.extensions_mut().insert(user);
        }
        async move { Ok::<_, Infallible>(Box::pin(auth_filter.serve(state, &Caller::Anonymous, request)).await) }
    });
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder.http2().max_concurrent_streams(None);
    builder.serve_connection_with_upgrades(TokioIo::new(stream), service).await
}
