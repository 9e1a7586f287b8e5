//! `microctl kubeconfig`: prints a kubeconfig with the API server's addresses and a credential.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context as _, bail};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use microcluster::axum::http::Method;
use microcluster_client::{
    Address, Client, CredentialKind, CredentialRecord, Issuer, Name, Secret, UserRecord, UserRequest,
};
use serde_json::{Value, json};

use super::api_server_endpoint::Endpoint;
use crate::cli::Context;
use crate::cli::connection::remote::{chosen_issuer, needs_consent};
use crate::cli::security::certificates::built_in_ca::is_ca_enabled;
use crate::cli::terminal::output::{note, print};

/// How long another member may take to tell its address.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(2);
const DEFAULT_USER: &str = "kubectl";
const TOKEN_TIME: Duration = Duration::from_hours(30 * 24);
/// How many valid credentials the cluster allows a user.
const CREDENTIALS_MAX: usize = 32;

/// The hosts that the API server's certificate does not name, grouped by the advice that the warning gives for them.
type UnverifiableHosts = BTreeMap<&'static str, BTreeSet<String>>;

/// The `kubeconfig` command, for applications with a Kubernetes API server.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Address at which clients reach the API server, if it differs from the advertised address
    #[arg(long, value_name = "HOST:PORT", value_parser = without_scheme)]
    server: Option<String>,
    /// Existing user to issue the token for [default: kubectl, which is created in the admins group]
    #[arg(long, value_name = "NAME")]
    user: Option<Name>,
    /// Authenticate with OpenID Connect (kubectl's oidc-login plugin) instead of a token; NAME selects the issuer if
    /// there are several
    #[arg(long, value_name = "NAME", conflicts_with = "user")]
    issuer: Option<Option<Name>>,
}

impl Arguments {
    /// Prints the kubeconfig, with either a new token or the settings for OpenID Connect.
    ///
    /// # Errors
    /// Fails if the member has no API server or rejects the request.
    pub async fn run(self, context: &Context) -> anyhow::Result<()> {
        self.boxed(context).await
    }

    fn boxed(self, context: &Context) -> crate::cli::Running<'_> {
        Box::pin(self.execute(context))
    }

    async fn execute(self, context: &Context) -> anyhow::Result<()> {
        let client = context.client()?;
        let status = client.status().await?;
        let has_ca = is_ca_enabled(&client).await;
        let (mut servers, mut unverifiable) = (Vec::new(), UnverifiableHosts::new());
        for member in client.cluster_members().await? {
            if member.name.as_str() == status.name {
                let cluster =
                    cluster_entry(&client, member.address, self.server.clone(), has_ca, &mut unverifiable).await?;
                servers.insert(0, (member.name, cluster));
                continue;
            }
            let other = client.on_member(member.name.clone()).timeout(MEMBER_TIMEOUT);
            // Members that do not respond get no context.
            let cluster = cluster_entry(&other, member.address, None, has_ca, &mut unverifiable).await;
            servers.extend(cluster.map(|cluster| (member.name, cluster)));
        }
        for (remedy, hosts) in unverifiable {
            note(&format!(
                "Warning: clients that ignore tls-server-name, such as kopf, reject the certificate at {}. {remedy}.",
                Vec::from_iter(hosts).join(", ")
            ));
        }
        let (user, credential) = match &self.issuer {
            Some(name) => {
                let issuer = chosen_issuer(&client, name.as_ref()).await?;
                (issuer.name.clone(), oidc_credential(&issuer))
            }
            None => {
                let (user, token) = new_token(&client, self.user.clone()).await?;
                (user, json!({"token": token.expose()}))
            }
        };
        print(&microcluster::yaml::to_string(&config(&servers, &user, &credential))?)
    }
}

/// Creates only the default user, so that a misspelt name never becomes an admin.
async fn new_token(client: &Client, named: Option<Name>) -> anyhow::Result<(Name, Secret)> {
    let is_named = named.is_some();
    let name: Name = named.map_or_else(|| DEFAULT_USER.parse(), Ok)?;
    let users = client.users().await?;
    let mut request = UserRequest::token(name.clone()).expire_after(TOKEN_TIME);
    match users.iter().find(|user| user.name == name) {
        None if is_named => bail!(
            "there is no user {name}; `microctl users list` shows the users, and `microctl users add {name}` adds one"
        ),
        None => {
            request = request.groups(["admins".parse()?]);
            note(&format!("created the user {name} in the admins group, with full permissions"));
        }
        Some(user) if user.credentials.len() >= CREDENTIALS_MAX => revoke_oldest_token(client, user).await?,
        Some(_) => {}
    }
    Ok((name, client.add_user(&request).await?))
}

/// Revokes the oldest token that this command has issued, so that a user at the limit can get a new one. The command
/// recognises its own tokens by their lifetime.
async fn revoke_oldest_token(client: &Client, user: &UserRecord) -> anyhow::Result<()> {
    let is_ours = |credential: &&CredentialRecord| {
        credential.kind == CredentialKind::Token
            && credential.expires_at.since(credential.created_at) == Some(TOKEN_TIME)
    };
    let Some(oldest) = user.credentials.iter().filter(is_ours).min_by_key(|credential| credential.created_at) else {
        return Ok(());
    };
    client.revoke_credential(&user.name, oldest).await?;
    note(&format!(
        "{} had {CREDENTIALS_MAX} credentials, the maximum; revoked the oldest 30-day token, {:.12} from {}",
        user.name,
        oldest.fingerprint.to_string(),
        oldest.created_at
    ));
    Ok(())
}

/// A credential that makes kubectl run its plugin `oidc-login` (kubelogin) for a token.
fn oidc_credential(issuer: &Issuer) -> Value {
    let (url, client) = (format!("--oidc-issuer-url={}", issuer.url), format!("--oidc-client-id={}", issuer.client_id));
    let scopes = issuer.scopes.iter().map(|scope| format!("--oidc-extra-scope={scope}"));
    let arguments = ["oidc-login".to_owned(), "get-token".to_owned(), url, client];
    let secret = issuer.client_secret.iter().map(|secret| format!("--oidc-client-secret={secret}"));
    let consent = needs_consent(issuer).then(|| "--oidc-auth-request-extra-params=prompt=consent".to_owned());
    let arguments: Vec<String> = arguments.into_iter().chain(secret).chain(scopes).chain(consent).collect();
    json!({"exec": {
        "apiVersion": "client.authentication.k8s.io/v1",
        "interactiveMode": "IfAvailable",
        "command": "kubectl",
        "args": arguments,
    }})
}

/// Also accepts a URL, which kubectl's flag of the same name takes.
fn without_scheme(server: &str) -> Result<String, &'static str> {
    match server.split_once("://") {
        None => Ok(server.to_owned()),
        Some((scheme, rest)) if scheme.eq_ignore_ascii_case("https") => Ok(rest.trim_end_matches('/').to_owned()),
        Some(_) => Err("the API server requires TLS; give HOST:PORT or https://HOST:PORT"),
    }
}

/// An entry of the kubeconfig's `clusters`: how clients reach and verify the API server of one member.
/// `server` overrides its address.
async fn cluster_entry(
    client: &Client,
    member: Address,
    server: Option<String>,
    has_ca: bool,
    unverifiable: &mut UnverifiableHosts,
) -> anyhow::Result<Value> {
    let endpoint = Endpoint::of(client).await?;
    let endpoint = endpoint.context("this member has no API server: start the daemon with --apiserver ADDRESS")?;
    let server = match server.or_else(|| endpoint.advertised_address.clone()) {
        Some(server) => server,
        None => {
            let listens = client.query(Method::GET, "/apiserver/1.0/address", ()).await?;
            reachable_address(listens, member).to_string()
        }
    };
    let host = server.rsplit_once(':').map_or(server.as_str(), |(host, _)| host).trim_matches(['[', ']']);
    let authority = STANDARD.encode(&endpoint.certificate.trust);
    let mut cluster = json!({"server": format!("https://{server}"), "certificate-authority-data": authority});
    let name = endpoint.server_name(host)?;
    if let Some(remedy) = endpoint.remedy_for(host, has_ca) {
        unverifiable.entry(remedy).or_default().insert(host.to_owned());
    }
    if name != host {
        cluster["tls-server-name"] = name.into();
    }
    Ok(cluster)
}

/// The address at which clients reach a server that `listens` on the machine whose cluster address is `member`.
pub(crate) fn reachable_address(listens: Address, member: Address) -> std::net::SocketAddr {
    let listens = listens.socket_addr();
    // Clients cannot connect to a wildcard such as 0.0.0.0, so use the IP at which the other members reach the machine.
    let ip = if listens.ip().is_unspecified() { member.socket_addr().ip() } else { listens.ip() };
    std::net::SocketAddr::new(ip, listens.port())
}

/// The file, with a context for each member. The first one is used.
fn config(servers: &[(Name, Value)], user: &Name, credential: &Value) -> Value {
    let cluster = |(name, cluster): &(Name, Value)| json!({"name": name, "cluster": cluster});
    let context = |(name, _): &(Name, Value)| json!({"name": name, "context": {"cluster": name, "user": user}});
    json!({
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": servers.first().map(|(name, _)| name),
        "clusters": servers.iter().map(cluster).collect::<Vec<_>>(),
        "contexts": servers.iter().map(context).collect::<Vec<_>>(),
        "users": [{"name": user, "user": credential}],
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_server_may_be_an_https_url() {
        for server in ["[::1]:6443", "https://[::1]:6443", "HTTPS://[::1]:6443/"] {
            assert_eq!(without_scheme(server).as_deref(), Ok("[::1]:6443"));
        }
        assert!(without_scheme("http://[::1]:6443").is_err());
    }
}
