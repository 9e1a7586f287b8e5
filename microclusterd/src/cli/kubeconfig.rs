//! `microctl kubeconfig`: the file by which kubectl finds the API server and is let in.

use std::fs;
use std::time::Duration;

use anyhow::{Context as _, bail};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use microcluster::axum::http::Method;
use microcluster_client::{Address, Client, Name, Secret, UserRequest};
use serde_json::{Value, json};

use super::Context;
use super::output::{note, print};

/// The name in the cluster's certificate.
const CERTIFICATE_NAME: &str = "cluster.microcluster";
/// How long another member may take to tell its address.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(2);

/// The command `kubeconfig`, for products with an API server.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Address of the API server, if clients reach it at a different one, HOST:PORT
    #[arg(long, value_name = "HOST:PORT")]
    server: Option<String>,
    /// User whose new token the file has; a user that does not exist is made, in the group admins
    #[arg(long, value_name = "NAME", default_value = "kubectl")]
    user: Name,
}

impl Arguments {
    /// Prints the configuration, with a new token.
    ///
    /// # Errors
    /// When the member has no API server, or refuses, with a text for people.
    pub async fn run(self, context: &Context) -> anyhow::Result<()> {
        let client = context.client()?;
        let status = client.status().await?;
        let mut servers = Vec::new();
        for member in client.cluster_members().await? {
            let is_own = member.name.as_str() == status.name;
            let at = if is_own { client.clone() } else { client.target(member.name.clone()).timeout(MEMBER_TIMEOUT) };
            let address = match (&self.server, is_own) {
                (Some(server), true) => Ok(server.clone()),
                _ => address(&at, member.address).await,
            };
            match address {
                Ok(address) if is_own => servers.insert(0, (member.name, address)),
                Ok(address) => servers.push((member.name, address)),
                Err(error) if is_own => {
                    return Err(error)
                        .context("this member has no API server: start the daemon with --apiserver ADDRESS");
                }
                // Members that do not answer get no context.
                Err(_) => {}
            }
        }
        let Some(state_dir) = context.local_dir() else {
            bail!("run this command on the machine of a member, with --state-dir DIR");
        };
        let path = state_dir.join("cluster.crt");
        let authority = fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?;
        let is_new = client.users().await?.iter().all(|user| user.name != self.user);
        let groups = if is_new { vec!["admins".parse()?] } else { Vec::new() };
        if is_new {
            note(&format!("{} is a new user in the group admins, and may do everything", self.user));
        }
        let token = client.add_user(&UserRequest::token(self.user.clone()).groups(groups)).await?;
        print(&serde_norway::to_string(&config(&authority, &servers, &self.user, &token))?)
    }
}

/// Where clients reach the API server of a member.
async fn address(client: &Client, member: Address) -> anyhow::Result<String> {
    let listens: Address = client.query(Method::GET, "/apiserver/1.0/address", ()).await?;
    let listens = listens.socket_addr();
    // Every address of the machine: the other members reach it at this one.
    let ip = if listens.ip().is_unspecified() { member.socket_addr().ip() } else { listens.ip() };
    Ok(std::net::SocketAddr::new(ip, listens.port()).to_string())
}

/// The file, with a context for each member. The first one is used.
fn config(authority: &[u8], servers: &[(Name, String)], user: &Name, token: &Secret) -> Value {
    let authority = STANDARD.encode(authority);
    let cluster = |(name, server): &(Name, String)| {
        json!({"name": name, "cluster": {
            "server": format!("https://{server}"),
            "tls-server-name": CERTIFICATE_NAME,
            "certificate-authority-data": authority,
        }})
    };
    let context = |(name, _): &(Name, String)| json!({"name": name, "context": {"cluster": name, "user": user}});
    json!({
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": servers.first().map(|(name, _)| name),
        "clusters": servers.iter().map(cluster).collect::<Vec<_>>(),
        "contexts": servers.iter().map(context).collect::<Vec<_>>(),
        "users": [{"name": user, "user": {"token": token.expose()}}],
    })
}
