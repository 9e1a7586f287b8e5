//! Decides which clients get a certificate from the built-in CA in place of the cluster certificate.
//!
//! A client that connects to an IP address sends no server name, so a member cannot tell whether it verifies that
//! address or expects exactly the cluster certificate. An upgrade therefore never enables the CA. New clusters have
//! the partial mode, which serves only the connections for which the cluster certificate is not valid. The full mode is
//! for clusters whose clients all have the CA.
//!
//! A member issues during the handshake, from what it has in memory. A renewal thus needs no quorum and no task.

use std::net::IpAddr;
use std::sync::Arc;

use microcluster_client::{CaMode, CertificateName, Timestamp};
use parking_lot::{Mutex, RwLock};

use super::authority::{Authority, Lifetime};
use super::ca_settings::CaSettings;
use super::key_pair::{KeyPair, KeyPairError};
use super::listener_names::ListenerNames;
use super::server::{CertificateCell, is_reserved_server_name};
use crate::error::Chain;

/// Bounds the cache, which grows with each renewal and each change of a listener's names.
const CACHED_MAX: usize = 64;

/// A member's built-in CA, which follows its current cluster certificate.
pub(crate) struct BuiltInCa {
    pub cluster: CertificateCell,
    settings: RwLock<Arc<CaSettings>>,
    /// The last result of [`of_machine`](super::listener_names::of_machine).
    machine_names: RwLock<Vec<CertificateName>>,
    cache: Mutex<Option<IssuedCache>>,
}

struct IssuedCache {
    authority: Authority,
    pairs: Vec<(Vec<CertificateName>, Lifetime, KeyPair)>,
}

impl BuiltInCa {
    pub fn new(cluster: CertificateCell) -> BuiltInCa {
        BuiltInCa { cluster, settings: RwLock::default(), machine_names: RwLock::default(), cache: Mutex::default() }
    }

    pub fn settings(&self) -> Arc<CaSettings> {
        self.settings.read().clone()
    }

    pub fn set_settings(&self, settings: CaSettings) {
        *self.settings.write() = Arc::new(settings);
    }

    pub fn set_machine_names(&self, names: Vec<CertificateName>) {
        *self.machine_names.write() = names;
    }

    /// The certificate of the CA that belongs to `cluster`, as PEM. An operator's certificate has none.
    pub fn certificate(&self, cluster: KeyPair) -> Result<Option<String>, KeyPairError> {
        let has_ca = cluster.certificate.has_built_in_ca();
        has_ca.then(|| self.with_cache(cluster, |cache| Ok(cache.authority.pem()))).transpose()
    }

    /// The certificates that the clients of `cluster` need, as PEM. `authority` is an operator's CA, or empty.
    ///
    /// They include the built-in CA while it is disabled, so that no client needs another file when it is enabled.
    pub fn trust(&self, cluster: KeyPair, authority: &str, settings: &CaSettings) -> Result<String, KeyPairError> {
        let own = cluster.certificate.pem.clone();
        // Some clients read only the first certificate, so that one must verify what the members present.
        let is_full = settings.is_enabled && settings.mode == CaMode::Full;
        Ok(match self.certificate(cluster)? {
            Some(ca) if is_full => format!("{ca}{}\n", own.trim_end()),
            Some(ca) => format!("{}\n{ca}", own.trim_end()),
            None if authority.is_empty() => own,
            None => authority.to_owned(),
        })
    }

    /// The pair for a connection to the address `local`; `None` if it gets the listener's usual certificate.
    pub fn for_connection(&self, names: &ListenerNames, server_name: Option<&str>, local: IpAddr) -> Option<KeyPair> {
        if server_name.is_some_and(is_reserved_server_name) {
            return None;
        }
        let (cluster, mode, names) = self.active(names)?;
        let needs_issued = mode == CaMode::Full || names.is_uncovered(&cluster.certificate, server_name, local);
        needs_issued.then(|| self.issue(cluster, mode, &names.all, Timestamp::now()))?
    }

    /// The pair that a listener has besides the cluster certificate, if it needs one and the CA is active.
    pub fn for_listener(&self, names: &ListenerNames) -> Option<KeyPair> {
        let (cluster, mode, names) = self.active(names)?;
        let needs_issued = mode == CaMode::Full || names.all.iter().any(|name| !cluster.certificate.covers(name));
        needs_issued.then(|| self.issue(cluster, mode, &names.all, Timestamp::now()))?
    }

    /// The cluster's pair, the mode, and all names to certify for a listener, if the CA issues certificates.
    fn active(&self, own: &ListenerNames) -> Option<(KeyPair, CaMode, ListenerNames)> {
        let settings = self.settings();
        let cluster = settings.is_enabled.then(|| self.cluster.current())?;
        let mut names = own.clone();
        names.add_forwarded(&settings.added_names);
        if settings.has_machine_names {
            names.add_of_machine(&self.machine_names.read());
        }
        settings.is_active(&cluster.certificate).then_some((cluster, settings.mode, names))
    }

    /// After a failure, the listener presents the cluster certificate, and the status reports the mismatch.
    fn issue(&self, cluster: KeyPair, mode: CaMode, names: &[CertificateName], now: Timestamp) -> Option<KeyPair> {
        let lifetime = match mode {
            CaMode::Full => Lifetime::short(&cluster.certificate, now),
            // An upgrade from 0.1.16 must not change what a member presents.
            _ => Lifetime::of(&cluster.certificate),
        };
        let issued = self.with_cache(cluster, |IssuedCache { authority, pairs }| {
            if let Some((.., pair)) = pairs.iter().find(|cached| cached.0 == names && cached.1 == lifetime) {
                return Ok(pair.clone());
            }
            let pair = authority.issue(names, lifetime)?;
            let (fingerprint, expires_at) = (pair.fingerprint(), pair.certificate.expires_at);
            tracing::info!(?names, %fingerprint, %expires_at, "the built-in CA has issued a certificate");
            pairs.insert(0, (names.to_vec(), lifetime, pair.clone()));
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
        // The CA depends on the key's encoding too, and a member starts with the one in its files.
        let is_same = |own: &KeyPair| own.fingerprint() == cluster.fingerprint() && own.key_pem() == cluster.key_pem();
        match &mut *self.cache.lock() {
            Some(cache) if is_same(&cache.authority.cluster) => action(cache),
            other => action(other.insert(IssuedCache { authority: Authority::derive(cluster)?, pairs: Vec::new() })),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::time::Duration;

    use rustls::RootCertStore;
    use rustls::pki_types::pem::PemObject;
    use rustls::pki_types::{CertificateDer, UnixTime};

    use super::*;
    use crate::certificates::tls::CLUSTER_NAME;

    const DAY_S: i64 = 86_400;

    #[test]
    fn the_full_mode_renews_its_certificates_for_as_long_as_the_ca_lasts() {
        let cluster = KeyPair::generate_for(CLUSTER_NAME, &[]).unwrap();
        let (ca, mut roots) = (BuiltInCa::new(CertificateCell::new(cluster.clone())), RootCertStore::empty());
        let root = ca.certificate(cluster.clone()).unwrap().unwrap();
        roots.add(CertificateDer::from_pem_slice(root.as_bytes()).unwrap()).unwrap();
        let at = |day: i64| cluster.certificate.valid_from.unix_seconds() + day * DAY_S;
        let (names, mut serials) = (["a.example".parse().unwrap()], BTreeSet::new());
        // The day of the member's clock, and that of the client's.
        let days = [(1, 1), (400, 400), (800, 711), (1200, 1470), (3652, 3652), (-20_000, 1), (5000, 3652)];
        for (member, client) in days {
            let now = Timestamp::from_unix_seconds(at(member)).unwrap();
            let pair = ca.issue(cluster.clone(), CaMode::Full, &names, now).unwrap();
            let lifetime = pair.certificate.expires_at.since(pair.certificate.valid_from).unwrap();
            assert!(lifetime < Duration::from_hours(398 * 24), "{lifetime:?}");
            let (leaf, name) = (&pair.chain()[0], "a.example".try_into().unwrap());
            let now = UnixTime::since_unix_epoch(Duration::from_secs(at(client).cast_unsigned()));
            microcluster_client::verify_server_certificate(leaf, &pair.chain()[1..], &roots, &name, now)
                .unwrap_or_else(|error| panic!("days {member} and {client}: {error}"));
            serials.insert(x509_parser::parse_x509_certificate(leaf).unwrap().1.raw_serial().to_vec());
        }
        assert!(serials.len() >= 5, "each renewal has its own serial number");
    }
}
