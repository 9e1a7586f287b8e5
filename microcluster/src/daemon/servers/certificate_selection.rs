//! Selects an additional server's certificate: the one for the requested server name, otherwise its own, otherwise the
//! cluster's, otherwise the daemon's.

use std::fmt;
use std::sync::Arc;

use microcluster_client::{Address, Name};
use parking_lot::RwLock;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use super::OpenServerError;
use crate::error::Chain;
use crate::extension::Additional;
use crate::state::State;
use crate::tasks::blocking;
use crate::tls::{self, Generate, KeyPair, PairFiles, SharedPair};

pub(super) struct ServerCertificate {
    name: Name,
    state: State,
    /// The server always has its own certificate.
    dedicated: bool,
    dedicated_pair: RwLock<Option<KeyPair>>,
    /// The problem with the files that was logged last.
    logged: RwLock<String>,
    named: Vec<Named>,
}

/// A key pair for the clients that ask for one of its names.
struct Named {
    files: PairFiles,
    /// `None` if the files have been unusable since the server opened.
    pair: RwLock<Option<KeyPair>>,
    logged: RwLock<String>,
}

impl ServerCertificate {
    /// Loads the certificate of a server. Generates it if the server needs its own and has none.
    pub async fn open(state: &State, server: &Additional, address: Address) -> Result<Self, OpenServerError> {
        let (dir, name, dedicated) = (state.dir().clone(), server.name.clone(), server.dedicated);
        let dedicated_pair = blocking("server certificate", move || -> Result<Option<KeyPair>, OpenServerError> {
            let loaded = tls::load(&dir, name.as_str());
            let loaded = loaded.map_err(|source| OpenServerError::Load { name: name.clone(), source })?;
            if loaded.is_some() || !dedicated {
                return Ok(loaded);
            }
            let pair = KeyPair::generate(&Generate { name: name.as_str(), addresses: &[address.ip()] });
            let pair = pair.map_err(|source| OpenServerError::Make { name: name.clone(), source })?;
            tls::install(&dir, name.as_str(), &SharedPair::own(pair.clone()), false)
                .map_err(|source| OpenServerError::Store { name, source })?;
            Ok(Some(pair))
        })
        .await??;
        let (name, state) = (server.name.clone(), state.clone());
        let named =
            |files: &PairFiles| Named { files: files.clone(), pair: RwLock::default(), logged: RwLock::default() };
        let certificate = ServerCertificate {
            name,
            state,
            dedicated,
            dedicated_pair: RwLock::new(dedicated_pair),
            logged: RwLock::default(),
            named: server.named.iter().map(named).collect(),
        };
        certificate.reload_named().await;
        Ok(certificate)
    }

    /// Reads the certificate again. If it cannot be used, this is logged and the one in use is kept.
    pub async fn reload(&self) {
        let (dir, name) = (self.state.dir().clone(), self.name.clone());
        match blocking("server certificate", move || tls::load(&dir, name.as_str())).await {
            Ok(Ok(pair)) => self.set(pair),
            Ok(Err(e)) => self.log_problem(&self.logged, Chain(&e).to_string()),
            Err(lost) => tracing::error!(error = %lost, "cannot reload a certificate"),
        }
        self.reload_named().await;
    }

    async fn reload_named(&self) {
        for named in &self.named {
            let files = named.files.clone();
            match blocking("SNI certificate", move || files.load()).await {
                Ok(Ok(pair)) => {
                    let fingerprint = pair.fingerprint();
                    if named.pair.write().replace(pair).is_some_and(|old| old.fingerprint() != fingerprint) {
                        tracing::info!(server = %self.name, %fingerprint, "a server has a new SNI certificate");
                    }
                    named.logged.write().clear();
                }
                Ok(Err(e)) => self.log_problem(&named.logged, Chain(&e).to_string()),
                Err(lost) => tracing::error!(error = %lost, "cannot reload a certificate"),
            }
        }
    }

    fn set(&self, pair: Option<KeyPair>) {
        if self.dedicated && pair.is_none() {
            let path = self.state.dir().key_pair(self.name.as_str()).certificate;
            return self.log_problem(&self.logged, format!("{} and its key are missing", path.display()));
        }
        let mut current = self.dedicated_pair.write();
        let fingerprint = |pair: &Option<KeyPair>| pair.as_ref().map(KeyPair::fingerprint);
        if fingerprint(&current) != fingerprint(&pair) {
            tracing::info!(server = %self.name, current = pair.is_some(), "a server now presents a new certificate");
            *current = pair;
        }
        self.logged.write().clear();
    }

    /// Logs a problem once.
    fn log_problem(&self, logged: &RwLock<String>, problem: String) {
        let mut logged = logged.write();
        if *logged != problem {
            let server = &self.name;
            tracing::error!(%server, error = problem, "a certificate cannot be used; keeping the current one");
            *logged = problem;
        }
    }

    fn for_server_name(&self, name: &str) -> Option<KeyPair> {
        let pairs: Vec<KeyPair> = self.named.iter().filter_map(|named| named.pair.read().clone()).collect();
        tls::for_server_name(&pairs, name).cloned()
    }

    fn current(&self) -> KeyPair {
        let current = self.dedicated_pair.read().clone();
        current.unwrap_or_else(|| match self.state.joined_node() {
            Ok(node) => node.cluster_certificate.current(),
            Err(_) => self.state.server_certificate().current(),
        })
    }
}

/// Presents the present certificate of a server.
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
