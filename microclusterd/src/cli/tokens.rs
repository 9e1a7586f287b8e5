//! `microctl tokens`: join tokens.

use std::time::Duration;

use clap::Subcommand;
use microcluster_client::{Client, Name, TokenRecord, TokenRequest};

use super::duration::parse_duration;
use super::output::{Listing, Output, print, time_or_never};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create and print a join token for a new member
    Add {
        /// Name that the new member will have
        name: Name,
        /// How long the token is valid, such as 3h or 1h30m; 0 means that it never expires
        #[arg(short, long, value_name = "DURATION", default_value = "3h", value_parser = parse_duration)]
        expire_after: Duration,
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
            Command::Add { name, expire_after } => {
                let expire_after = (!expire_after.is_zero()).then_some(expire_after);
                let token = client.add_token(&TokenRequest { name, expire_after }).await?;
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

fn listing(tokens: &[TokenRecord]) -> Listing {
    let row = |t: &TokenRecord| [t.name.to_string(), t.token.expose().to_owned(), time_or_never(t.expires_at)];
    // People copy a token, so it stays on one line.
    Listing::new(["NAME", "TOKEN", "EXPIRES AT"]).wrapping(&[]).with_rows(tokens.iter().map(row))
}
