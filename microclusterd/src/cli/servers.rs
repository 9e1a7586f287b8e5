//! `microctl servers`: lists and sets the addresses of this daemon's additional servers.

use std::collections::BTreeMap;

use clap::Subcommand;
use microcluster_client::{Address, Client, Name, ServerConfig};

use super::output::{Listing, Output, tell};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// List the additional servers that have a configured address
    List(Output),
    /// Set server addresses; servers that you omit keep their current address
    Set {
        /// Server name and new address; NAME= restores the application's default address
        #[arg(required = true, value_name = "NAME=[ADDRESS]", value_parser = setting)]
        settings: Vec<(Name, Option<Address>)>,
    },
}

impl Command {
    pub async fn run(self, client: &Client) -> anyhow::Result<()> {
        match self {
            Command::List(output) => {
                let servers = client.daemon_servers().await?;
                output.format.print(&servers, listing)
            }
            Command::Set { settings } => {
                let mut servers = client.daemon_servers().await?;
                for (name, address) in settings {
                    match address {
                        Some(address) => drop(servers.insert(name, ServerConfig { address })),
                        None => drop(servers.remove(&name)),
                    }
                }
                client.set_daemon_servers(&servers).await?;
                tell("the servers are listening on their new addresses");
                Ok(())
            }
        }
    }
}

fn listing(servers: &BTreeMap<Name, ServerConfig>) -> Listing {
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
#[allow(clippy::unwrap_used)]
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
