//! Decides which clients get a certificate from the built-in CA in place of the cluster certificate.
//!
//! A client that connects to an IP address sends no server name, so a member cannot tell whether it verifies that
//! address or expects exactly the cluster certificate. The CA therefore issues nothing until an operator enables it,
//! and then serves only the connections for which the cluster certificate is not valid.

use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};

use microcluster_client::CertificateName;
use parking_lot::Mutex;

use super::authority::Authority;
use super::key_pair::{KeyPair, KeyPairError};
use super::listener_names::ListenerNames;
use super::server::CertificateCell;
use crate::error::Chain;

/// Bounds the cache, which grows with each move of a server.
const CACHED_MAX: usize = 64;

/// A member's built-in CA, which follows its current cluster certificate.
pub(crate) struct BuiltInCa {
    pub cluster: CertificateCell,
    is_enabled: AtomicBool,
    cache: Mutex<Option<IssuedCache>>,
}

struct IssuedCache {
    authority: Authority,
    pairs: Vec<(Vec<CertificateName>, KeyPair)>,
}

impl BuiltInCa {
    pub fn new(cluster: CertificateCell) -> BuiltInCa {
        BuiltInCa { cluster, is_enabled: AtomicBool::new(false), cache: Mutex::default() }
    }

    pub fn set_enabled(&self, is_enabled: bool) {
        self.is_enabled.store(is_enabled, Ordering::Relaxed);
    }

    /// The certificates that the clients of `cluster` need, as PEM. `authority` is an operator's CA, or empty.
    ///
    /// They include the built-in CA while it is disabled, so that no client needs another file when it is enabled.
    pub fn trust(&self, cluster: KeyPair, authority: &str) -> Result<String, KeyPairError> {
        if !cluster.certificate.has_built_in_ca() {
            return Ok(if authority.is_empty() { cluster.certificate.pem } else { authority.to_owned() });
        }
        // The cluster certificate comes first, because clients that pin take the first one.
        let first = cluster.certificate.pem.trim_end().to_owned();
        self.with_cache(cluster, |cache| Ok(format!("{first}\n{}", cache.authority.pem())))
    }

    /// The pair for a connection to the address `local`; `None` if it gets the cluster certificate.
    pub fn for_connection(&self, names: &ListenerNames, server_name: Option<&str>, local: IpAddr) -> Option<KeyPair> {
        let cluster = self.active()?;
        names.is_uncovered(&cluster.certificate, server_name, local).then(|| self.issue(cluster, &names.all))?
    }

    /// The pair that a listener has besides the cluster certificate, if it needs one and the CA is active.
    pub fn for_listener(&self, names: &ListenerNames) -> Option<KeyPair> {
        let cluster = self.active()?;
        names.all.iter().any(|name| !cluster.certificate.covers(name)).then(|| self.issue(cluster, &names.all))?
    }

    /// The cluster's pair, if the CA issues certificates next to it.
    fn active(&self) -> Option<KeyPair> {
        let cluster = self.is_enabled.load(Ordering::Relaxed).then(|| self.cluster.current());
        cluster.filter(|cluster| cluster.certificate.has_built_in_ca())
    }

    /// After a failure, the listener presents the cluster certificate, and the status reports the mismatch.
    fn issue(&self, cluster: KeyPair, names: &[CertificateName]) -> Option<KeyPair> {
        let issued = self.with_cache(cluster, |IssuedCache { authority, pairs }| {
            if let Some((_, pair)) = pairs.iter().find(|(cached, _)| cached == names) {
                return Ok(pair.clone());
            }
            let pair = authority.issue(names)?;
            tracing::info!(?names, fingerprint = %pair.fingerprint(), "the built-in CA has issued a certificate");
            pairs.insert(0, (names.to_vec(), pair.clone()));
            pairs.truncate(CACHED_MAX);
            Ok(pair)
        });
        issued.inspect_err(|e| tracing::error!(error = %Chain(e), "the built-in CA cannot issue a certificate")).ok()
    }

    fn with_cache<T>(
        &self,
        cluster: KeyPair,
        action: impl FnOnce(&mut IssuedCache) -> Result<T, KeyPairError>,
    ) -> Result<T, KeyPairError> {
        match &mut *self.cache.lock() {
            Some(cache) if cache.authority.cluster.fingerprint() == cluster.fingerprint() => action(cache),
            other => action(other.insert(IssuedCache { authority: Authority::derive(cluster)?, pairs: Vec::new() })),
        }
    }
}
