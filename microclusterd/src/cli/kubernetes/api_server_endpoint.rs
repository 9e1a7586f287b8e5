//! What a member's Kubernetes API server says about its address, its certificates and its groups.

use std::collections::BTreeMap;
use std::net::IpAddr;

use anyhow::Context as _;
use microcluster::axum::http::Method;
use microcluster_client::Client;
use serde::Deserialize;

/// The name in every generated cluster certificate.
const CLUSTER_NAME: &str = "cluster.microcluster";

#[derive(Debug, Default, Deserialize)]
pub(crate) struct Endpoint {
    pub advertised_address: Option<String>,
    /// For clients that ask for no name of an SNI certificate.
    pub certificate: Certificate,
    sni_certificates: Vec<Certificate>,
    pub is_aggregated: bool,
    /// The versions of each custom group, the preferred one first.
    pub delegated_groups: BTreeMap<String, Vec<String>>,
}

#[derive(Debug, Default, Deserialize)]
pub(crate) struct Certificate {
    /// DNS names in lower case, and IP addresses.
    pub names: Vec<String>,
    /// What a client has to trust, in PEM.
    pub trust: String,
}

impl Endpoint {
    /// `None` if the member has no API server.
    pub async fn of(client: &Client) -> anyhow::Result<Option<Endpoint>> {
        match client.query(Method::GET, "/apiserver/1.0/endpoint", ()).await {
            Ok(endpoint) => Ok(Some(endpoint)),
            Err(error) if error.code() == Some(404) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// The certificate for a client that asks for this name, if it is valid for the name.
    pub fn certificate_for(&self, name: &str) -> Option<&Certificate> {
        self.sni_certificate(name).or(Some(&self.certificate).filter(|certificate| certificate.covers(name)))
    }

    /// The name by which a client that connects to `host` can verify the usual certificate.
    pub fn server_name(&self, host: &str) -> anyhow::Result<String> {
        let own = self.certificate.names.iter().map(|name| name.replacen("*.", "any.", 1));
        let mut names = [CLUSTER_NAME.to_owned(), host.to_ascii_lowercase()].into_iter().chain(own);
        names.find(|name| self.certificate.covers(name) && self.sni_certificate(name).is_none()).context(
            "the API server's certificate has no subject alternative name of its own, so clients cannot verify it; \
             replace it with `microctl certificates set`",
        )
    }

    /// What to do if a client that trusts the usual certificate cannot verify `host` itself.
    pub fn remedy_for(&self, host: &str, has_ca: bool) -> Option<&'static str> {
        let host = host.to_ascii_lowercase();
        if let Some(sni) = self.sni_certificate(&host) {
            return (sni.trust != self.certificate.trust).then_some("Give them the CA of the SNI certificate");
        }
        (!self.certificate.covers(&host)).then(|| match (self.is_generated(), has_ca) {
            (true, true) => "Run `microctl certificates ca --add-names HOST`",
            (true, false) => {
                "Run `microctl certificates ca enable`, with `--add-names HOST` for a host that is not a member's own"
            }
            (false, _) => "Install one for that host with `microctl certificates set`",
        })
    }

    /// Whether the usual certificate is the generated cluster certificate, for which there is a built-in CA.
    pub fn is_generated(&self) -> bool {
        self.certificate.covers(CLUSTER_NAME)
    }

    fn sni_certificate(&self, name: &str) -> Option<&Certificate> {
        // Clients send no server name for an IP address.
        let candidates = || self.sni_certificates.iter().filter(|_| name.parse::<IpAddr>().is_err());
        let exact = candidates().find(|certificate| certificate.names.iter().any(|own| own == name));
        exact.or_else(|| candidates().find(|certificate| certificate.covers(name)))
    }
}

impl Certificate {
    fn covers(&self, name: &str) -> bool {
        let domain = name.split_once('.').map(|(_, domain)| domain).filter(|_| name.parse::<IpAddr>().is_err());
        self.names.iter().any(|own| own == name || own.strip_prefix("*.").is_some_and(|own| Some(own) == domain))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn endpoint(names: &[&str], sni_names: &[&str]) -> Endpoint {
        let certificate = |names: &[&str], trust: &str| Certificate {
            names: names.iter().map(ToString::to_string).collect(),
            trust: trust.to_owned(),
        };
        let sni_certificates = vec![certificate(sni_names, "sni")];
        Endpoint { certificate: certificate(names, "usual"), sni_certificates, ..Endpoint::default() }
    }

    #[test]
    fn the_server_name_selects_and_verifies_the_usual_certificate() {
        let name = |names: &[&str], sni_names: &[&str]| endpoint(names, sni_names).server_name("10.0.0.1").ok();
        assert_eq!(name(&["10.0.0.1", CLUSTER_NAME], &[]).unwrap(), CLUSTER_NAME);
        assert_eq!(name(&["a.example", "10.0.0.1"], &["10.0.0.1"]).unwrap(), "10.0.0.1");
        assert_eq!(name(&["*.example"], &[]).unwrap(), "any.example");
        assert_eq!(name(&["a.example", "b.other"], &["*.example"]).unwrap(), "b.other");
        assert_eq!(name(&[], &["a.example"]), None);
    }

    #[test]
    fn a_service_name_may_have_its_own_certificate() {
        let endpoint = endpoint(&["a.default.svc"], &["*.fleet.svc"]);
        let trust = |name| endpoint.certificate_for(name).map(|certificate| certificate.trust.as_str());
        assert_eq!(["a.default.svc", "a.fleet.svc", "b.default.svc"].map(trust), [Some("usual"), Some("sni"), None]);
    }
}
