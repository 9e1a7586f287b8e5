//! `microctl servers`: lists and sets the addresses of this daemon's additional servers.

use std::collections::BTreeMap;

use anyhow::Context as _;
use clap::Subcommand;
use microcluster_client::{Address, CertificateKind, Client, Name, ServerConfig, ServerReport};

use super::certificates::mismatches;
use crate::cli::command_line::member_selection::Target;
use crate::cli::terminal::output::{Format, Listing, Output, note, tell};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// List the additional servers that have an address, with their certificates
    List {
        #[command(flatten)]
        target: Target,
        #[command(flatten)]
        output: Output,
    },
    /// Set server addresses; servers that you omit keep their current address
    ///
    /// This also works before `microctl init`. A server keeps its certificate, and the command warns if that is not
    /// valid for the new address.
    Set {
        /// Server name and new address; NAME= restores the application's default address
        #[arg(required = true, value_name = "NAME=[ADDRESS]", value_parser = setting)]
        settings: Vec<(Name, Option<Address>)>,
        #[command(flatten)]
        target: Target,
    },
}

impl Command {
    pub async fn run(self, client: &Client) -> anyhow::Result<()> {
        match self {
            Command::List { target, output } => list(&target.pinned(client).await?, output.format).await,
            Command::Set { settings, target } => {
                let moves = settings.into_iter().map(|(name, to)| (name, to.map(|address| ServerConfig { address })));
                set(&target.pinned(client).await?, moves.collect()).await
            }
        }
    }
}

async fn list(client: &Client, format: Format) -> anyhow::Result<()> {
    let servers = client.server_reports().await?;
    match format {
        // It has no header, so scripts rely on the number of its columns.
        Format::Csv => format.print(&servers, address_listing)?,
        _ => format.print(&servers, listing)?,
    }
    mismatches::warn_about_servers(servers.values());
    note_closed(client, &servers).await
}

/// Names the servers that have no address. `servers` are the others.
pub(crate) async fn note_closed(client: &Client, servers: &BTreeMap<Name, ServerReport>) -> anyhow::Result<()> {
    let names = client.server_names().await?;
    for name in names.iter().filter(|name| !servers.contains_key(*name)) {
        note(&format!("The server {name} has no address; open it with `microctl servers set {name}=IP:PORT`"));
    }
    Ok(())
}

async fn set(client: &Client, moves: BTreeMap<Name, Option<ServerConfig>>) -> anyhow::Result<()> {
    client.move_servers(&moves).await?;
    let servers =
        client.server_reports().await.context("the servers have moved, but their certificates are unknown")?;
    for name in moves.keys() {
        match servers.get(name) {
            Some(server) => tell(&format!("the address of the server {name} is now {}", server.address)),
            None => tell(&format!("no server named {name} has an address now")),
        }
    }
    mismatches::warn_about_servers(moves.keys().filter_map(|name| servers.get(name)));
    Ok(())
}

fn listing(servers: &BTreeMap<Name, ServerReport>) -> Listing {
    let rows = servers.iter().map(|(name, server)| {
        let certificate = match server.certificate {
            None => "none (no TLS)",
            Some(CertificateKind::Dedicated) => "dedicated",
            Some(CertificateKind::Cluster) => "cluster (fallback)",
            Some(CertificateKind::Member) => "member (fallback)",
            Some(_) => "custom",
        };
        let expires_at = server.expires_at.map_or_else(|| "-".to_owned(), |at| at.to_string());
        [name.to_string(), server.address.to_string(), certificate.to_owned(), expires_at]
    });
    Listing::new(["NAME", "ADDRESS", "CERTIFICATE", "EXPIRES AT"]).with_rows(rows)
}

fn address_listing(servers: &BTreeMap<Name, ServerReport>) -> Listing {
    let rows = servers.iter().map(|(name, server)| [name.to_string(), server.address.to_string()]);
    Listing::new(["NAME", "ADDRESS"]).with_rows(rows)
}

fn setting(text: &str) -> Result<(Name, Option<Address>), String> {
    let (name, address) = text.split_once('=').ok_or("expected NAME=ADDRESS, for example metrics=127.0.0.1:9443")?;
    let name = name.parse().map_err(|e: microcluster_client::NameError| e.to_string())?;
    let address = match address {
        "" => None,
        address => Some(address.parse().map_err(|e: microcluster_client::AddressError| e.to_string())?),
    };
    Ok((name, address))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_setting_is_a_name_and_an_address() {
        let metrics: Name = "metrics".parse().unwrap();
        assert_eq!(setting("metrics=[::1]:9"), Ok((metrics.clone(), Some("[::1]:9".parse().unwrap()))));
        assert_eq!(setting("metrics="), Ok((metrics, None)));
        for text in ["metrics", "=1.1.1.1:1", "a_b=1.1.1.1:1", "metrics=here"] {
            assert!(setting(text).is_err(), "{text}");
        }
    }
}
