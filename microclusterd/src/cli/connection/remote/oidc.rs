//! `microctl remote add --issuer` and `remote login`: remote clusters that authenticate with OpenID Connect.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use microcluster_client::internal::KnownCluster;
use microcluster_client::{Client, Fingerprint, HostAddress, Issuer, Name, Secret, Timestamp};

use super::Remote;
use super::login::LoginFlags;
use super::resolver::resolve;
use super::token_refresh::Account;
use crate::cli::terminal::exit_code::Usage;
use crate::cli::terminal::output::note;

/// A member explains why it rejects a large token, unless the token exceeds its limit for all headers.
const TOKEN_BYTES_MAX: usize = 60 << 10;

/// Adds the cluster that has this certificate.
pub(super) async fn add(
    dir: &Path,
    (address, fingerprint): (HostAddress, Fingerprint),
    name: Option<&Name>,
    ca_file: Option<PathBuf>,
    way: &LoginFlags,
) -> anyhow::Result<()> {
    let cluster = KnownCluster::at(address, fingerprint);
    let issuer = chosen_issuer(&Client::any(resolve(&cluster.endpoints())?, &cluster.trust())?, name).await?;
    let ca_file = ca_file.map(std::path::absolute).transpose()?;
    let remote = Remote {
        dir: dir.to_owned(),
        user: String::new(),
        cluster,
        expires_at: Timestamp::ZERO,
        certificate: String::new(),
        key: Secret::default(),
        account: Some(Account { issuer, ca_file }),
    };
    login(remote, way).await
}

/// Signs in, and stores the tokens once the cluster has accepted them.
pub(super) async fn login(mut remote: Remote, way: &LoginFlags) -> anyhow::Result<()> {
    let trust = remote.trust();
    let Some(account) = &mut remote.account else {
        bail!("this remote cluster uses a client certificate, so there is no need to sign in");
    };
    let client = Client::any(resolve(&remote.cluster.endpoints())?, &trust)?;
    // The operator may have changed the client, its secret or the scopes.
    if let Some(current) = client.issuers().await?.into_iter().find(|issuer| issuer.url == account.issuer.url) {
        account.issuer = current;
    }
    let tokens = way.sign_in(account).await?;
    if tokens.id_token.expose().len() > TOKEN_BYTES_MAX {
        bail!("the issuer's token is too large for a request; configure the issuer to send fewer groups or claims");
    }
    let client = client.bearer(tokens.id_token.clone());
    let user = client.who_am_i().await.context("the issuer signed you in, but the cluster did not accept the token")?;
    remote.user.clone_from(&user.name);
    remote.store()?;
    tokens.store(&remote.dir)?;
    remote.learn_members().await;
    remote.store()?;
    let groups = if user.groups.is_empty() { "no group".to_owned() } else { user.groups.join(", ") };
    note(&format!("signed in as {}, in {groups}", user.name));
    if let Some(warning) = &user.warning {
        note(warning);
    }
    Ok(())
}

/// The issuer of a cluster that has this name, or its only one.
pub(crate) async fn chosen_issuer(client: &Client, name: Option<&Name>) -> anyhow::Result<Issuer> {
    let mut issuers = client.issuers().await?;
    if issuers.is_empty() {
        bail!("this member trusts no issuer; start all members with --issuers FILE");
    }
    let names = issuers.iter().map(|issuer| issuer.name.as_str()).collect::<Vec<_>>().join(" or ");
    issuers.retain(|issuer| name.is_none_or(|name| issuer.name == *name));
    match <[Issuer; 1]>::try_from(issuers) {
        Ok([issuer]) => Ok(issuer),
        Err(_) => {
            Err(Usage::new(format!("pass --issuer with the name of one of this cluster's issuers: {names}")).into())
        }
    }
}
