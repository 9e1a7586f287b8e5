//! `hypercloudctl`: the CLI for namespace claims and cluster administration.

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use hypercloud::{ClaimRow, Rejection};
use microcluster::axum::http::Method;
use microcluster::client::Empty;
use microclusterd::cli::{self, Output};

/// Review namespace claims and manage the cluster
#[derive(Parser)]
#[command(name = "hypercloudctl", version, arg_required_else_help = true)]
struct Hypercloudctl {
    #[command(flatten)]
    context: cli::Context,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Approve or reject namespace claims
    #[command(subcommand)]
    Claims(Claims),
    /// Print a kubeconfig with a new token
    Kubeconfig(cli::Kubeconfig),
    #[command(flatten)]
    Cluster(cli::Command),
    #[command(flatten)]
    Operator(cli::OperatorCommand),
    #[command(flatten)]
    Shell(cli::ShellCommand),
}

#[derive(Subcommand)]
enum Claims {
    /// List the claims
    List {
        #[command(flatten)]
        output: Output,
    },
    /// Approve a claim, which creates the namespace for its owner
    Approve { name: String },
    /// Reject a claim
    Reject {
        name: String,
        /// Reason shown to the owner
        #[arg(long, value_name = "TEXT")]
        reason: String,
    },
}

fn main() -> ExitCode {
    let Hypercloudctl { context, command } = cli::parse();
    cli::block_on(async move {
        match command {
            Command::Claims(command) => command.run(&context).await?,
            Command::Kubeconfig(command) => command.run(&context).await?,
            Command::Cluster(command) => command.run(&context).await?,
            Command::Operator(command) => command.run(&context).await?,
            Command::Shell(command) => command.run::<Hypercloudctl>()?,
        }
        Ok(())
    })
}

impl Claims {
    async fn run(self, context: &cli::Context) -> anyhow::Result<()> {
        let client = context.client()?;
        match self {
            Claims::List { output } => {
                output.print(&client.query::<Vec<ClaimRow>>(Method::GET, "/1.0/claims", ()).await?)?;
            }
            Claims::Approve { name } => {
                client.query::<Empty>(Method::POST, &format!("/1.0/claims/{name}/approval"), ()).await?;
            }
            Claims::Reject { name, reason } => {
                let path = format!("/1.0/claims/{name}/rejection");
                client.query::<Empty>(Method::POST, &path, Rejection { reason }).await?;
            }
        }
        Ok(())
    }
}
