//! `microctl certificates ca` and `trust`: the built-in CA, and the file that clients verify the members with.

use anyhow::bail;
use clap::ValueEnum;
use microcluster_client::{Client, ClusterTrust, Error};

use crate::cli::output::{advise, print};

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Switch {
    Enable,
    Disable,
}

pub(super) async fn run(client: &Client, switch: Option<Switch>) -> anyhow::Result<()> {
    let trust = supported(match switch {
        Some(switch) => client.set_built_in_ca(switch == Switch::Enable).await,
        None => client.cluster_trust().await,
    })?;
    advise(match (trust.is_ca_enabled, trust.is_ca_active) {
        (true, true) => {
            "The built-in CA is enabled. Clients verify all present and future members with trust.pem, which `microctl \
             certificates trust` prints.\n\n\
             At an address that the cluster certificate lacks, a client that has only cluster.crt or its fingerprint \
             needs trust.pem, unless it asks for the server name cluster.microcluster. Remotes and Rust clients need \
             version 0.1.16 there.\n"
        }
        (true, false) => "The built-in CA is enabled, but inactive while the cluster has your own certificate.\n",
        (false, _) => "The built-in CA is disabled. Clients can verify only the names in the cluster certificate.\n",
    })
}

pub(super) async fn print_trust(client: &Client) -> anyhow::Result<()> {
    print(&supported(client.cluster_trust().await)?.certificates)
}

fn supported(response: Result<ClusterTrust, Error>) -> anyhow::Result<ClusterTrust> {
    match response {
        Err(error) if error.code() == Some(404) => {
            bail!("this member runs a version before 0.1.16, which has no built-in CA; upgrade all members first")
        }
        response => Ok(response?),
    }
}
