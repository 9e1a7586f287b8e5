//! The command line `microctl`: its commands and options.

mod backup;
mod bench;
mod certificates;
mod cluster;
mod console;
mod context;
mod demo;
mod duration;
#[cfg(feature = "apiserver")]
mod envtest;
mod events;
mod failure;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod handbook;
mod init;
mod interruption;
mod kubeconfig;
mod leading_format;
mod lifecycle;
mod log;
mod output;
mod program;
mod remote;
mod restore;
mod sample;
mod servers;
mod shell;
mod silence;
mod sql;
mod status;
mod tickets;
mod tips;
mod tokens;
mod top;
mod users;

use std::process::ExitCode;

use clap::{Parser, Subcommand};

use crate::daemon::DemoDaemon;

pub use context::Context;
pub use duration::{DurationError, parse_duration};
pub use failure::{AlreadyMember, Usage, block_on};
pub use kubeconfig::Arguments as Kubeconfig;
pub use output::{ClosedPipe, Format, Output, print};
pub use shell::{Completions, ShellCommand};
pub use tips::parse;

/// The command line of `microctl`.
#[derive(Debug, Parser)]
#[command(name = "microctl", version, propagate_version = true)]
#[command(about = "Control a microcluster daemon and the cluster it is part of")]
#[command(after_help = "Try `microctl demo` for a whole cluster on this machine in one command.")]
#[command(arg_required_else_help = true, max_term_width = 100)]
struct Microctl {
    #[command(flatten)]
    context: Context,
    #[command(subcommand)]
    command: MicroctlCommand,
}

#[derive(Debug, Subcommand)]
enum MicroctlCommand {
    #[command(flatten)]
    Daemon(Command),
    #[command(flatten)]
    Operator(OperatorCommand),
    /// Run a whole cluster in temporary directories on this machine, with a short guided tour
    Demo(demo::Arguments),
    /// Print the configuration by which kubectl finds the API server, with a new token that is good for 30 days
    Kubeconfig(kubeconfig::Arguments),
    /// Give the tests of an operator a Kubernetes API: print a folder for KUBEBUILDER_ASSETS, or run a command
    #[cfg(feature = "apiserver")]
    Envtest(envtest::Arguments),
    #[command(flatten)]
    Shell(ShellCommand),
    /// Run a member of a demo
    #[command(hide = true)]
    DemoDaemon(Box<DemoDaemon>),
}

/// The commands that every microcluster daemon answers to.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Begin a new cluster, or join one with a token
    Init(init::Arguments),
    /// Say whether the cluster is fine, and if not, what to do
    Status(status::Arguments),
    /// Wait until the daemon takes requests
    Waitready(lifecycle::Waitready),
    // Two commands, `shutdown` and `reset`: products may match on this enum, so it gets no further variant.
    /// Stop the daemon, or make it forget its cluster
    #[command(flatten)]
    Shutdown(lifecycle::End),
    /// List, show, compare and remove the members of the cluster; recover it
    #[command(subcommand)]
    Cluster(cluster::Command),
    /// Add, list and revoke join tokens
    #[command(subcommand)]
    Tokens(tokens::Command),
    /// Replace certificates
    #[command(subcommand)]
    Certificates(certificates::Command),
    /// List and set the addresses of additional servers
    #[command(subcommand)]
    Servers(servers::Command),
    /// Run SQL on the cluster's database
    Sql(sql::Arguments),
    /// Measure the cluster: operations a second and latencies, beside the disk's own rate
    Bench(bench::Arguments),
}

/// Further commands of `microctl`. They are apart from [`Command`], because a product may have commands of these names.
#[derive(Debug, Subcommand)]
pub enum OperatorCommand {
    /// Back up the whole cluster into one file, while it runs
    Backup(backup::Backup),
    /// Bring back the product's tables from a backup, an SQLite file or SQL text, on all members at once
    Restore(restore::Restore),
    /// Add, list and remove users: people and programs that are no members
    #[command(subcommand)]
    Users(users::Command),
    /// Add, list and remove clusters that this machine controls from afar, for `--remote`
    #[command(subcommand)]
    Remote(remote::Command),
    /// Add, list, show and revoke tickets, with which the machines of one image register
    #[command(subcommand)]
    Tickets(tickets::Command),
    /// Show what happened to the cluster: members, leaders, certificates, upgrades
    Events(events::Arguments),
    /// Show the members, their lag and their rates, as they change
    Top(top::Arguments),
    /// Show or change the levels of the daemon's log
    Log(log::Arguments),
    /// Show the cluster in the browser: members, graphs, events, tables, jobs, users
    Console(console::Arguments),
}

impl OperatorCommand {
    /// Runs the command and prints its result.
    ///
    /// # Errors
    /// When the command fails, with a text for people. [`block_on`] prints the error.
    pub async fn run(self, context: &Context) -> anyhow::Result<()> {
        silence::noted(context, self.run_quietly(context)).await
    }

    async fn run_quietly(self, context: &Context) -> anyhow::Result<()> {
        match self {
            OperatorCommand::Backup(command) => command.run(|| context.client(), context.local_dir()).await,
            OperatorCommand::Restore(command) => command.run(|| context.client()).await,
            OperatorCommand::Users(command) => command.run(&context.client()?).await,
            OperatorCommand::Remote(command) => command.run().await,
            OperatorCommand::Tickets(command) => command.run(&context.client()?).await,
            OperatorCommand::Events(arguments) => arguments.run(&context.client()?).await,
            OperatorCommand::Top(arguments) => arguments.run(&context.client()?).await,
            OperatorCommand::Log(arguments) => arguments.run(&context.client()?).await,
            OperatorCommand::Console(arguments) => arguments.run(context).await,
        }
    }
}

impl Command {
    /// Runs the command and prints its result.
    ///
    /// # Errors
    /// When the command fails, with a text for people. [`block_on`] prints the error.
    pub async fn run(self, context: &Context) -> anyhow::Result<()> {
        silence::noted(context, self.run_quietly(context)).await
    }

    async fn run_quietly(self, context: &Context) -> anyhow::Result<()> {
        let client = context.client()?;
        match self {
            Command::Init(arguments) => arguments.run(&context.app()?.local_client()).await,
            Command::Status(arguments) => arguments.run(&client).await,
            Command::Waitready(arguments) => arguments.run(&client).await,
            Command::Shutdown(command) => command.run(context).await,
            Command::Cluster(command) => command.run(context).await,
            Command::Tokens(command) => command.run(&client).await,
            Command::Certificates(command) => command.run(&client).await,
            Command::Servers(command) => command.run(&client).await,
            Command::Sql(arguments) => arguments.run(&client).await,
            Command::Bench(arguments) => arguments.run(&client, context.local_dir()).await,
        }
    }
}

/// Runs `microctl` with the arguments of the process.
pub fn main() -> ExitCode {
    let Microctl { context, command } = tips::parse_from(leading_format::moved(std::env::args_os().collect()));
    match command {
        MicroctlCommand::DemoDaemon(daemon) => daemon.main(),
        MicroctlCommand::Daemon(command) => block_on(async { command.run(&context).await }),
        MicroctlCommand::Operator(command) => block_on(async { command.run(&context).await }),
        MicroctlCommand::Demo(arguments) => block_on(arguments.run()),
        MicroctlCommand::Kubeconfig(arguments) => block_on(async { arguments.run(&context).await }),
        #[cfg(feature = "apiserver")]
        MicroctlCommand::Envtest(arguments) => arguments.main(),
        MicroctlCommand::Shell(command) => block_on(async { command.run::<Microctl>() }),
    }
}
