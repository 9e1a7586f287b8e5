//! Server-side TLS. The certificate can be replaced while connections are open, and client
//! certificates are requested but never required.

use std::sync::Arc;

use microcluster_client::as_version_3;
use parking_lot::RwLock;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ClientHello, NoServerSessionStorage, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::version::{TLS12, TLS13};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, ServerConfig, SignatureScheme};

use super::acceptor::Acceptor;
use super::former_pairs::FormerPairs;
use super::key_pair::{CLUSTER_NAME, KeyPair};

/// A member asks for this server name to get another member's own certificate.
///
/// Members verify each other by the certificates in the member table. So the cluster's certificate can change while a
/// member is down, and a removed member that has kept the cluster's key cannot pose as a member.
pub(crate) const MEMBER_SERVER_NAME: &str = "member.microcluster";

/// The key pair that a listener presents. Clones share it; a change applies to new connections.
#[derive(Clone, Debug)]
pub(crate) struct CertificateCell(Arc<RwLock<KeyPair>>);

impl CertificateCell {
    pub fn new(pair: KeyPair) -> Self {
        CertificateCell(Arc::new(RwLock::new(pair)))
    }

    pub fn set(&self, pair: KeyPair) {
        *self.0.write() = pair;
    }

    pub fn current(&self) -> KeyPair {
        self.0.read().clone()
    }
}

impl ResolvesServerCert for CertificateCell {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.current().certified())
    }
}

/// A machine with a ticket asks for this server name, to get the certificate that the ticket names.
pub(crate) const TICKET_SERVER_NAME: &str = "ticket.microcluster";

/// Whether clients ask for this name to get one particular certificate, which the built-in CA must not replace.
pub(super) fn is_reserved_server_name(name: &str) -> bool {
    let name = name.trim_end_matches('.');
    let is_former = name.split_once('.').is_some_and(|(_, domain)| domain == MEMBER_SERVER_NAME);
    is_former || [CLUSTER_NAME, MEMBER_SERVER_NAME, TICKET_SERVER_NAME].contains(&name)
}

/// The key pair of the tickets, while there are any. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct TicketKey(Arc<RwLock<Option<KeyPair>>>);

impl TicketKey {
    pub fn set(&self, pair: Option<KeyPair>) {
        *self.0.write() = pair;
    }

    fn current(&self) -> Option<KeyPair> {
        self.0.read().clone()
    }
}

/// The certificates of the cluster address: this member's own for [`MEMBER_SERVER_NAME`], that of the tickets for
/// [`TICKET_SERVER_NAME`], a former one for its own server name, else the cluster's.
#[derive(Debug)]
pub(crate) struct ClusterResolver {
    pub tickets: TicketKey,
    pub cluster: CertificateCell,
    pub member: CertificateCell,
    pub former: FormerPairs,
}

impl ResolvesServerCert for ClusterResolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let pair = match hello.server_name() {
            Some(MEMBER_SERVER_NAME) => self.member.current(),
            Some(TICKET_SERVER_NAME) => self.tickets.current().unwrap_or_else(|| self.cluster.current()),
            name => name.and_then(|name| self.former.for_server_name(name)).unwrap_or_else(|| self.cluster.current()),
        };
        Some(pair.certified())
    }
}

/// A version of TLS. See [`AdditionalServer::min_tls_version`](crate::AdditionalServer::min_tls_version).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum TlsVersion {
    /// TLS 1.2, with ECDHE and AEAD cipher suites only.
    Tls12,
    /// TLS 1.3.
    #[default]
    Tls13,
}

/// The TLS 1.3 configuration of a listener that presents `certificate`.
pub(crate) fn server_config(certificate: impl ResolvesServerCert + 'static) -> Result<Acceptor, Error> {
    server_config_since(TlsVersion::Tls13, true, certificate)
}

/// Like [`server_config`], for this version of TLS and later ones.
pub(crate) fn server_config_since(
    version: TlsVersion,
    requests_client_certificate: bool,
    certificate: impl ResolvesServerCert + 'static,
) -> Result<Acceptor, Error> {
    let versions = match version {
        TlsVersion::Tls12 => vec![&TLS13, &TLS12],
        TlsVersion::Tls13 => vec![&TLS13],
    };
    let certificate: Arc<dyn ResolvesServerCert> = Arc::new(certificate);
    Acceptor::new(&|provider| {
        let verifier = AnyClientCertificate {
            algorithms: provider.signature_verification_algorithms,
            is_requested: requests_client_certificate,
        };
        let mut config = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&versions)?
            .with_client_cert_verifier(Arc::new(verifier))
            .with_cert_resolver(certificate.clone());
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        // No session resumption: a client has to prove on every connection that it has the key of its certificate.
        // Members keep their connections open, so this costs little.
        config.send_tls13_tickets = 0;
        config.session_storage = Arc::new(NoServerSessionStorage {});
        Ok(config)
    })
}

/// Accepts every client certificate whose owner proves that it has the key. The API looks the fingerprint up for each
/// request, because the set of trusted members changes while connections are open.
#[derive(Debug)]
struct AnyClientCertificate {
    algorithms: WebPkiSupportedAlgorithms,
    is_requested: bool,
}

impl ClientCertVerifier for AnyClientCertificate {
    fn offer_client_auth(&self) -> bool {
        self.is_requested
    }

    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        rustls::server::ParsedCertificate::try_from(&as_version_3(end_entity))?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, &as_version_3(cert), dss, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, &as_version_3(cert), dss, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
