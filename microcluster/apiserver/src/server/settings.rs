//! The builder's optional settings, as the running server uses them.

use std::net::SocketAddr;
use std::path::PathBuf;

use microcluster::axum::http::uri::Authority;
use microcluster::client::Address;
use microcluster::{AdditionalServer, State, TlsVersion};
use serde_json::{Value, json};

use crate::auth::custom_auth::Check;
use crate::auth::host_cluster::HostCluster;
use crate::wire::object::map;

/// The name of the server, for `microctl servers` and `microctl certificates`.
pub(crate) const SERVER: &str = "apiserver";
/// The version of Kubernetes whose API this is.
const MINOR: u32 = 37;

#[derive(Clone, Debug, Default)]
pub(crate) struct Settings {
    pub host: Option<HostCluster>,
    pub client_ca: Option<PathBuf>,
    /// The files of each certificate and its key.
    pub sni_certificates: Vec<(PathBuf, PathBuf)>,
    pub min_tls_version: TlsVersion,
    pub http2_streams_max: Option<u32>,
    pub audiences: Vec<String>,
    pub cors_origins: Vec<String>,
    pub disabled: Vec<String>,
    pub version: ServerVersion,
    /// `HOST:PORT`
    pub advertised_address: Option<String>,
    pub post_start_hooks: Vec<(String, Check<State, ()>)>,
}

/// What `/version` reports. See [`ApiServer::version`](crate::ApiServer::version).
///
/// The default is the version of Kubernetes whose API the server implements.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub struct ServerVersion {
    /// Without a leading `v`.
    version: String,
    commit: String,
    build_date: String,
}

impl Settings {
    /// Applies the settings that belong to the listener.
    pub fn configure(&self, mut server: AdditionalServer) -> AdditionalServer {
        for (certificate, key) in &self.sni_certificates {
            server = server.sni_certificate(certificate, key);
        }
        // `microctl kubeconfig` warns of a host that no certificate can have.
        let host = self.advertised_address.as_deref().and_then(|address| address.rsplit_once(':'));
        let name = host.and_then(|(host, _)| host.trim_matches(['[', ']']).parse().ok());
        server = name.into_iter().fold(server, AdditionalServer::advertised_name);
        server = self.cors_origins.iter().fold(server, AdditionalServer::cors_origin);
        server = self.http2_streams_max.into_iter().fold(server, AdditionalServer::http2_streams_max);
        server.min_tls_version(self.min_tls_version)
    }

    /// Gives a `TokenRequest` that names no audience those of this server.
    pub fn with_default_audiences(&self, mut request: Value) -> Value {
        let spec = &request["spec"];
        if (spec.is_null() || spec.is_object()) && [Value::Null, json!([])].contains(&spec["audiences"]) {
            map(&mut request, "spec").insert("audiences".into(), json!(self.audiences));
        }
        request
    }

    /// Rejects values that clients could not use.
    pub fn check(&self) -> Result<(), String> {
        if self.version.major_minor().is_none() {
            return Err(format!("the API server's version {:?} must be MAJOR.MINOR.PATCH", self.version.version));
        }
        if self.audiences.iter().any(|audience| audience.trim().is_empty()) {
            return Err("an audience of the API server is empty; remove it".to_owned());
        }
        let is_valid = |address: &str| {
            let is_complete = |parsed: Authority| !parsed.host().is_empty() && parsed.port_u16().is_some_and(|n| n > 0);
            !address.contains('@') && address.parse::<Authority>().is_ok_and(is_complete)
        };
        match self.advertised_address.as_deref().filter(|address| !is_valid(address)) {
            Some(address) => Err(format!("the API server's advertised address {address:?} must be HOST:PORT")),
            None => Ok(()),
        }
    }
}

impl ServerVersion {
    /// Creates a version from a semantic version such as `2.4.0` or `v2.4.0-rc.1`. The daemon does not start with
    /// another form, because kubectl cannot parse it.
    pub fn new(version: impl Into<String>) -> ServerVersion {
        let version = version.into();
        let version = version.strip_prefix('v').unwrap_or(&version).to_owned();
        ServerVersion { version, commit: String::new(), build_date: "1970-01-01T00:00:00Z".to_owned() }
    }

    /// Sets `gitCommit`.
    pub fn commit(self, commit: impl Into<String>) -> ServerVersion {
        ServerVersion { commit: commit.into(), ..self }
    }

    /// Sets `buildDate`, by convention in RFC 3339.
    pub fn build_date(self, date: impl Into<String>) -> ServerVersion {
        ServerVersion { build_date: date.into(), ..self }
    }

    pub(crate) fn to_json(&self) -> Value {
        let (major, minor) = self.major_minor().unwrap_or_default();
        json!({
            "major": major,
            "minor": minor,
            "gitVersion": format!("v{}", self.version),
            "gitCommit": self.commit,
            "gitTreeState": "clean",
            "buildDate": self.build_date,
            "goVersion": "",
            "compiler": "rustc",
            "platform": format!("{}/{}", std::env::consts::OS, std::env::consts::ARCH),
        })
    }

    fn major_minor(&self) -> Option<(&str, &str)> {
        let numbers: Vec<&str> = self.version.split(['-', '+']).next()?.split('.').collect();
        let [major, minor, _] = numbers[..] else { return None };
        numbers.iter().all(|number| number.parse::<u32>().is_ok()).then_some((major, minor))
    }
}

impl Default for ServerVersion {
    fn default() -> ServerVersion {
        ServerVersion::new(format!("1.{MINOR}.0+microcluster-{}", env!("CARGO_PKG_VERSION")))
    }
}

/// Where this member's API server listens now.
pub(crate) fn listen_address(state: &State) -> Option<Address> {
    state.servers().into_iter().find(|(name, _)| *name == SERVER).map(|(_, address)| address)
}

/// The listen address, with the member's own IP address in place of a wildcard.
pub(crate) fn reachable_address(state: &State) -> Option<SocketAddr> {
    let listens = listen_address(state)?;
    let ip = if listens.ip().is_unspecified() { state.address()?.ip() } else { listens.ip() };
    Some(SocketAddr::new(ip, listens.port()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_and_addresses_that_clients_cannot_parse_are_rejected() {
        let check = |version: &str, address: &str| {
            let (version, advertised_address) = (ServerVersion::new(version), Some(address.to_owned()));
            Settings { version, advertised_address, ..Settings::default() }.check().is_ok()
        };
        assert!(check("v2.4.0-rc.1", "api.example:443") && check("0.1.0+a.b", "[fd00::1]:6443"));
        for version in ["", "2.4", "2.4.x", "1.2.3.4"] {
            assert!(!check(version, "a:1"), "{version}");
        }
        for address in ["", "a", ":443", "a:0", "a:99999", "https://a:1", "u@a:1", "a:1/b"] {
            assert!(!check("1.0.0", address), "{address}");
        }
    }
}
