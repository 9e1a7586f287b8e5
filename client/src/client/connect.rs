//! The constructors of a client for one daemon.

use std::path::PathBuf;

use rustls::pki_types::ServerName;

use super::Client;
use super::pool::ConnectionPool;
use super::transport::{CONNECT_TIMEOUT, Connector};
use crate::tls::client_config;
use crate::{Address, Error, Identity, Server, ServerTrust};

/// # Connecting
impl Client {
    /// Creates a client for the local daemon's control socket. It connects on the first call.
    pub fn unix(path: impl Into<PathBuf>) -> Self {
        Client::new(ConnectionPool::new(Connector::unix(path.into()), "http://localhost".into()))
    }

    /// Creates a TLS client that presents `identity` and accepts only a server that matches `trust`. It
    /// connects on the first call.
    ///
    /// # Errors
    /// [`Error::Tls`] if the identity is invalid.
    pub fn tls(address: Address, identity: Option<&Identity>, trust: &ServerTrust) -> Result<Self, Error> {
        let server = Server::Tls(address);
        let config = client_config(identity, trust).map_err(|source| Error::Tls { server: server.clone(), source })?;
        Ok(Client::tls_with_config(address, config))
    }

    /// Creates a client with a custom TLS configuration, such as one from [`client_config`]. The
    /// configuration's ALPN protocols are overwritten.
    #[must_use]
    pub fn tls_with_config(address: Address, config: rustls::ClientConfig) -> Self {
        Client::tls_with_name(address, address.ip().into(), config)
    }

    /// Like [`Client::tls_with_config`], with a server name for the TLS handshake and the configuration's verifier.
    #[must_use]
    pub fn tls_with_name(address: Address, name: ServerName<'static>, config: rustls::ClientConfig) -> Self {
        let connector = Connector::tls(address.into(), name, config, CONNECT_TIMEOUT);
        Client::new(ConnectionPool::new(connector, format!("https://{address}")))
    }

    /// The address of the daemon.
    #[must_use]
    pub fn server(&self) -> &Server {
        self.current().server()
    }
}
