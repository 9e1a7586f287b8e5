//! `microctl certificates`: installs, renews and removes TLS certificates, and controls the built-in CA.

pub(crate) mod built_in_ca;
pub(crate) mod mismatches;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use anyhow::{Context as _, bail, ensure};
use clap::Subcommand;
use microcluster::axum::http::Method;
use microcluster_client::{
    CertificateKind, CertificateName, CertificateRenewal, Client, Fingerprint, KeyPair, Name, RenewedCertificate,
    Secret, TokenRecord,
};

use crate::cli::command_line::member_selection::Target;
use crate::cli::terminal::exit_code::Usage;
use crate::cli::terminal::output::{advise, note, print, tell};
use crate::cli::terminal::secret_file::read_pem;

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Show or change the built-in CA, which makes all present and future members verifiable with one file
    ///
    /// While it is enabled, each member presents a certificate from this CA at those of its addresses and names that
    /// the cluster certificate lacks, or at all of them in the full mode. Clients need trust.pem there, even those that
    /// do not verify names.
    ///
    /// No change replaces the CA, so clients keep their trust.pem.
    Ca(built_in_ca::Arguments),
    /// Print trust.pem, the CA file for curl, Prometheus and other clients
    ///
    /// Do not add it to a system's or browser's trust store: every member can sign a certificate for any name.
    Trust {
        /// Print only the built-in CA's certificate, which verifies every member in the full mode
        #[arg(long)]
        ca: bool,
    },
    /// Print the certificates of all members as one CA file, or only that of the member in --target
    Show {
        /// Name of an additional server, `cluster`, or `server` for the member certificates
        name: Name,
        #[command(flatten)]
        target: Target,
    },
    #[command(flatten)]
    Change(Change),
}

#[derive(Debug, Subcommand)]
pub enum Change {
    /// Install your own certificate, without a restart
    Set {
        /// Certificate to replace: `cluster`, `server` for this member's certificate, or the name of an additional
        /// server
        name: Name,
        /// PEM file with the certificate, optionally followed by intermediate certificates
        #[arg(long, value_name = "FILE")]
        cert: PathBuf,
        /// PEM file with the private key
        #[arg(long, value_name = "FILE")]
        key: PathBuf,
        /// PEM file with the certificate of the issuing CA, for clients that verify against a CA
        #[arg(long, value_name = "FILE")]
        ca: Option<PathBuf>,
        #[command(flatten)]
        target: Target,
    },
    /// Remove your own certificate, and return to the fallback or to a generated one
    ///
    /// On all members, an additional server returns to the cluster certificate, or gets a new dedicated certificate if
    /// the application asks for one. The removed certificate and its key are deleted from the state directories.
    Unset {
        /// Certificate to remove: `cluster`, `server` for this member's certificate, or the name of an additional
        /// server
        name: Name,
        #[command(flatten)]
        target: Target,
    },
    /// Generate a new certificate for the cluster, this member or an additional server, or a new signing key
    ///
    /// A new cluster certificate covers the members' current addresses, and comes with a new built-in CA. Clients
    /// cannot connect until they get the new trust.pem or fingerprint. Join tokens that were already issued also stop
    /// working; `microctl tokens list` shows their replacements. To only add a name, use `microctl certificates ca
    /// --add-names`, which keeps the CA.
    ///
    /// A new dedicated certificate covers its server's current address. Each member has its own, so run the command on
    /// the member whose server has moved.
    ///
    /// A new key for the API server's service accounts revokes all of their tokens.
    Renew {
        /// What to renew: `cluster`, `server` for this member's certificate, the name of an additional server, or
        /// `service-accounts` for the signing key
        name: Name,
        /// DNS names and IP addresses to include in addition to the current addresses; replaces the current list
        #[arg(long, value_name = "NAME,IP…", value_delimiter = ',')]
        cert_names: Option<Vec<CertificateName>>,
        #[command(flatten)]
        target: Target,
    },
}

impl Command {
    pub async fn run(self, client: &Client) -> anyhow::Result<()> {
        match self {
            Command::Ca(arguments) => arguments.run(client).await,
            Command::Trust { ca } => built_in_ca::print_trust(client, ca).await,
            Command::Show { name, target } if target.is_named() => {
                print(&target.if_named(client).certificate(&name).await?)
            }
            Command::Show { name, .. } => print_bundle(client, &name).await,
            Command::Change(change) => change.run(client).await,
        }
    }
}

/// Prints nothing unless every member responds, because clients would reject the missing ones. A member on which the
/// server has no address has no clients.
async fn print_bundle(client: &Client, name: &Name) -> anyhow::Result<()> {
    let (mut bundle, mut omitted) = (BTreeSet::new(), Vec::new());
    for member in client.cluster_members().await? {
        let client = client.on_member(member.name.clone());
        let pem = client.certificate(name).await;
        if pem.as_ref().is_err_and(|error| error.code() == Some(404))
            && client.server_reports().await.is_ok_and(|servers| !servers.contains_key(name))
        {
            omitted.push(member.name);
            continue;
        }
        let pem = pem.with_context(|| format!("cannot get the certificate of {}", member.name))?;
        bundle.insert(format!("{}\n", pem.trim_end()));
    }
    ensure!(!bundle.is_empty(), "no member has a server {name} with an address; see `microctl servers list`");
    if !omitted.is_empty() {
        note(&format!(
            "The server {name} has no address on {}, and so no certificate. Repeat this command if you open it there.",
            listed(&omitted)
        ));
    }
    print(&String::from_iter(bundle))
}

impl Change {
    async fn run(self, client: &Client) -> anyhow::Result<()> {
        let (Change::Set { name, target, .. } | Change::Unset { name, target } | Change::Renew { name, target, .. }) =
            &self;
        let client = &match (name.as_str(), &self) {
            ("cluster" | "service-accounts", _) if target.is_named_for_command() => {
                bail!(Usage::new(format!("all members share `{name}`; omit --target")))
            }
            ("cluster" | "service-accounts", _) => client.clone(),
            ("server", _) | (_, Change::Renew { .. }) => target.pinned(client).await?,
            _ => target.if_named(client),
        };
        let (name, before) = (name.clone(), links(client, name).await.unwrap_or_default());
        self.change(client).await?;
        if !before.is_empty()
            && let Some(after) = links(client, &name).await
        {
            for (link, target) in before.iter().filter(|(link, _)| !after.contains_key(*link)) {
                note(&format!("{link} is no longer a link to {target}. That file is unchanged."));
            }
        }
        Ok(())
    }

    async fn change(self, client: &Client) -> anyhow::Result<()> {
        match self {
            Change::Set { name, cert, key, ca, .. } => {
                let (cert, key) = (read_pem(&cert)?, Secret::new(read_pem(&key)?));
                let ca = ca.as_deref().map(read_pem).transpose()?.unwrap_or_default();
                let is_installed = name.as_str() == "cluster" && is_cluster_certificate(client, &cert).await;
                client.set_certificate(&name, &KeyPair { cert, key, ca }).await?;
                tell(&format!("replaced the {name} certificate"));
                match name.as_str() {
                    "server" => {}
                    "cluster" => {
                        if !is_installed && let Some(advice) = token_advice(&outdated_tokens(client).await) {
                            note(&advice);
                        }
                        mismatches::check_member(client).await;
                    }
                    _ => match client.server_reports().await {
                        Ok(reports) => mismatches::warn_about_servers(reports.get(&name)),
                        Err(error) => note(&format!("Cannot check the server: {error}. Run `microctl servers list`.")),
                    },
                }
                Ok(())
            }
            Change::Unset { name, .. } => unset(client, &name).await,
            Change::Renew { name, cert_names, .. } => renew(client, &name, cert_names).await,
        }
    }
}

/// Whether the cluster has this certificate already. The command itself reports a daemon that does not respond.
async fn is_cluster_certificate(client: &Client, pem: &str) -> bool {
    let installed = client.query::<String>(Method::GET, "/core/1.0/cluster/certificates/cluster", ()).await;
    installed.is_ok_and(|installed| Fingerprint::of_pem(&installed) == Fingerprint::of_pem(pem))
}

/// The files of an additional server that are links. The command itself reports a daemon that does not respond.
async fn links(client: &Client, name: &Name) -> Option<BTreeMap<String, String>> {
    if matches!(name.as_str(), "cluster" | "server" | "service-accounts") {
        return None;
    }
    Some(client.server_reports().await.ok()?.remove(name)?.links)
}

async fn unset(client: &Client, name: &Name) -> anyhow::Result<()> {
    if matches!(name.as_str(), "cluster" | "server") {
        // Nothing is read afterwards, because a remote does not trust the new cluster certificate yet.
        let tokens = if name.as_str() == "cluster" { client.tokens().await? } else { Vec::new() };
        client.unset_certificate(name).await?;
        let tokens = token_advice(&tokens).map(|advice| advice + "\n").unwrap_or_default();
        let file = if name.as_str() == "cluster" { "trust.pem" } else { "server.crt" };
        return advise(&format!(
            "The {name} certificate is a generated one. Clients that trusted yours need {file} from the state \
             directory.\n{tokens}"
        ));
    }
    let servers_before = client.server_reports().await?;
    client.unset_certificate(name).await?;
    let servers = client.server_reports().await.context("the certificate was removed, but its successor is unknown")?;
    let server = servers.get(name);
    print(
        &match server.filter(|server| Some(*server) != servers_before.get(name)).and_then(|server| server.certificate) {
            Some(CertificateKind::Dedicated) => format!(
                "The server {name} has a new dedicated certificate. Its clients need the output of `microctl \
                 certificates show {name}`.\n"
            ),
            Some(_) => format!("The server {name} now presents the cluster certificate.\n"),
            None => format!("The server {name} has no custom certificate.\n"),
        },
    )?;
    mismatches::warn_about_servers(server);
    Ok(())
}

async fn renew(client: &Client, name: &Name, cert_names: Option<Vec<CertificateName>>) -> anyhow::Result<()> {
    match name.as_str() {
        "service-accounts" => {
            ensure!(cert_names.is_none(), "a signing key has no names; omit --cert-names");
            return rotate_signing_key(client).await;
        }
        "server" => {
            ensure!(cert_names.is_none(), "a member certificate is issued for the member's name; omit --cert-names");
            let RenewedCertificate { replaced, fingerprint, .. } = client.renew_member_certificate().await?;
            return print(&format!("This member has a new certificate:\n  old  {replaced}\n  new  {fingerprint}\n"));
        }
        _ => {}
    }
    let mut renewal = CertificateRenewal::default();
    renewal.names = cert_names;
    if name.as_str() != "cluster" {
        let RenewedCertificate { names, replaced, fingerprint, .. } =
            client.renew_dedicated_certificate(name, &renewal).await?;
        return print(&format!(
            "The server {name} has a new certificate on this member, for {}.\n\n\
             Clients that pin the old certificate can no longer connect. Give them certificates/{name}.crt from this \
             member's state directory, or its fingerprint:\n  old  {replaced}\n  new  {fingerprint}\n",
            listed(&names)
        ));
    }
    // The daemon rejects the renewal of an operator's certificate.
    if !client.cluster_trust().await.is_ok_and(|trust| trust.has_custom_certificate) {
        note(
            "Renewing the cluster certificate also replaces the built-in CA, and ends all old trust: clients need the \
             new trust.pem, and remotes, kubeconfigs and unused join tokens stop working. `microctl certificates ca \
             --add-names` adds a name without that.",
        );
    }
    let renewed = client.renew_cluster_certificate(&renewal).await?;
    if !renewed.unchecked_members.is_empty() {
        note(&format!(
            "Warning: the new certificate may lack the addresses of additional servers on {}. Once all members are \
             up and upgraded, `microctl status` shows whether to renew it again.",
            listed(&renewed.unchecked_members)
        ));
    }
    advise(&consequences(&renewed, &outdated_tokens(client).await))
}

/// The unused join tokens. An error only prints a warning, because the cluster certificate is already replaced.
async fn outdated_tokens(client: &Client) -> Vec<TokenRecord> {
    client.tokens().await.unwrap_or_else(|error| {
        note(&format!(
            "Cannot list the join tokens: {error}. Unused tokens pin the old certificate; `microctl tokens list` shows \
             their replacements."
        ));
        Vec::new()
    })
}

async fn rotate_signing_key(client: &Client) -> anyhow::Result<()> {
    match client.query::<()>(Method::POST, "/apiserver/1.0/signing-key", ()).await {
        Ok(()) => print("The API server has a new signing key. All service account tokens are revoked.\n"),
        Err(error) if error.code() == Some(404) => {
            bail!("this member has no API server; try another member")
        }
        Err(error) => Err(error.into()),
    }
}

/// The next steps after the certificate of the cluster was replaced.
fn consequences(renewed: &RenewedCertificate, tokens: &[TokenRecord]) -> String {
    let mut text = format!(
        "The cluster has a new certificate, for {}.\n\n\
         The built-in CA has changed with it. Clients cannot open new connections, and still trust the old keys, until \
         you update them:\n\
         - curl, Prometheus, proxies and drivers: replace trust.pem or cluster.crt with that of any member\n\
         - kubeconfigs and APIServices: create them again\n\
         - remotes: run `microctl remote renew NAME`\n\
         - clients that pin the fingerprint:\n  old  {}\n  new  {}\n",
        listed(&renewed.names),
        renewed.replaced,
        renewed.fingerprint
    );
    if let Some(advice) = token_advice(tokens) {
        text += &format!("\n{advice}\n");
    }
    text
}

/// What to do about the unused join tokens after the cluster certificate was replaced, if there are any.
fn token_advice(tokens: &[TokenRecord]) -> Option<String> {
    let names: Vec<_> = tokens.iter().map(|token| token.name.as_str()).collect();
    (!names.is_empty()).then(|| {
        format!(
            "Join tokens pin the old certificate. Distribute the new tokens for {}: `microctl tokens list` shows them.",
            names.join(", ")
        )
    })
}

fn listed(names: &[impl ToString]) -> String {
    names.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use microcluster_client::Timestamp;

    use super::*;

    #[test]
    fn the_consequences_name_both_fingerprints_and_the_tokens() {
        let (old, new) = (Fingerprint::of_der(b"old"), Fingerprint::of_der(b"new"));
        let names = vec!["db.example".parse().unwrap(), "10.0.0.2".parse().unwrap()];
        let renewed = RenewedCertificate::new("PEM".into(), new, old, names);
        let text = consequences(&renewed, &[]);
        for part in ["db.example, 10.0.0.2", &old.to_string(), &new.to_string(), "cluster.crt"] {
            assert!(text.contains(part), "{part}: {text}");
        }
        assert!(!text.contains("tokens"), "{text}");
        let name = "c4".parse().unwrap();
        let token = TokenRecord::new(name, "x".into(), Timestamp::ZERO);
        assert!(consequences(&renewed, &[token]).contains("tokens for c4"));
    }
}
