//! `microctl certificates`: replaces and renews TLS certificates.

use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use clap::Subcommand;
use microcluster::axum::http::Method;
use microcluster_client::{
    CertificateName, CertificateRenewal, Client, KeyPair, Name, RenewedCertificate, Secret, TokenRecord, text,
};

use super::output::{advise, print, tell};

/// The limit for the bytes of a certificate file.
const FILE_BYTES_MAX: usize = 128 << 10;

#[derive(Debug, Subcommand)]
pub enum Command {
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
    },
    /// Generate a new certificate for the cluster or for this member, or a new key for service account tokens
    ///
    /// A new cluster certificate covers the members' current addresses. Clients that pin the old certificate cannot
    /// connect until they get the new one. Join tokens that were already issued also stop working; `microctl tokens
    /// list` shows their replacements.
    ///
    /// A new key for the API server's service accounts revokes all of their tokens.
    Renew {
        /// What to renew: `cluster`, `server` for this member's certificate, or `service-accounts` for the signing key
        name: Name,
        /// DNS names and IP addresses to include in addition to the member addresses; replaces the current list
        #[arg(long, value_name = "NAME,IP…", value_delimiter = ',')]
        cert_names: Option<Vec<CertificateName>>,
    },
}

impl Command {
    pub async fn run(self, client: &Client) -> anyhow::Result<()> {
        match self {
            Command::Set { name, cert, key, ca } => {
                let (cert, key) = (read(&cert)?, Secret::new(read(&key)?));
                let ca = ca.as_deref().map(read).transpose()?.unwrap_or_default();
                client.set_certificate(&name, &KeyPair { cert, key, ca }).await?;
                tell(&format!("replaced the {name} certificate"));
                Ok(())
            }
            Command::Renew { name, cert_names } => renew(client, &name, cert_names).await,
        }
    }
}

async fn renew(client: &Client, name: &Name, cert_names: Option<Vec<CertificateName>>) -> anyhow::Result<()> {
    match name.as_str() {
        "cluster" => {}
        "service-accounts" => {
            ensure!(cert_names.is_none(), "a signing key has no names; omit --cert-names");
            return rotate_signing_key(client).await;
        }
        "server" => {
            ensure!(cert_names.is_none(), "a member certificate is issued for the member's name; omit --cert-names");
            let RenewedCertificate { replaced, fingerprint, .. } = client.renew_member_certificate().await?;
            return print(&format!("This member has a new certificate:\n  old  {replaced}\n  new  {fingerprint}\n"));
        }
        _ => bail!(
            "only the cluster and server certificates can be renewed; replace {name} with `microctl certificates \
                 set {name}`"
        ),
    }
    let mut renewal = CertificateRenewal::default();
    renewal.names = cert_names;
    let renewed = client.renew_cluster_certificate(&renewal).await?;
    // Ignores an error, because the certificate is already replaced.
    let tokens = client.tokens().await.unwrap_or_default();
    advise(&consequences(&renewed, &tokens))
}

async fn rotate_signing_key(client: &Client) -> anyhow::Result<()> {
    match client.query::<()>(Method::POST, "/apiserver/1.0/signing-key", ()).await {
        Ok(()) => print("The API server has a new signing key. All service account tokens are revoked.\n"),
        Err(error) if error.code() == Some(404) => {
            bail!("this member has no API server, or runs a version before 0.1.3; try another member")
        }
        Err(error) => Err(error.into()),
    }
}

/// The next steps after the certificate of the cluster was replaced.
fn consequences(renewed: &RenewedCertificate, tokens: &[TokenRecord]) -> String {
    let names: Vec<_> = renewed.names.iter().map(ToString::to_string).collect();
    let mut text = format!(
        "The cluster has a new certificate, for {}.\n\n\
         Clients that pin the old certificate can no longer connect. Give them the new cluster.crt from any member's \
         state directory, or its fingerprint:\n  old  {}\n  new  {}\n",
        names.join(", "),
        renewed.replaced,
        renewed.fingerprint
    );
    let tokens: Vec<_> = tokens.iter().map(|token| token.name.as_str()).collect();
    if !tokens.is_empty() {
        text += &format!(
            "\nJoin tokens also pin the old certificate. Distribute the new tokens for {}: `microctl tokens list` \
             shows them.\n",
            tokens.join(", ")
        );
    }
    text
}

/// Reads a file with a certificate or a key.
pub(super) fn read(path: &Path) -> anyhow::Result<String> {
    let text = File::open(path).and_then(|file| text::read_to_string(file, FILE_BYTES_MAX));
    text.with_context(|| format!("cannot read the PEM file {}", path.display()))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use microcluster_client::{Fingerprint, Timestamp};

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
        let token = TokenRecord { name, token: "x".into(), expires_at: Timestamp::ZERO };
        assert!(consequences(&renewed, &[token]).contains("tokens for c4"));
    }
}
