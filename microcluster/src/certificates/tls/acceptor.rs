//! Chooses a connection's TLS configuration from the client's hello.
//!
//! A rustls server prefers P-384 to X25519, whatever the order of its provider. Most clients support both and send an
//! X25519 key, so each would be asked for a second hello. They get a configuration without P-384.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::sign::SingleCertAndKey;
use rustls::{Error, NamedGroup, ServerConfig};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;

use super::key_pair::KeyPair;

/// Selects a pair by the requested server name and the connection's local address, which rustls does not know.
type Override = dyn Fn(Option<&str>, IpAddr) -> Option<KeyPair> + Send + Sync;

/// The TLS configuration of a listener. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Acceptor {
    all_groups: Arc<ServerConfig>,
    for_x25519: Arc<ServerConfig>,
    overriding: Option<Arc<Override>>,
}

impl Acceptor {
    pub(super) fn new(configure: &dyn Fn(Arc<CryptoProvider>) -> Result<ServerConfig, Error>) -> Result<Self, Error> {
        let provider = microcluster_client::crypto_provider();
        let mut narrowed = CryptoProvider::clone(&provider);
        if provider.kx_groups.iter().any(|group| group.name() == NamedGroup::X25519) {
            narrowed.kx_groups.retain(|group| group.name() != NamedGroup::secp384r1);
        }
        let (all_groups, for_x25519) = (configure(provider)?.into(), configure(narrowed.into())?.into());
        Ok(Acceptor { all_groups, for_x25519, overriding: None })
    }

    /// Presents the pair that `select` returns for a connection, if any, in place of the usual one.
    pub fn overridden_by(
        self,
        select: impl Fn(Option<&str>, IpAddr) -> Option<KeyPair> + Send + Sync + 'static,
    ) -> Self {
        Acceptor { overriding: Some(Arc::new(select)), ..self }
    }

    pub async fn accept<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: S,
        local: IpAddr,
    ) -> io::Result<TlsStream<S>> {
        let start = LazyConfigAcceptor::new(rustls::server::Acceptor::default(), stream).await?;
        let groups = start.client_hello().named_groups().unwrap_or_default();
        let mut config = match groups.iter().find(|group| matches!(group, NamedGroup::X25519 | NamedGroup::secp384r1)) {
            Some(NamedGroup::X25519) => self.for_x25519.clone(),
            _ => self.all_groups.clone(),
        };
        if let Some(select) = &self.overriding
            && let Some(pair) = select(start.client_hello().server_name(), local.to_canonical())
        {
            Arc::make_mut(&mut config).cert_resolver = Arc::new(SingleCertAndKey::from(pair.certified()));
        }
        start.into_stream(config).await
    }
}

#[cfg(test)]
mod tests {
    use microcluster_client::{ServerTrust, client_config};
    use rustls::HandshakeKind;
    use tokio_rustls::TlsConnector;

    use super::*;
    use crate::certificates::tls::{CertificateCell, Generate, server_config};

    #[tokio::test]
    async fn the_first_hello_is_enough() {
        let pair = KeyPair::generate(&Generate { name: "c1", addresses: &[] }).unwrap();
        let config = client_config(None, &ServerTrust::Pinned(pair.fingerprint())).unwrap();
        let (acceptor, (near, far)) = (server_config(CertificateCell::new(pair)).unwrap(), tokio::io::duplex(1 << 16));
        let connect = TlsConnector::from(Arc::new(config)).connect("c1".try_into().unwrap(), near);
        let (_client, server) = tokio::try_join!(connect, acceptor.accept(far, [127, 0, 0, 1].into())).unwrap();
        let connection = server.get_ref().1;
        assert_eq!(connection.handshake_kind(), Some(HandshakeKind::Full));
        assert_eq!(connection.negotiated_key_exchange_group().unwrap().name(), NamedGroup::X25519);
    }
}
