//! The issuers file.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use http::Uri;
use microcluster_client::{Issuer, Name, text};
use serde::Deserialize;
use serde_json::Value;

use super::entries::{Entries, Several, claims, common_groups};
use crate::yaml::{self, Field};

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
    #[serde(default, deserialize_with = "common_groups")]
    pub groups: BTreeMap<String, Several<Name>>,
    /// The groups of the cluster, by the name of a user.
    #[serde(default, deserialize_with = "common_groups")]
    pub users: BTreeMap<String, Several<Name>>,
    /// Claims that a token must have, with their values. Without it, only the accounts in `groups` and `users` are
    /// users.
    #[serde(default, deserialize_with = "claims")]
    pub require: Option<Entries<Value>>,
    /// The scopes that clients request in addition to `openid`.
    #[serde(default = "scopes")]
    pub scopes: Several<String>,
    #[serde(default)]
    pub ca_file: Field<PathBuf>,
}

/// A separate client for the device flow. Google allows only one flow for each client.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub(super) struct DeviceClient {
    id: String,
    public_secret: Option<String>,
}

/// The content of the file.
#[derive(Debug)]
pub(super) struct IssuersFile {
    pub issuers: Vec<IssuerSettings>,
    /// The mistakes that do not keep a member from starting. It denies the access that they leave in doubt.
    pub mistakes: Vec<String>,
}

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

    /// The claims that a token must have, with their values.
    pub fn required(&self) -> &[(String, Value)] {
        self.require.as_ref().map(|entries| entries.0.as_slice()).unwrap_or_default()
    }

    /// Whether every account of the issuer is a user.
    pub fn admits_all(&self) -> bool {
        self.require.is_some() && self.required().is_empty()
    }

    /// The name, and a digest of the fields that decide who is admitted to which groups. Members of different versions
    /// compare it, so a new field may affect it only when that field is set.
    pub fn summary(&self) -> String {
        let sorted = |names: &Several<Name>| names.0.iter().map(Name::to_string).collect::<BTreeSet<_>>();
        let [groups, users] = [&self.groups, &self.users]
            .map(|map| map.iter().map(|(key, names)| (key.clone(), sorted(names))).collect::<BTreeMap<_, _>>());
        let clients = [&self.audience, &self.authorized_parties].map(|ids| ids.0.iter().collect::<BTreeSet<_>>());
        let require: BTreeMap<_, _> = self.required().iter().cloned().collect();
        let rules = (&self.url, clients, &self.name_claim, &self.groups_claim, groups, users, require);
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

    fn mistakes(&self) -> Vec<String> {
        let keys = [
            ("name-claim", self.name_claim.is_empty()),
            ("groups-claim", self.groups_claim.is_empty()),
            ("ca-file", self.ca_file.is_blank()),
        ];
        let blank = keys.into_iter().filter(|(_, is_blank)| *is_blank);
        let mut mistakes: Vec<String> =
            blank.map(|(key, _)| format!("`{key}` has no value; give it one, or remove the line")).collect();
        for (claim, value) in self.required() {
            if is_blank(value) {
                mistakes.push(format!("`{claim}` under `require` has no value, so nobody is admitted; give it one"));
            } else if value.is_f64() {
                mistakes.push(format!("`{claim}` under `require` may have lost digits; put its value in quotes"));
            }
        }
        if self.require.is_none() && self.groups.is_empty() && self.users.is_empty() {
            let advice = "list its `users` or `groups`, `require` a claim, or admit every account with `require: {}`";
            mistakes.push(format!("nobody is admitted; {advice}"));
        }
        mistakes
    }
}

/// Whether a required value is what a template leaves if its variable is unset.
pub(super) fn is_blank(value: &Value) -> bool {
    value.is_null() || *value == "" || value.as_array().is_some_and(Vec::is_empty)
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

pub(super) fn read(path: &Path) -> Result<IssuersFile, IssuersError> {
    let text = text::read_file(path).map_err(|error| IssuersError::new(path, error))?;
    let mut file = parse(&text).map_err(|reason| IssuersError::new(path, reason))?;
    for issuer in &mut file.issuers {
        if let Field::Set(ca_file) = &mut issuer.ca_file {
            *ca_file = path.parent().unwrap_or(Path::new("")).join(&*ca_file);
        }
    }
    file.mistakes.iter_mut().for_each(|mistake| *mistake = format!("{}: {mistake}", path.display()));
    Ok(file)
}

pub(super) fn parse(text: &str) -> Result<IssuersFile, String> {
    let form = "the file is a list of issuers, each with name, url and audience, and begins with `- name:`";
    let (issuers, repetition) =
        yaml::from_str_tolerantly::<Vec<IssuerSettings>>(text).map_err(|error| format!("{error}; {form}"))?;
    if issuers.is_empty() {
        return Err(format!("it has no issuer; {form}"));
    }
    let advice = "A repeated key grants only what all of its entries allow; merge them";
    let mut mistakes = Vec::from_iter(repetition.map(|error| format!("{error}. {advice}")));
    let (mut names, mut urls) = (BTreeSet::new(), BTreeSet::new());
    for issuer in &issuers {
        issuer.check().map_err(|reason| format!("issuer {}: {reason}", issuer.name))?;
        if !names.insert(&issuer.name) || !urls.insert(&issuer.url) {
            return Err(format!("issuer {}: another issuer has the same name or url", issuer.name));
        }
        mistakes.extend(issuer.mistakes().iter().map(|mistake| format!("issuer {}: {mistake}", issuer.name)));
    }
    Ok(IssuersFile { issuers, mistakes })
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

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn a_mistake_in_the_file_is_named() {
        let corp = "- name: corp\r\n  url: https://login.example\r\n  audience: [a, b]\r\n";
        assert_eq!(parse(corp).unwrap().issuers[0].public().client_id, "a");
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

    #[test]
    fn a_mistake_that_a_member_starts_with_is_named() {
        let mistakes = |rules: &str| {
            parse(&format!("- name: corp\n  url: https://login.example\n  audience: a\n  {rules}")).unwrap().mistakes
        };
        for rules in ["require: {}", "require: {id: 7}", "users: {ann: []}\n  require:\n  groups:"] {
            assert_eq!(mistakes(rules), [""; 0], "{rules}");
        }
        for (rules, reason) in [
            ("", "nobody is admitted"),
            ("require:", "nobody is admitted"),
            ("require:\n    hd:", "`hd` under `require` has no value"),
            ("require: {hd: ''}", "`hd` under `require` has no value"),
            ("require: {ver: 2.10}", "in quotes"),
            ("require: {sub: 110169484474386276334}", "in quotes"),
            ("require: {hd: a, hd: b}", "`hd`"),
            ("groups: {ops: admins, ops: viewers}", "`ops`"),
            ("require: {}\n  groups-claim:", "`groups-claim` has no value"),
            ("require: {}\n  ca-file:", "`ca-file` has no value"),
        ] {
            let mistakes = mistakes(rules);
            assert_matches!(&mistakes[..], [only] if only.contains(reason), "{rules}: {mistakes:?}");
        }
    }
}
