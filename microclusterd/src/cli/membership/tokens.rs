//! `microctl tokens`: join tokens.

use std::time::Duration;

use clap::Subcommand;
use microcluster_client::{Client, Error, Name, Secret, TokenRecord, TokenRequest};

use super::cluster::InitialRole;
use crate::cli::parse_duration;
use crate::cli::terminal::output::{Listing, Output, print, time_or_never};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create and print a join token for a new member
    Add {
        /// Name that the new member will have
        name: Name,
        /// How long the token is valid, such as 3h or 1h30m; 0 means that it never expires
        #[arg(short, long, value_name = "DURATION", default_value = "3h", value_parser = parse_duration)]
        expire_after: Duration,
        #[command(flatten)]
        role: InitialRole,
    },
    /// List the unused join tokens
    List(Output),
    /// Revoke a join token
    Revoke {
        /// Member name that the token was created for
        name: Name,
    },
}

impl Command {
    pub async fn run(self, client: &Client) -> anyhow::Result<()> {
        match self {
            Command::Add { name, expire_after, role } => {
                let token = add(client, &name, expire_after).await?;
                if let Some(role) = role.wish()
                    && let Err(error) = client.wish_role(&name, role).await
                {
                    client.revoke_token(&name).await?;
                    return Err(error.into());
                }
                print(&format!("{}\n", token.expose()))
            }
            Command::List(output) => {
                let tokens = client.tokens().await?;
                output.format.print(&tokens, |t| listing(t))
            }
            Command::Revoke { name } => Ok(client.revoke_token(&name).await?),
        }
    }
}

/// Creates a join token. The daemon calls an existing member a "remote", which clients of the Go daemon expect.
pub(crate) async fn add(client: &Client, name: &Name, expire_after: Duration) -> Result<Secret, Error> {
    match client.add_token(&TokenRequest { name: name.clone(), expire_after: Some(expire_after) }).await {
        Err(error) if error.code() == Some(409) && client.cluster_member(name).await.is_ok() => {
            let message = format!(
                "a member named {name} already exists; use another name, or remove it first with `microctl cluster \
                 remove {name} --keep-rows`"
            );
            Err(Error::status(409, message))
        }
        response => response,
    }
}

fn listing(tokens: &[TokenRecord]) -> Listing {
    let row = |t: &TokenRecord| [t.name.to_string(), t.token.expose().to_owned(), time_or_never(t.expires_at)];
    Listing::new(["NAME", "TOKEN", "EXPIRES AT"]).with_rows(tokens.iter().map(row))
}
