//! The status of additional servers, and of the certificates that listeners present.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::timestamp::Timestamp;
use crate::{Address, CertificateName, Fingerprint, Name};

/// The status of an additional server on one daemon.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct ServerReport {
    /// The configured address.
    pub address: Address,
    /// Which certificate the server presents. Omitted for a server without TLS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate: Option<CertificateKind>,
    /// The certificate's fingerprint. Omitted while the certificate does not exist.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fingerprint: Option<Fingerprint>,
    /// When the certificate expires. Omitted while it does not exist.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<Timestamp>,
    /// The DNS names and IP addresses that the certificate is valid for.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub names: Vec<CertificateName>,
    /// The further names for which the server has a certificate from the built-in CA.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub issued_names: Vec<CertificateName>,
    /// The host of the address that the server advertises to its clients, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub advertised_name: Option<CertificateName>,
    /// Present if the certificate is not valid for the server's address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mismatch: Option<CertificateMismatch>,
    /// Why a member's server is not listening, or why its certificate files cannot be used.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The server's certificate files that are symbolic links, with their targets.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub links: BTreeMap<String, String>,
}

/// Which certificate an additional server presents.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum CertificateKind {
    /// One that the daemon has generated for this server.
    Dedicated,
    /// One that an operator has installed for this server.
    Custom,
    /// The cluster certificate, as the fallback.
    Cluster,
    /// The daemon's own certificate, as the fallback before bootstrap or join.
    Member,
}

/// A listener whose certificate is not valid for its address. Clients that verify names reject it there.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct CertificateMismatch {
    /// The certificate to replace: `cluster`, `server`, or the name of an additional server.
    pub certificate: String,
    /// The additional server that presents it. Omitted for the cluster address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub server: Option<Name>,
    /// The IP address or DNS name that the certificate lacks.
    pub missing: CertificateName,
    /// Whether a renewal adds it. Otherwise the operator has to supply another certificate.
    pub is_renewable: bool,
}

impl ServerReport {
    /// Creates the status of a server without TLS.
    #[must_use]
    pub fn new(address: Address) -> Self {
        ServerReport {
            address,
            certificate: None,
            fingerprint: None,
            expires_at: None,
            names: Vec::new(),
            issued_names: Vec::new(),
            advertised_name: None,
            mismatch: None,
            error: None,
            links: BTreeMap::new(),
        }
    }
}

impl CertificateMismatch {
    /// Creates a mismatch.
    #[must_use]
    pub fn new(certificate: String, server: Option<Name>, missing: CertificateName, is_renewable: bool) -> Self {
        CertificateMismatch { certificate, server, missing, is_renewable }
    }
}
