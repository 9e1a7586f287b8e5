//! `microctl cluster leader`: shows or moves the leader.

use anyhow::Context as _;
use clap::Args;
use microcluster_client::{Client, Name};

use crate::cli::terminal::output::{print, tell};

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  microctl cluster leader
  microctl cluster leader c2

Writes pause briefly during the transfer, and do not fail. To keep the leader in one site, use `microctl cluster \
settings --leader-domain`.")]
pub struct Arguments {
    /// Voter to transfer leadership to; without it, prints the name of the leader
    name: Option<Name>,
}

impl Arguments {
    pub async fn run(self, client: &Client) -> anyhow::Result<()> {
        let Some(name) = self.name else {
            let status = client.daemon_status().await?;
            let leader = status.leader.filter(|_| status.quorum);
            let leader = leader.context("this member knows no leader with a quorum; `microctl status` shows why")?;
            return print(&format!("{}\n", leader.name));
        };
        client.transfer_leadership(&name).await?;
        tell(&format!("{name} is the leader"));
        Ok(())
    }
}
