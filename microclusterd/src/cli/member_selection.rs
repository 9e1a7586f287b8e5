//! `--target`: selects the member for a command that acts on one.
//!
//! Each such command has its own flag. A global one would collide with the flags of an application's commands.

use clap::Args;
use microcluster_client::{Client, Name, Server};

use super::output::note;

#[derive(Debug, Clone, Args)]
pub struct Target {
    /// Run the command on this member [default: the member that receives it]
    #[arg(long, value_name = "MEMBER")]
    target: Option<Name>,
}

impl Target {
    pub(super) fn is_named(&self) -> bool {
        self.target.is_some()
    }

    /// A client whose requests all run on one member. A load balancer or a failover could otherwise spread them.
    pub(super) async fn pinned(&self, client: &Client) -> anyhow::Result<Client> {
        if !self.is_arbitrary(client) {
            return Ok(self.if_named(client));
        }
        let name = client.status().await?.name.parse()?;
        self.announce(client, &name);
        Ok(client.on_member(name))
    }

    /// A client for the named member, or else for any member.
    pub(super) fn if_named(&self, client: &Client) -> Client {
        self.target.clone().map_or_else(|| client.clone(), |name| client.on_member(name))
    }

    /// Says which member runs the command, unless the user has chosen it.
    pub(super) fn announce(&self, client: &Client, member: &Name) {
        if self.is_arbitrary(client) {
            note(&format!("On the member {member}; --target selects another."));
        }
    }

    pub(super) fn is_arbitrary(&self, client: &Client) -> bool {
        !self.is_named() && !matches!(client.server(), Server::Unix(_))
    }
}
