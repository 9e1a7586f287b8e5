//! `microctl users sql`: manages the SQL permissions of groups.

use clap::{ArgGroup, Args, Subcommand};
use microcluster_client::{Client, SqlGrant, SqlPermissions, TablePattern};

use crate::cli::terminal::output::{Listing, Output, tell};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Set the SQL permissions of a group, replacing its current ones
    Grant(Grant),
    /// List the groups that have SQL permissions
    List(Output),
    /// Remove all SQL permissions of a group
    Revoke {
        /// Name of the group
        group: String,
    },
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("permissions").required(true).multiple(true).args(["read", "write", "schema"])))]
#[command(after_help = "\
TABLES is a comma-separated list of names and prefixes such as 'shop_*'. '*' stands for all of the application's tables.

Examples:
  microctl users sql grant reporting --read '*'
  microctl users sql grant shop --read products --write orders,order_items
  microctl users sql grant corp:developers --schema 'shop_*'")]
pub struct Grant {
    /// A group of users, or ISSUER:GROUP for a group of an OIDC issuer
    group: String,
    /// Allow reading these tables
    #[arg(long, value_name = "TABLES", value_delimiter = ',')]
    read: Vec<TablePattern>,
    /// Allow reading and writing these tables
    #[arg(long, value_name = "TABLES", value_delimiter = ',')]
    write: Vec<TablePattern>,
    /// Allow reading, writing, creating, altering and dropping these tables
    #[arg(long, value_name = "TABLES", value_delimiter = ',')]
    schema: Vec<TablePattern>,
}

impl Command {
    pub async fn run(self, client: &Client) -> anyhow::Result<()> {
        match self {
            Command::Grant(Grant { group, read, write, schema }) => {
                client.grant_sql(&group, &SqlPermissions::default().read(read).write(write).schema(schema)).await?;
                tell(&format!("the users in {group} now have these SQL permissions"));
                Ok(())
            }
            Command::List(output) => {
                let grants = client.sql_grants().await?;
                output.format.print(&grants, |grants| listing(grants))
            }
            Command::Revoke { group } => Ok(client.revoke_sql(&group).await?),
        }
    }
}

fn listing(grants: &[SqlGrant]) -> Listing {
    let joined = |tables: &[TablePattern]| tables.iter().map(TablePattern::as_str).collect::<Vec<_>>().join(",");
    let rows = grants.iter().map(|SqlGrant { group, permissions, .. }| {
        [group.clone(), joined(&permissions.read), joined(&permissions.write), joined(&permissions.schema)]
    });
    Listing::new(["GROUP", "READ", "WRITE", "SCHEMA"]).with_rows(rows)
}
