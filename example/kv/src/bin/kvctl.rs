//! `kvctl`: the CLI for the store and its cluster.

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use http::Method;
use kv::{Item, Put};
use microcluster::client::{Change, Client, Empty};
use microclusterd::cli;

/// Use and manage a replicated key-value store
#[derive(Parser)]
#[command(name = "kvctl", version, arg_required_else_help = true)]
struct Kvctl {
    #[command(flatten)]
    context: cli::Context,
    #[command(subcommand)]
    command: KvCommand,
}

#[derive(Subcommand)]
enum KvCommand {
    /// Print the value of a key
    Get { key: String },
    /// Set the value of a key, and print its revision
    Put {
        key: String,
        value: String,
        /// Write only if the key has this revision; 0 means that the key does not exist
        #[arg(long)]
        if_revision: Option<i64>,
    },
    /// Delete a key
    Delete { key: String },
    /// List the keys with a prefix, and their values
    List {
        #[arg(default_value = "")]
        prefix: String,
    },
    /// Print changes as they happen
    Watch {
        #[arg(default_value = "")]
        prefix: String,
    },
    #[command(flatten)]
    Cluster(cli::Command),
    #[command(flatten)]
    Shell(cli::ShellCommand),
}

fn main() -> ExitCode {
    let Kvctl { context, command } = cli::parse();
    cli::block_on(async move {
        let client = || context.client();
        match command {
            KvCommand::Get { key } => {
                let item: Item = client()?.query(Method::GET, &path(&key), ()).await?;
                cli::print_escaped(&format!("{}\n", item.value))?;
            }
            KvCommand::Put { key, value, if_revision } => {
                let revision: i64 = client()?.query(Method::PUT, &path(&key), Put { value, if_revision }).await?;
                println!("{revision}");
            }
            KvCommand::Delete { key } => drop(client()?.query::<Empty>(Method::DELETE, &path(&key), ()).await?),
            KvCommand::List { prefix } => {
                let path = format!("/1.0/kv?prefix={}", encoded(&prefix));
                for Item { key, value, .. } in client()?.query::<Vec<Item>>(Method::GET, &path, ()).await? {
                    cli::print_escaped(&format!("{key}\t{value}\n"))?;
                }
            }
            KvCommand::Watch { prefix } => watch(&client()?, &prefix).await?,
            KvCommand::Cluster(command) => command.run(&context).await?,
            KvCommand::Shell(command) => command.run::<Kvctl>()?,
        }
        Ok(())
    })
}

async fn watch(client: &Client, prefix: &str) -> anyhow::Result<()> {
    let mut changes = client.follow::<Change>("/1.0/watch", None).await?;
    loop {
        let change = changes.next().await?;
        let key: String = serde_json::from_str(change.key.get())?;
        if key.starts_with(prefix) {
            let value = change.row::<Item>()?.map_or_else(|| "(deleted)".into(), |item| item.value);
            cli::print_escaped(&format!("{}\t{key}\t{value}\n", change.number))?;
        }
    }
}

fn path(key: &str) -> String {
    format!("/1.0/kv/{}", encoded(key))
}

/// Percent-encodes a string for a URL.
fn encoded(text: &str) -> String {
    let keep = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~/".contains(&byte);
    text.bytes().map(|byte| if keep(byte) { char::from(byte).to_string() } else { format!("%{byte:02X}") }).collect()
}
