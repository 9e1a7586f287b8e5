//! The issuers file.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use http::Uri;
use microcluster_client::{Issuer, Name, text};
use serde::de::{self, IntoDeserializer, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::Value;

use crate::yaml;

/// Kubernetes gives names that begin with `system:` permissions of their own.
const RESERVED_NAME: &str = "system";

/// An error from reading the issuers file.
#[derive(Debug, thiserror::Error)]
#[error("cannot use the issuers in {}: {reason}", .path.display())]
pub struct IssuersError {
    path: PathBuf,
    reason: String,
}

/// One issuer in the file.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub(super) struct IssuerSettings {
    /// Stands in front of the names of its users and groups.
    pub name: Name,
    /// The claim `iss` of its tokens.
    pub url: String,
    /// A token must be for one of these. `microctl` and `kubectl` sign in as the first one.
    pub audience: Several<String>,
    /// Other clients that may obtain a token with several audiences, by their claim `azp`.
    #[serde(default)]
    pub authorized_parties: Several<String>,
    /// The secret of the first audience. Members publish it to unauthenticated clients.
    pub public_client_secret: Option<String>,
    pub device_client: Option<DeviceClient>,
    #[serde(default = "subject")]
    pub name_claim: String,
    #[serde(default = "groups")]
    pub groups_claim: String,
    /// The groups of the cluster, by a group of the issuer.
    #[serde(default, deserialize_with = "yaml::or_empty")]
    pub groups: BTreeMap<String, Several<Name>>,
    /// The groups of the cluster, by the name of a user.
    #[serde(default, deserialize_with = "yaml::or_empty")]
    pub users: BTreeMap<String, Several<Name>>,
    /// Claims that a token must have, with their values.
    #[serde(default, deserialize_with = "yaml::or_empty")]
    pub require: BTreeMap<String, Value>,
    /// The scopes that clients request in addition to `openid`.
    #[serde(default = "scopes")]
    pub scopes: Several<String>,
    pub ca_file: Option<PathBuf>,
}

/// A separate client for the device flow. Google allows only one flow for each client.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub(super) struct DeviceClient {
    id: String,
    public_secret: Option<String>,
}

/// A list, or a single value without brackets.
#[derive(Debug, Default)]
pub(super) struct Several<T>(pub Vec<T>);

impl IssuersError {
    pub(super) fn new(path: &Path, reason: impl fmt::Display) -> IssuersError {
        IssuersError { path: path.to_owned(), reason: reason.to_string() }
    }
}

impl IssuerSettings {
    pub fn public(&self) -> Issuer {
        let client_id = self.audience.0.first().cloned().unwrap_or_default();
        let mut issuer = Issuer::new(self.name.clone(), self.url.clone(), client_id, self.scopes.0.clone());
        issuer.client_secret.clone_from(&self.public_client_secret);
        if let Some(client) = &self.device_client {
            issuer.device_client_id = Some(client.id.clone());
            issuer.device_client_secret.clone_from(&client.public_secret);
        }
        issuer
    }

    /// Whether this is the ID of one of the cluster's clients.
    pub fn has_audience(&self, client_id: &str) -> bool {
        let of_devices = self.device_client.iter().map(|client| &client.id);
        self.audience.0.iter().chain(of_devices).any(|known| known == client_id)
    }

    /// The name, and a digest of the fields that decide who is admitted to which groups. Members of different versions
    /// compare it, so a new field may affect it only when that field is set.
    pub fn summary(&self) -> String {
        let sorted = |names: &Several<Name>| names.0.iter().map(Name::to_string).collect::<BTreeSet<_>>();
        let [groups, users] = [&self.groups, &self.users]
            .map(|map| map.iter().map(|(key, names)| (key.clone(), sorted(names))).collect::<BTreeMap<_, _>>());
        let clients = [&self.audience, &self.authorized_parties].map(|ids| ids.0.iter().collect::<BTreeSet<_>>());
        let rules = (&self.url, clients, &self.name_claim, &self.groups_claim, groups, users, &self.require);
        // Strings and maps with string keys always have a JSON form.
        let digest = microcluster_client::Fingerprint::of_der(&serde_json::to_vec(&rules).unwrap_or_default());
        format!("{}:{:.8}", self.name, digest.to_string())
    }

    fn check(&self) -> Result<(), &'static str> {
        if self.name.as_str().eq_ignore_ascii_case(RESERVED_NAME) {
            return Err("this name is reserved; choose another one");
        }
        if !is_safe_url(&self.url) || self.url.contains(['?', '#']) {
            return Err("its url must have the form https://HOST/PATH; http:// is allowed only for this machine");
        }
        if self.audience.0.is_empty() || self.has_audience("") {
            return Err("its audience is empty; give the client ID that the issuer assigned to this cluster");
        }
        Ok(())
    }
}

/// Whether the network cannot read or change a request to this URL: it has TLS, or stays on this machine.
pub(super) fn is_safe_url(url: &str) -> bool {
    let Ok(url) = url.parse::<Uri>() else { return false };
    let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
    match url.scheme_str() {
        Some("https") => !host.is_empty(),
        Some("http") => host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback()),
        _ => false,
    }
}

pub(super) fn read(path: &Path) -> Result<Vec<IssuerSettings>, IssuersError> {
    let text = text::read_file(path).map_err(|error| IssuersError::new(path, error))?;
    let mut issuers = parse(&text).map_err(|reason| IssuersError::new(path, reason))?;
    for file in issuers.iter_mut().filter_map(|issuer| issuer.ca_file.as_mut()) {
        *file = path.parent().unwrap_or(Path::new("")).join(&*file);
    }
    Ok(issuers)
}

pub(super) fn parse(text: &str) -> Result<Vec<IssuerSettings>, String> {
    let form = "the file is a list of issuers, each with name, url and audience, and begins with `- name:`";
    let issuers = yaml::from_str::<Vec<IssuerSettings>>(text).map_err(|error| format!("{error}; {form}"))?;
    if issuers.is_empty() {
        return Err(format!("it has no issuer; {form}"));
    }
    let (mut names, mut urls) = (BTreeSet::new(), BTreeSet::new());
    for issuer in &issuers {
        issuer.check().map_err(|reason| format!("issuer {}: {reason}", issuer.name))?;
        if !names.insert(&issuer.name) || !urls.insert(&issuer.url) {
            return Err(format!("issuer {}: another issuer has the same name or url", issuer.name));
        }
    }
    Ok(issuers)
}

fn subject() -> String {
    "sub".to_owned()
}

fn groups() -> String {
    "groups".to_owned()
}

fn scopes() -> Several<String> {
    Several(vec!["email".to_owned(), "profile".to_owned()])
}

// By hand, because an untagged enum would hide why a value is wrong.
impl<'de, T: Deserialize<'de>> Deserialize<'de> for Several<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Several<T>, D::Error> {
        deserializer.deserialize_any(Several(Vec::new()))
    }
}

impl<'de, T: Deserialize<'de>> Visitor<'de> for Several<T> {
    type Value = Several<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string or a list of strings; a number needs quotes")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Several<T>, E> {
        Ok(Several(vec![T::deserialize(text.to_owned().into_deserializer())?]))
    }

    fn visit_seq<A: de::SeqAccess<'de>>(self, list: A) -> Result<Several<T>, A::Error> {
        Vec::deserialize(de::value::SeqAccessDeserializer::new(list)).map(Several)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mistake_in_the_file_is_named() {
        let corp = "- name: corp\r\n  url: https://login.example\r\n  audience: [a, b]\r\n";
        assert_eq!(parse(corp).unwrap()[0].public().client_id, "a");
        assert!(!parse("a-secret\n").unwrap_err().contains("a-secret"));
        for (text, reason) in [
            (String::new(), "list of issuers"),
            (format!("{corp}  audiences: c"), "unknown field `audiences`"),
            (format!("{corp}  groups: {{ops: a_b}}"), "contains '_'"),
            (format!("{corp}{corp}"), "the same name"),
            (format!("{corp}  client-secret: c"), "public-client-secret"),
            (format!("{corp}  device-client: {{public-secret: c}}"), "missing field `id`"),
            (corp.replace("corp", "system"), "reserved"),
            (corp.replace("https", "http"), "only for this machine"),
            (corp.replace("[a, b]", "''"), "audience is empty"),
        ] {
            let error = parse(&text).unwrap_err();
            assert!(error.contains(reason), "{error}");
        }
    }
}
