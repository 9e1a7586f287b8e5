//! Reads the host's address and this server's credentials from a kubeconfig or from a pod's service account.
//!
//! `exec` plugins, `proxy-url` and `insecure-skip-tls-verify` are rejected. So is a kubeconfig that repeats a key or a
//! name, except at a member's start: the member then fails `microctl status --check`.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{env, fmt};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use microcluster::axum::body::Bytes;
use microcluster::axum::http::header::AUTHORIZATION;
use microcluster::axum::http::{self, HeaderValue, Request, Uri};
use microcluster::client::pem;
use microcluster::client::text::read_file;
use microcluster::{Web, WebTls, yaml};
use rustls::pki_types::ServerName;
use serde_json::Value;

use crate::auth::client_ca::parse_certificates;
use crate::wire::object::{items, text};

/// Where Kubernetes mounts a pod's service account.
const ACCOUNT_DIR: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

#[derive(Clone, Debug)]
pub(super) enum HostConfigSource {
    Kubeconfig(PathBuf),
    Pod { server: String, dir: PathBuf },
}

/// A client for the host, with the settings that it was built from.
pub(crate) struct Connection {
    settings: HostSettings,
    pub web: Web,
    authorization: Option<HeaderValue>,
}

/// Certificates and keys are in PEM.
#[derive(Default, PartialEq, Eq)]
struct HostSettings {
    server: String,
    server_name: Option<String>,
    authorities: Option<String>,
    token: Option<String>,
    certificate: Option<String>,
    key: Option<String>,
    namespace: Option<String>,
    /// What is ambiguous in the kubeconfig.
    ambiguity: Option<String>,
}

impl HostConfigSource {
    pub fn in_cluster() -> Result<HostConfigSource, String> {
        let variable = |name: &str| {
            let value = env::var(name).ok().filter(|value| !value.is_empty());
            value.ok_or_else(|| format!("{name} is not set, so this is not a pod; use a kubeconfig for the host"))
        };
        let (host, port) = (variable("KUBERNETES_SERVICE_HOST")?, variable("KUBERNETES_SERVICE_PORT")?);
        let host = if host.contains(':') { format!("[{host}]") } else { host };
        Ok(HostConfigSource::Pod { server: format!("https://{host}:{port}"), dir: ACCOUNT_DIR.into() })
    }

    /// Reads the files. `known` is reused, with its open connections, if nothing has changed. Blocks.
    pub fn connect(&self, known: Option<Arc<Connection>>) -> Result<Arc<Connection>, String> {
        let connect = |settings: HostSettings| match (known, settings.ambiguity.clone()) {
            (Some(known), _) if known.settings == settings => Ok(known),
            // Only a member's start tolerates it.
            (Some(known), Some(ambiguity)) if known.ambiguity().is_none() => Err(ambiguity),
            _ => Connection::new(settings).map(Arc::new),
        };
        match self {
            HostConfigSource::Kubeconfig(path) => read_kubeconfig(path)
                .and_then(connect)
                .map_err(|reason| format!("cannot use the kubeconfig {}: {reason}", path.display())),
            HostConfigSource::Pod { server, dir } => read_account(server, dir)
                .and_then(connect)
                .map_err(|reason| format!("cannot use the pod's service account: {reason}")),
        }
    }
}

impl Connection {
    fn new(settings: HostSettings) -> Result<Connection, String> {
        let is_https = |uri: Uri| uri.scheme_str() == Some("https") && uri.query().is_none();
        if !settings.server.parse::<Uri>().is_ok_and(is_https) {
            return Err(format!("the server {:?} must be https://HOST[:PORT]", settings.server));
        }
        let mut tls = WebTls::default();
        if let Some(pem) = &settings.authorities {
            tls.authorities = parse_certificates(pem).map_err(|reason| format!("the CA is invalid: {reason}"))?;
        }
        let server_name = settings.server_name.clone().map(ServerName::try_from).transpose();
        tls.server_name = server_name.map_err(|_| "tls-server-name is neither a DNS name nor an IP address")?;
        tls.identity = match (&settings.certificate, &settings.key) {
            (Some(certificate), Some(key)) => Some((
                parse_certificates(certificate).map_err(|reason| format!("client-certificate: {reason}"))?,
                pem::private_key(key).map_err(|reason| format!("client-key: {reason}"))?,
            )),
            (None, None) if settings.token.is_some() => None,
            _ => return Err("the user needs token, tokenFile, or both client-certificate and client-key".into()),
        };
        let bearer = settings.token.as_ref().map(|token| HeaderValue::try_from(format!("Bearer {}", token.trim())));
        let mut authorization = bearer.transpose().map_err(|_| "the token contains control characters")?;
        authorization.iter_mut().for_each(|value| value.set_sensitive(true));
        let web = Web::with_tls(tls).map_err(|reason| format!("the client certificate is unusable: {reason}"))?;
        Ok(Connection { settings, web, authorization })
    }

    /// Adds the host's address and this server's token to a request for a path.
    pub fn prepare(&self, mut request: Request<Bytes>) -> http::Result<Request<Bytes>> {
        let path = request.uri().path_and_query().map_or("", |path| path.as_str().trim_start_matches('/'));
        *request.uri_mut() = format!("{}/{path}", self.server()).parse()?;
        request.headers_mut().extend(self.authorization.clone().map(|token| (AUTHORIZATION, token)));
        Ok(request)
    }

    /// The namespace of the pod, or of the kubeconfig's context.
    #[cfg(feature = "kube")]
    pub fn namespace(&self) -> &str {
        self.settings.namespace.as_deref().map_or("default", str::trim)
    }

    /// What is ambiguous in the kubeconfig.
    pub fn ambiguity(&self) -> Option<&str> {
        self.settings.ambiguity.as_deref()
    }

    pub fn server(&self) -> &str {
        self.settings.server.trim_end_matches('/')
    }
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connection").field("server", &self.server()).finish_non_exhaustive()
    }
}

fn read_account(server: &str, dir: &Path) -> Result<HostSettings, String> {
    let (authorities, token) = (Some(read(&dir.join("ca.crt"))?), Some(read(&dir.join("token"))?));
    let namespace = read(&dir.join("namespace")).ok();
    Ok(HostSettings { server: server.to_owned(), authorities, token, namespace, ..HostSettings::default() })
}

fn read_kubeconfig(path: &Path) -> Result<HostSettings, String> {
    let file = read_file(path).map_err(|error| error.to_string())?;
    // Without the parser's message, because it may quote a token.
    let at = |error: yaml::Error| error.line.map(|line| format!(", at line {line}")).unwrap_or_default();
    let (yaml::Untyped(config), mistake) =
        yaml::from_str_tolerantly(&file).map_err(|error| format!("it is not valid YAML{}", at(error)))?;
    let mut ambiguity = mistake.map(|error| format!("it repeats a key{}", at(error)));
    let mut entry = |kind: &str, name: &str| {
        let mut named = items(&config[format!("{kind}s")]).iter().filter(|entry| entry["name"] == name);
        let first = named.next().ok_or_else(|| format!("it has no {kind} named {name:?}"))?;
        if named.any(|other| other != first) {
            ambiguity = Some(format!("it has more than one {kind} named {name:?}"));
        }
        Ok::<_, String>(&first[kind])
    };
    let context = match text(&config, "/current-context") {
        "" => return Err("it has no current-context; select one with `kubectl config use-context`".into()),
        name => entry("context", name)?,
    };
    let cluster = entry("cluster", text(context, "/cluster"))?;
    let user = entry("user", text(context, "/user"))?;
    let unsupported = [
        (cluster, "insecure-skip-tls-verify", "set certificate-authority"),
        (cluster, "proxy-url", "connect to the host directly"),
        (user, "exec", "use a token or a client certificate"),
        (user, "auth-provider", "use a token or a client certificate"),
        (user, "as", "use the account's own credentials"),
    ];
    let is_set = |value: &Value| ![Value::Null, false.into(), "".into()].contains(value);
    if let Some((_, field, advice)) = unsupported.iter().find(|(part, field, _)| is_set(&part[*field])) {
        return Err(format!("{field} is not supported; {advice}"));
    }
    let string = |part: &Value, field: &str| part[field].as_str().filter(|text| !text.is_empty()).map(str::to_owned);
    // Paths are relative to the kubeconfig.
    let file = |part: &Value, field: &str| {
        string(part, field).map(|name| read(&path.parent().unwrap_or(path).join(name))).transpose()
    };
    let pem = |part: &Value, field: &str| match string(part, &format!("{field}-data")) {
        Some(data) => match STANDARD.decode(data.trim()) {
            Ok(bytes) => Ok(Some(String::from_utf8_lossy(&bytes).into_owned())),
            Err(_) => Err(format!("{field}-data is not valid base64")),
        },
        None => file(part, field),
    };
    Ok(HostSettings {
        server: string(cluster, "server").unwrap_or_default(),
        server_name: string(cluster, "tls-server-name"),
        authorities: pem(cluster, "certificate-authority")?,
        token: file(user, "tokenFile")?.or_else(|| string(user, "token")),
        certificate: pem(user, "client-certificate")?,
        key: pem(user, "client-key")?,
        namespace: string(context, "namespace"),
        ambiguity,
    })
}

fn read(path: &Path) -> Result<String, String> {
    pem::read_file(path).map_err(|error| format!("cannot read {}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn directory() -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        let authority = rcgen::generate_simple_self_signed(["host.example".to_owned()]).unwrap();
        fs::write(dir.path().join("ca.crt"), authority.cert.pem()).unwrap();
        fs::write(dir.path().join("token"), "first\n").unwrap();
        dir
    }

    fn kubeconfig(dir: &Path, cluster: &str, user: &str) -> HostConfigSource {
        let text = format!(
            "current-context: c\ncontexts: [{{name: c, context: {{cluster: h, user: u}}}}]\n\
             clusters: [{{name: h, cluster: {{{cluster}}}}}]\nusers: [{{name: u, user: {{{user}}}}}]"
        );
        fs::write(dir.join("config"), text).unwrap();
        HostConfigSource::Kubeconfig(dir.join("config"))
    }

    const CLUSTER: &str = "server: 'https://host.example/', certificate-authority: ca.crt";

    #[test]
    fn a_rotated_token_gives_a_new_connection() {
        let dir = directory();
        let pod = HostConfigSource::Pod { server: "https://host.example".into(), dir: dir.path().into() };
        for source in [pod, kubeconfig(dir.path(), CLUSTER, "tokenFile: token")] {
            fs::write(dir.path().join("token"), "first\n").unwrap();
            let first = source.connect(None).unwrap();
            assert_eq!(first.server(), "https://host.example");
            assert!(Arc::ptr_eq(&first, &source.connect(Some(first.clone())).unwrap()));
            fs::write(dir.path().join("token"), "second").unwrap();
            let second = source.connect(Some(first)).unwrap();
            assert_eq!(second.authorization.as_ref().unwrap(), "Bearer second");
            assert!(!format!("{second:?}").contains("second"));
        }
    }

    #[test]
    fn an_ambiguous_kubeconfig_is_reported_and_never_replaces_a_clear_one() {
        let dir = directory();
        for (user, expected) in [
            ("token: a, token: b", "it repeats a key, at line 4"),
            ("token: a}}, {name: u, user: {token: b", "it has more than one user named \"u\""),
        ] {
            let clear = kubeconfig(dir.path(), CLUSTER, "token: a").connect(None).unwrap();
            assert_eq!(clear.ambiguity(), None);
            let source = kubeconfig(dir.path(), CLUSTER, user);
            assert_eq!(source.connect(None).unwrap().ambiguity(), Some(expected));
            assert!(source.connect(Some(clear)).unwrap_err().ends_with(expected));
        }
    }

    #[test]
    fn an_unusable_kubeconfig_names_the_setting() {
        let dir = directory();
        for (cluster, user, expected) in [
            (CLUSTER, "exec: {command: login}", "exec is not supported"),
            (CLUSTER, "", "needs token"),
            (CLUSTER, "client-certificate: ca.crt", "both client-certificate and client-key"),
            (CLUSTER, "client-certificate: ca.crt, client-key: token", "not a private key"),
            (CLUSTER, "tokenFile: missing", "cannot read"),
            (CLUSTER, "token: [", "not valid YAML"),
            ("server: 'http://host.example'", "token: t", "must be https://"),
            ("server: 'https://a', insecure-skip-tls-verify: true", "token: t", "insecure-skip-tls-verify is not"),
            ("server: 'https://a', certificate-authority-data: '!'", "token: t", "not valid base64"),
            ("server: 'https://a', certificate-authority: token", "token: t", "the CA is invalid"),
        ] {
            let error = kubeconfig(dir.path(), cluster, user).connect(None).unwrap_err();
            assert!(error.contains(expected), "{cluster} {user}: {error}");
        }
    }
}
