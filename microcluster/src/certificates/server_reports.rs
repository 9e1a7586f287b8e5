//! Reports whether clients would accept the certificates of this daemon's listeners, at their current addresses.

use std::collections::BTreeMap;

use microcluster_client::{
    Address, CertificateKind, CertificateMismatch, CertificateName, Name, ServerReport, Timestamp,
};

use crate::certificates::tls::listener_names::ListenerNames;
use crate::certificates::tls::{KeyPair, Rejection, SniPair, client_rejection, listener_names};
use crate::certificates::{self, CLUSTER, SERVER, Validity};
use crate::db::Consistency;
use crate::error::Result;
use crate::node::Node;
use crate::state::State;

impl Node {
    /// The names of the cluster address.
    pub(crate) fn listener_names(&self) -> ListenerNames {
        let member = listener_names::of_member(self.address, self.config.current().host.as_ref());
        ListenerNames::of_cluster_address(self.address, self.listens_on, &member)
    }
}

impl State {
    /// The content of `trust.pem` if the cluster certificate is a generated one, or else that certificate.
    #[cfg(feature = "internal")]
    #[doc(hidden)]
    pub fn cluster_certificate_with_ca(&self) -> Result<String> {
        let ca = self.node()?.certificates.ca.clone();
        Ok(ca.trust(ca.cluster.current(), "", &ca.settings()).map_err(certificates::InstallError::BuiltInCa)?)
    }

    /// See [`ServerReport::issued_names`].
    #[cfg(feature = "internal")]
    #[doc(hidden)]
    pub fn issued_names(&self, server: &str) -> Vec<CertificateName> {
        let report = self.server_reports().into_iter().find(|(name, _)| name.as_str() == server);
        report.map(|(_, report)| report.issued_names).unwrap_or_default()
    }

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
            let issued = node.certificates.ca.for_listener(&node.listener_names());
            let certificate = issued.unwrap_or_else(|| node.cluster_certificate.current()).certificate;
            let missing =
                listener_names::missing(&certificate, node.address, &self.server_certificates().member_names())?;
            Some(CertificateMismatch::new(CLUSTER.to_owned(), None, missing, certificate.is_generated))
        });
        let of_servers = self.server_reports().into_values().filter_map(|server| server.mismatch);
        of_cluster_address.into_iter().chain(of_servers).collect()
    }

    /// The validity periods of all certificates of this member, for its status and its metrics.
    pub(crate) async fn certificate_validities(&self, node: &Node) -> Vec<Validity> {
        let mut validities = node.certificates.validities().await;
        for (name, sni) in self.sni_pairs() {
            validities.extend(sni.pair.map(|pair| Validity::of(&name, &pair.certificate, "")));
        }
        validities
    }

    /// The certificates of the listeners that clients would reject or that cannot be loaded, with the reasons.
    pub(crate) async fn unusable_certificates(&self, node: &Node) -> Result<BTreeMap<String, Rejection>> {
        let rows = node.system_db.read(Consistency::Local, certificates::all).await?;
        let rejection = |pair: KeyPair| {
            let row = rows.iter().find(|row| row.certificate.trim() == pair.certificate.pem.trim());
            let at = |now| client_rejection(&pair, row.map_or("", |row| &row.authority), now);
            match at(node.now()) {
                // The advice is about this machine's clock. Without a quorum, correcting it does not change
                // cluster time.
                Some(rejection) if rejection.is_premature => at(Timestamp::now()),
                other => other,
            }
        };
        let mut reasons = vec![(CLUSTER.to_owned(), rejection(node.cluster_certificate.current()))];
        let closed = node.config.closed_servers();
        for name in self.servers().into_keys().filter(|name| !closed.contains_key(name)) {
            let Ok(server) = self.server_certificates().server(&name) else { continue };
            reasons.push((name.to_string(), server.error.map(Rejection::from).or_else(|| rejection(server.pair?))));
        }
        reasons.extend(
            self.sni_pairs()
                .into_iter()
                .map(|(name, sni)| (name, sni.error.map(Rejection::from).or_else(|| rejection(sni.pair?)))),
        );
        Ok(reasons.into_iter().filter_map(|(name, reason)| Some((name, reason?))).collect())
    }

    /// The SNI certificates of the servers that have an address, by path.
    fn sni_pairs(&self) -> BTreeMap<String, SniPair> {
        let servers = self.servers().into_keys().filter_map(|name| self.server_certificates().server(&name).ok());
        servers
            .flat_map(|server| server.sni_pairs)
            .map(|sni| (sni.files.certificate.display().to_string(), sni))
            .collect()
    }

    /// The names that a generated cluster certificate needs for this daemon's listeners, besides the member's own.
    pub(crate) fn fallback_names(&self) -> Vec<CertificateName> {
        let servers = self.servers_presenting(&[CertificateKind::Cluster, CertificateKind::Member]);
        let of_cluster_address = self.settings().listen.into_iter().flat_map(listener_names::of_address);
        servers.into_iter().flat_map(listener_names::of_report).chain(of_cluster_address).collect()
    }

    /// The addresses of the additional servers that present one of these kinds of certificate.
    pub(crate) fn addresses_presenting(&self, kinds: &[CertificateKind]) -> Vec<Address> {
        self.servers_presenting(kinds).iter().map(|server| server.address).collect()
    }

    fn servers_presenting(&self, kinds: &[CertificateKind]) -> Vec<ServerReport> {
        let presents = |server: &ServerReport| server.certificate.is_some_and(|kind| kinds.contains(&kind));
        self.server_reports().into_values().filter(presents).collect()
    }

    fn server_report(&self, name: &Name, address: Address) -> ServerReport {
        let (certificates, mut report) = (self.server_certificates(), ServerReport::new(address));
        let closed = self.node().ok().and_then(|node| node.config.closed_servers().remove(name));
        report.error = closed.or_else(|| certificates.server(name).ok()?.error);
        report.links = certificates.server(name).map(|server| server.links).unwrap_or_default();
        report.advertised_name = certificates.server(name).ok().and_then(|server| server.advertised_name);
        let Some((kind, pair)) = certificates.selected(name) else { return report };
        report.certificate = Some(kind);
        let Some(KeyPair { certificate, .. }) = pair else { return report };
        (report.fingerprint, report.expires_at) = (Some(certificate.fingerprint), Some(certificate.expires_at));
        report.names = certificate.all_names();
        if let Some((ca, names)) = certificates.built_in_ca(name, address)
            && let Some(issued) = ca.for_listener(&names)
        {
            report.issued_names = issued.certificate.all_names();
            report.issued_names.retain(|name| !certificate.covers(name));
            return report;
        }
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
