//! Relates the certificates of this daemon's listeners to their current addresses.

use std::collections::BTreeMap;

use microcluster_client::{Address, CertificateKind, CertificateMismatch, CertificateName, Name, ServerReport};

use super::State;
use crate::cluster::certificates::{CLUSTER, SERVER};
use crate::tls::{KeyPair, listener_names};

impl State {
    /// Makes the additional servers present the key pairs that are in their files now.
    pub(crate) async fn reload_server_certificates(&self) {
        self.server_certificates().reload(&self.servers()).await;
    }

    /// The additional servers that have an address.
    pub(crate) fn server_reports(&self) -> BTreeMap<Name, ServerReport> {
        self.servers().into_iter().map(|(name, address)| (name.clone(), self.server_report(&name, address))).collect()
    }

    /// The listeners whose certificates are not valid for their addresses.
    pub(crate) fn certificate_mismatches(&self) -> Vec<CertificateMismatch> {
        let of_cluster_address = self.node().ok().and_then(|node| {
            let certificate = node.cluster_certificate.current().certificate;
            let missing =
                listener_names::missing(&certificate, node.address, &self.server_certificates().member_names())?;
            Some(CertificateMismatch::new(CLUSTER.to_owned(), None, missing, certificate.is_generated))
        });
        let of_servers = self.server_reports().into_values().filter_map(|server| server.mismatch);
        of_cluster_address.into_iter().chain(of_servers).collect()
    }

    /// The names that a generated cluster certificate needs for this daemon's listeners, besides the member's own.
    pub(crate) fn fallback_names(&self) -> Vec<CertificateName> {
        let servers = self.addresses_presenting(&[CertificateKind::Cluster, CertificateKind::Member]);
        servers.into_iter().chain(self.settings().listen).flat_map(listener_names::of_address).collect()
    }

    /// The addresses of the additional servers that present one of these kinds of certificate.
    pub(crate) fn addresses_presenting(&self, kinds: &[CertificateKind]) -> Vec<Address> {
        let presents = |server: &ServerReport| server.certificate.is_some_and(|kind| kinds.contains(&kind));
        self.server_reports().into_values().filter(presents).map(|server| server.address).collect()
    }

    fn server_report(&self, name: &Name, address: Address) -> ServerReport {
        let (certificates, mut report) = (self.server_certificates(), ServerReport::new(address));
        let closed = self.node().ok().and_then(|node| node.config.closed_servers().remove(name));
        report.error = closed.or_else(|| certificates.server(name).ok()?.error);
        report.links = certificates.server(name).map(|server| server.links).unwrap_or_default();
        let Some((kind, pair)) = certificates.selected(name) else { return report };
        report.certificate = Some(kind);
        let Some(KeyPair { certificate, .. }) = pair else { return report };
        (report.fingerprint, report.expires_at) = (Some(certificate.fingerprint), Some(certificate.expires_at));
        report.names = certificate.all_names();
        report.mismatch = listener_names::missing(&certificate, address, &certificates.member_names()).map(|missing| {
            let (to_replace, is_renewable) = match kind {
                CertificateKind::Cluster => (CLUSTER, certificate.is_generated),
                CertificateKind::Member => (SERVER, certificate.is_generated),
                _ => (name.as_str(), kind == CertificateKind::Dedicated),
            };
            CertificateMismatch::new(to_replace.to_owned(), Some(name.clone()), missing, is_renewable)
        });
        report
    }
}
