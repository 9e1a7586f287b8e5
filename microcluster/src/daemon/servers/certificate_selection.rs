//! Selects an additional server's certificate: the one for the requested server name, otherwise its own, otherwise the
//! cluster's or one from its built-in CA, otherwise the daemon's.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use microcluster_client::{Address, Name};
use parking_lot::RwLock;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use super::OpenServerError;
use crate::api::extension::Additional;
use crate::certificates::tls::{self, KeyPair, PairFiles, SniPair};
use crate::state::State;
use crate::tasks::blocking;

pub(super) struct ServerCertificate {
    name: Name,
    state: State,
    named: RwLock<Vec<SniPair>>,
}

impl ServerCertificate {
    /// Loads the certificates of a server. Generates its dedicated one if it has none.
    pub async fn open(state: &State, server: &Additional, address: Address) -> Result<Self, OpenServerError> {
        let (name, state) = (server.name.clone(), state.clone());
        let prepared = state.server_certificates().prepare(&name, address).await;
        prepared.map_err(|source| OpenServerError::Certificate { name: name.clone(), source })?;
        let named = |files: &PairFiles| SniPair { files: files.clone(), pair: None, error: None };
        let certificate =
            ServerCertificate { name, state, named: RwLock::new(server.named.iter().map(named).collect()) };
        certificate.reload_named().await;
        Ok(certificate)
    }

    /// Reads the SNI certificates again. If one cannot be used, this is logged and the one in use is kept.
    pub async fn reload_named(&self) {
        let mut pairs = self.named.read().clone();
        for named in &mut pairs {
            let files = named.files.clone();
            match blocking("SNI certificate", move || files.load()).await {
                Ok(Ok(pair)) => {
                    let fingerprint = pair.fingerprint();
                    if named.pair.replace(pair).is_some_and(|old| old.fingerprint() != fingerprint) {
                        tracing::info!(server = %self.name, %fingerprint, "a server has a new SNI certificate");
                    }
                    named.error = None;
                }
                Ok(Err(reason)) => self.log_problem(&mut named.error, reason),
                Err(lost) => tracing::error!(error = %lost, "cannot reload a certificate"),
            }
        }
        self.named.write().clone_from(&pairs);
        self.state.server_certificates().set_sni_pairs(&self.name, pairs);
    }

    /// The pair from the built-in CA for a connection to this server, which listens on `address`.
    pub fn issued(&self, address: Address, server_name: Option<&str>, local: IpAddr) -> Option<KeyPair> {
        if server_name.is_some_and(|name| self.for_server_name(name).is_some()) {
            return None;
        }
        let (ca, names) = self.state.server_certificates().built_in_ca(&self.name, address)?;
        ca.for_connection(&names, server_name, local)
    }

    /// Logs a problem once.
    fn log_problem(&self, logged: &mut Option<String>, problem: String) {
        if logged.as_ref() != Some(&problem) {
            let server = &self.name;
            tracing::error!(%server, error = problem, "a certificate cannot be used; keeping the current one");
            *logged = Some(problem);
        }
    }

    fn for_server_name(&self, name: &str) -> Option<KeyPair> {
        let pairs: Vec<KeyPair> = self.named.read().iter().filter_map(|named| named.pair.clone()).collect();
        tls::for_server_name(&pairs, name).cloned()
    }

    fn current(&self) -> KeyPair {
        let selected = self.state.server_certificates().selected(&self.name).and_then(|(_, pair)| pair);
        // A bootstrap or join opens the servers before it has the cluster certificate.
        selected.unwrap_or_else(|| self.state.server_certificate().current())
    }
}

/// Presents the current certificate of a server.
pub(super) struct Resolver(pub Arc<ServerCertificate>);

impl ResolvesServerCert for Resolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let named = hello.server_name().and_then(|name| self.0.for_server_name(name));
        Some(named.unwrap_or_else(|| self.0.current()).certified())
    }
}

impl fmt::Debug for Resolver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Resolver")
    }
}
