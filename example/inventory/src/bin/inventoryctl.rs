//! `inventoryctl`: the CLI for the inventory and its cluster.

use std::process::ExitCode;
use std::time::Duration;

use clap::{Parser, Subcommand};
use inventory::{Drain, Machine, NewMachine, Reservation};
use microcluster::Name;
use microcluster::axum::http::Method;
use microcluster::client::{Change, Client, Empty};
use microclusterd::cli::{self, Merged, Output};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

const DRAIN_DEADLINE: Duration = Duration::from_hours(12);

/// Manage a machine inventory and its cluster
#[derive(Parser)]
#[command(name = "inventoryctl", version, arg_required_else_help = true)]
struct Inventoryctl {
    #[command(flatten)]
    context: cli::Context,
    #[command(subcommand)]
    command: Merged<Command, BuiltIn>,
}

#[derive(Subcommand)]
enum Command {
    /// List the machines
    List {
        /// List only machines with this label
        #[arg(long, value_name = "LABEL=VALUE", value_parser = label)]
        label: Option<(String, String)>,
        #[command(flatten)]
        output: Output,
    },
    /// Add a machine, or change its rack and labels
    Add {
        name: Name,
        #[arg(long, default_value = "")]
        rack: String,
        #[arg(long = "label", value_name = "LABEL=VALUE", value_parser = label)]
        labels: Vec<(String, String)>,
    },
    /// Remove a machine
    Remove { name: Name },
    /// Reserve a machine, or extend your reservation
    Reserve {
        name: Name,
        /// Duration of the reservation, from now
        #[arg(long = "for", value_name = "DURATION", default_value = "8h", value_parser = cli::parse_duration)]
        duration: Duration,
    },
    /// Release your reservation of a machine
    Release { name: Name },
    /// Send heartbeats for a machine until Ctrl-C; run this on the machine
    Agent { name: Name },
    /// Print changes as they happen
    Watch,
    #[command(subcommand)]
    Cluster(ClusterCommand),
}

/// These are merged into the built-in group `cluster`.
#[derive(Subcommand)]
enum ClusterCommand {
    /// Move a member's consoles to another one; Ctrl-C does not stop that, but `operations cancel` does
    Drain {
        name: Name,
        /// The member that takes the consoles over
        #[arg(long, value_name = "MEMBER")]
        to: Name,
        /// Time between two consoles
        #[arg(long, value_name = "DURATION", default_value = "1s", value_parser = cli::parse_duration)]
        pause: Duration,
    },
}

#[derive(Subcommand)]
enum BuiltIn {
    #[command(flatten)]
    Daemon(cli::Command),
    #[command(flatten)]
    Operator(cli::OperatorCommand),
    /// List the drains with their progress and outcomes, or cancel one
    Operations(cli::Operations),
    #[command(flatten)]
    Shell(cli::ShellCommand),
}

fn main() -> ExitCode {
    let Inventoryctl { context, command } = cli::parse();
    cli::block_on(async move {
        let command = match command {
            Merged::Own(command) => command,
            Merged::BuiltIn(BuiltIn::Daemon(command)) => return command.run(&context).await,
            Merged::BuiltIn(BuiltIn::Operator(command)) => return command.run(&context).await,
            Merged::BuiltIn(BuiltIn::Operations(command)) => return command.run(&context).await,
            Merged::BuiltIn(BuiltIn::Shell(command)) => return command.run::<Inventoryctl>(),
        };
        let client = || context.client();
        match command {
            Command::List { label, output } => output.print(&machines(&client()?, label).await?)?,
            Command::Add { name, rack, labels } => {
                let new = NewMachine { rack, labels: labels.into_iter().collect() };
                client()?.query::<Machine>(Method::PUT, &format!("/1.0/machines/{name}"), new).await?;
            }
            Command::Remove { name } => {
                client()?.query::<Empty>(Method::DELETE, &format!("/1.0/machines/{name}"), ()).await?;
            }
            Command::Reserve { name, duration } => {
                let wish = Reservation { seconds: duration.as_secs().try_into().unwrap_or(u32::MAX) };
                client()?.query::<Machine>(Method::PUT, &format!("/1.0/machines/{name}/reservation"), wish).await?;
            }
            Command::Release { name } => {
                client()?.query::<Empty>(Method::DELETE, &format!("/1.0/machines/{name}/reservation"), ()).await?;
            }
            Command::Agent { name } => agent(&client()?, &name).await,
            Command::Watch => watch(&client()?).await?,
            Command::Cluster(ClusterCommand::Drain { name, to, pause }) => {
                let drain = Drain { to, pause_ms: pause.as_millis().try_into().unwrap_or(u32::MAX) };
                let request = client()?.once().deadline(DRAIN_DEADLINE).on_progress(cli::progress_bar());
                let moved: u64 = request.query(Method::POST, &format!("/1.0/members/{name}/drain"), drain).await?;
                cli::print(&format!("Consoles moved: {moved}\n"))?;
            }
        }
        Ok(())
    })
}

async fn machines(client: &Client, label: Option<(String, String)>) -> anyhow::Result<Vec<Machine>> {
    let encoded = |text: &str| utf8_percent_encode(text, NON_ALPHANUMERIC).to_string();
    let labelled = label.map(|(label, value)| format!("/1.0/labels/{}/{}", encoded(&label), encoded(&value)));
    Ok(client.list(labelled.as_deref().unwrap_or("/1.0/machines")).await?)
}

/// Sends three heartbeats per period, so that one can be lost.
async fn agent(client: &Client, name: &Name) {
    let path = format!("/1.0/machines/{name}/beat?period_seconds=30");
    loop {
        if let Err(error) = client.query::<Empty>(Method::POST, &path, ()).await {
            eprintln!("{error}");
        }
        tokio::time::sleep(Duration::from_secs(10)).await;
    }
}

async fn watch(client: &Client) -> anyhow::Result<()> {
    let mut changes = client.follow::<Change>("/1.0/watch", None).await?;
    loop {
        let change = changes.next().await?;
        let row = change.row.as_ref().map_or("deleted", |row| row.get());
        cli::print_escaped(&format!("{}\t{}\t{}\t{row}\n", change.number, change.table, change.key))?;
    }
}

fn label(text: &str) -> Result<(String, String), String> {
    let (label, value) = text.split_once('=').ok_or("expected LABEL=VALUE, such as gpu=a100")?;
    Ok((label.into(), value.into()))
}
