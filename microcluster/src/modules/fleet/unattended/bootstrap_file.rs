//! The bootstrap file, which describes a new cluster.

use microcluster_client::{CertificateName, HostAddress, InitConfig, Name};
use serde::{Deserialize, Deserializer};

use crate::membership::local::dns::Advertised;
use crate::state::InitRequest;
use crate::users::FirstAdminCredential;
use crate::yaml::{self, Field};

/// What `microctl init --bootstrap` takes as arguments.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct BootstrapFile {
    pub name: Name,
    #[serde(deserialize_with = "cluster_address")]
    pub address: HostAddress,
    /// The certificate of the first admin, PEM.
    #[serde(default)]
    owner: Field<String>,
    #[serde(default, deserialize_with = "yaml::or_empty")]
    cert_names: Vec<CertificateName>,
    #[serde(default)]
    built_in_ca: bool,
    #[serde(default)]
    failure_domain: Field<u64>,
    /// For the application's hooks.
    #[serde(default, deserialize_with = "yaml::or_empty")]
    config: InitConfig,
    #[serde(skip)]
    parsed_owner: Option<FirstAdminCredential>,
}

impl BootstrapFile {
    /// Parses the YAML. The error says what is wrong.
    pub fn parse(text: &str) -> Result<BootstrapFile, String> {
        let mut file: BootstrapFile = yaml::from_str(text).map_err(|e| e.to_string())?;
        for (key, is_blank) in [("owner", file.owner.is_blank()), ("failure-domain", file.failure_domain.is_blank())] {
            if is_blank {
                return Err(format!("`{key}` has no value; give it one, or remove the line"));
            }
        }
        let owner = file.owner.value().map(|pem| FirstAdminCredential::parse(pem));
        file.parsed_owner = owner.transpose().map_err(|e| e.to_string())?;
        Ok(file)
    }

    /// The request for a bootstrap, once the file's address is resolved.
    pub fn into_request(self, Advertised { address, host }: Advertised) -> InitRequest {
        let BootstrapFile { name, config, failure_domain, .. } = self;
        let (certificate_names, owner) = (self.cert_names, self.parsed_owner);
        let (token, is_unattended) = (None, true);
        InitRequest {
            name,
            address,
            host,
            config,
            token,
            certificate_names,
            has_built_in_ca: self.built_in_ca,
            cluster_name: None,
            owner,
            failure_domain: failure_domain.value().copied(),
            role: None,
            is_unattended,
        }
    }
}

fn cluster_address<'de, D: Deserializer<'de>>(deserializer: D) -> Result<HostAddress, D::Error> {
    HostAddress::cluster(&String::deserialize(deserializer)?).map_err(serde::de::Error::custom)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::certificates::tls::{Generate, KeyPair};

    #[test]
    fn the_file_has_the_arguments_of_init() {
        let owner = KeyPair::generate(&Generate { name: "owner", addresses: &[] }).unwrap().certificate.pem;
        let indented = owner.replace('\n', "\n  ");
        let text = format!("name: c1\naddress: 10.0.0.1:9443\ncert-names: [db.example]\nowner: |\n  {indented}\n");
        let text = text + "built-in-ca: true\n";
        let file = BootstrapFile::parse(&text).unwrap();
        let advertised = Advertised { address: file.address.address().unwrap(), host: None };
        let request = file.into_request(advertised);
        assert!(request.token.is_none() && request.owner.is_some() && request.certificate_names.len() == 1);
        assert!(request.has_built_in_ca);
        for (wrong, named) in [
            ("address: 10.0.0.1:9443", "name"),
            ("name: c1\naddress: 10.0.0.1:0", "port"),
            ("name: c1\naddress: 10.0.0.1:9443\nadress: x", "adress"),
            ("name: c1\naddress: 10.0.0.1:9443\nowner: x", "owner"),
            ("name: c1\naddress: 10.0.0.1:9443\nowner: # unset", "`owner` has no value"),
            ("name: c1\naddress: 10.0.0.1:9443\nfailure-domain:", "`failure-domain` has no value"),
            ("name: c1\naddress: 10.0.0.1:9443\nconfig: {zone: a, zone: b}", "`zone`"),
        ] {
            let rejected = BootstrapFile::parse(wrong).unwrap_err();
            assert!(rejected.contains(named), "{rejected}");
        }
    }
}
