//! Verifies client certificates against a bundle of CAs.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use microcluster::client::{pem, verify_client_certificate};
use microcluster::{BUILT_IN_CA_NAME, ClientCertificates};
use parking_lot::RwLock;
use rustls::RootCertStore;
use rustls::pki_types::{CertificateDer, UnixTime};
use x509_parser::x509::X509Name;

use crate::auth::decision_cache::{Cache, DecisionKey};
use crate::auth::requester::Requester;

/// How long the result for a chain is reused, so that most requests verify no signature.
const CACHE_LIFETIME: Duration = Duration::from_secs(5);

/// The user in a valid certificate, if it has a common name; or why the certificate is invalid.
type ChainResult = Result<Option<Requester>, String>;

/// A bundle of CAs for client certificates.
#[derive(Debug)]
pub(crate) struct ClientCa {
    pem: String,
    roots: RootCertStore,
    cache: Cache<ChainResult>,
}

/// A bundle in a file that can change.
#[derive(Debug)]
pub(crate) struct ClientCaFile {
    path: PathBuf,
    current: RwLock<Option<Arc<ClientCa>>>,
}

impl ClientCa {
    pub fn parse(pem: &str) -> Result<ClientCa, String> {
        let mut roots = RootCertStore::empty();
        for certificate in parse_certificates(pem)? {
            if is_built_in_ca(&certificate) {
                return Err(
                    "it contains a cluster's built-in CA, which is only for servers; use a CA of your own".into()
                );
            }
            roots.add(certificate).map_err(|error| format!("it contains an invalid certificate: {error}"))?;
        }
        Ok(ClientCa { pem: pem.to_owned(), roots, cache: Cache::new(CACHE_LIFETIME) })
    }

    /// Checks the issuers, the dates and the key usage of a client's certificate.
    pub fn verify(&self, certificates: &ClientCertificates) -> ChainResult {
        let key = DecisionKey::of(certificates.chain());
        self.cache.find(&key).unwrap_or_else(|| {
            let result = self.verify_chain(certificates.chain());
            self.cache.insert(key, result.clone());
            result
        })
    }

    fn verify_chain(&self, chain: &[Vec<u8>]) -> ChainResult {
        let chain: Vec<CertificateDer<'_>> = chain.iter().map(|der| der.as_slice().into()).collect();
        let (own, intermediates) = chain.split_first().ok_or("the client has no certificate")?;
        verify_client_certificate(own, intermediates, &self.roots, UnixTime::now())?;
        let (_, parsed) = x509_parser::parse_x509_certificate(own).map_err(|error| error.to_string())?;
        Ok(Requester::of_subject(parsed.subject()))
    }
}

impl ClientCaFile {
    /// Trusts no certificate until [`ClientCaFile::reload`] succeeds.
    pub fn new(path: PathBuf) -> ClientCaFile {
        ClientCaFile { path, current: RwLock::default() }
    }

    /// Reads the file, and keeps the current CAs if it is unusable. Blocks.
    pub fn reload(&self) -> Result<(), String> {
        let unusable = |reason: String| format!("cannot use the client CA file {}: {reason}", self.path.display());
        let pem = pem::read_file(&self.path).map_err(|error| unusable(error.to_string()))?;
        if self.current().is_none_or(|current| current.pem != pem) {
            // An incomplete file never replaces the current CAs. At the start, the builder reports it.
            if self.current().is_some() {
                pem::certificates(&pem).map_err(|error| unusable(error.to_string()))?;
            }
            *self.current.write() = Some(Arc::new(ClientCa::parse(&pem).map_err(unusable)?));
            tracing::info!(path = %self.path.display(), "loaded the API server's client CAs");
        }
        Ok(())
    }

    pub fn current(&self) -> Option<Arc<ClientCa>> {
        self.current.read().clone()
    }
}

/// Whether this is a cluster's built-in CA, which is only for servers. The verifier would not enforce that restriction,
/// because it ignores the key usage of a root.
fn is_built_in_ca(certificate: &[u8]) -> bool {
    x509_parser::parse_x509_certificate(certificate)
        .is_ok_and(|(_, parsed)| parsed.subject().iter_common_name().any(|name| name.as_str() == Ok(BUILT_IN_CA_NAME)))
}

/// The certificates in a PEM text, of which there must be at least one.
pub(crate) fn parse_certificates(pem: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    pem::stored_certificates(pem).map_err(|error| error.to_string())
}

/// Extracts the user from the subject of a client certificate.
impl Requester {
    /// The common name is the user, and the organisations are the groups. `None` without a common name.
    pub(crate) fn of_subject(subject: &X509Name<'_>) -> Option<Requester> {
        let name = subject.iter_common_name().next()?.as_str().ok().filter(|name| !name.is_empty())?;
        Some(Requester::new(name, subject.iter_organization().filter_map(|group| group.as_str().ok())))
    }
}
