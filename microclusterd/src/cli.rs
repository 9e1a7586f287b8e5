//! The commands and options of `microctl`, for reuse in an application's own CLI.
//!
//! The groups are layered, and each uses only those before it: `terminal`, `command_line`, `connection`, the commands
//! in `security`, `data`, `requests`, `monitoring`, `membership` and `kubernetes`, then `completions`, `console` and
//! `demo`.

mod command_line;
mod completions;
mod connection;
mod console;
mod data;
mod demo;
#[cfg(test)]
mod handbook_tests;
mod kubernetes;
mod membership;
mod monitoring;
mod packaged_daemon;
mod requests;
mod security;
mod terminal;

use std::pin::Pin;
use std::process::ExitCode;

use clap::{CommandFactory, Parser, Subcommand};

use crate::daemon::DemoDaemon;
use command_line::global_flags::GlobalFlags;

pub use command_line::merged::Merged;
pub use command_line::suggestions::parse;
pub use completions::{Completions, ShellCommand};
pub use connection::target_selection::Context;
pub use kubernetes::apiservice::Arguments as ApiService;
pub use kubernetes::kubeconfig::Arguments as Kubeconfig;
#[doc(inline)]
pub use microclusterd_options::{DurationError, parse_duration};
pub use monitoring::debug::Arguments as DebugArchive;
pub use requests::operations::Arguments as Operations;
pub use requests::query::Arguments as Query;
pub use terminal::application_output::{print, print_escaped};
pub use terminal::exit_code::{AlreadyMember, Usage, block_on};
pub use terminal::output::{ClosedPipe, Format, Output};
pub use terminal::progress::progress_bar;

/// The command line of `microctl`.
#[derive(Debug, Parser)]
#[command(name = "microctl", version, propagate_version = true)]
#[command(about = "Manage a microcluster daemon and its cluster")]
#[command(after_help = "Try `microctl demo` to run a local cluster with one command.")]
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
    /// Send a request to any route of the Core API or of the application
    Query(requests::query::Arguments),
    /// List the application's tracked requests with their progress and outcomes, or cancel one
    Operations(requests::operations::Arguments),
    #[command(flatten)]
    Operator(OperatorCommand),
    /// Write an archive for a bug report: every member's status, settings, metrics, events and Raft state
    Debug(monitoring::debug::Arguments),
    /// Run a local demo cluster in temporary directories, with a short guided tour
    Demo(demo::Arguments),
    /// Print a kubeconfig for the Kubernetes API server, with a new token that is valid for 30 days
    Kubeconfig(kubernetes::kubeconfig::Arguments),
    /// Print the APIService, Service and role bindings that register an aggregated API server with its host cluster
    Apiservice(kubernetes::apiservice::Arguments),
    /// Provide an API server for Kubernetes operator tests: print a KUBEBUILDER_ASSETS directory, or run a command
    #[cfg(feature = "apiserver")]
    Envtest(kubernetes::envtest::Arguments),
    /// Provide an API server for Kubernetes operator tests (needs a build with the Cargo feature `apiserver`)
    #[cfg(not(feature = "apiserver"))]
    Envtest {
        #[arg(hide = true, allow_hyphen_values = true)]
        _arguments: Vec<std::ffi::OsString>,
    },
    #[command(flatten)]
    Shell(ShellCommand),
    /// Run one member of a demo cluster
    #[command(hide = true)]
    DemoDaemon(Box<DemoDaemon>),
}

/// The commands that every microcluster daemon supports.
#[derive(Debug, Subcommand)]
#[command(share_target_flag())]
pub enum Command {
    /// Bootstrap a new cluster, or join an existing one with a join token
    Init(membership::init::Arguments),
    /// Show cluster health, and how to fix any problems
    Status(monitoring::status::Arguments),
    /// Wait until the daemon is ready to serve requests
    ///
    /// A cluster member is ready when it has a quorum and is not waiting for an upgrade.
    Waitready(membership::lifecycle::Waitready),
    /// Stop the daemon and wait for its process to exit
    Shutdown(membership::lifecycle::Shutdown),
    /// Reset the daemon so that it can join or bootstrap a cluster again; also works while the daemon is stopped
    ///
    /// The database is kept as database.removed in the state directory. The other members are not notified: if they
    /// still list this member, run `microctl cluster remove NAME --force --keep-rows` on one of them.
    Reset(membership::lifecycle::Reset),
    /// Manage cluster members, settings, upgrades and recovery
    #[command(subcommand)]
    Cluster(membership::cluster::Command),
    /// Add, list and revoke join tokens
    #[command(subcommand)]
    Tokens(membership::tokens::Command),
    /// Install, renew and remove TLS certificates
    #[command(subcommand)]
    Certificates(security::certificates::Command),
    /// List additional servers with their certificates, and move them
    #[command(subcommand)]
    Servers(security::servers::Command),
    /// Run SQL on the cluster's database
    Sql(data::sql::Arguments),
    /// Benchmark the cluster's throughput and latency, and the disk's sync rate
    Bench(data::bench::Arguments),
}

/// Additional `microctl` commands. They are separate from [`Command`] because an application may already have commands
/// with these names.
#[derive(Debug, Subcommand)]
#[command(share_target_flag())]
pub enum OperatorCommand {
    /// Back up the running cluster to a file or to S3
    Backup(data::backup::Backup),
    /// Restore the application's tables on all members from a backup, an SQLite file or an SQL script
    Restore(data::restore::Restore),
    /// Manage users and their credentials
    #[command(subcommand)]
    Users(security::users::Command),
    /// Manage the remote clusters that `--remote` connects to
    #[command(subcommand)]
    Remote(connection::remote::Command),
    /// Manage tickets, which let machines register themselves with the cluster
    #[command(subcommand)]
    Tickets(membership::tickets::Command),
    /// Show cluster events: membership changes, leader changes, certificate changes and upgrades
    Events(monitoring::events::Arguments),
    /// Show a live view of the members, with replication lag, throughput and resource usage
    Top(monitoring::top::Arguments),
    /// Show or change the daemon's log levels
    Log(monitoring::log::Arguments),
    /// Open the web console: members, graphs, events, tables, jobs and users
    Console(console::Arguments),
}

/// A running command. A public `async fn` awaits one of these, because each application would otherwise compile the
/// command again.
type Running<'a> = Pin<Box<dyn Future<Output = anyhow::Result<()>> + Send + 'a>>;

/// Explains a wait, an unresponsive daemon and a lost quorum, and updates a remote's list of members, while the command
/// runs. `awaited` is what the command waits for; `None` if it is interactive, or reports that itself.
async fn supervised(
    context: &Context,
    awaited: Option<&str>,
    command: impl Future<Output = anyhow::Result<()>>,
) -> anyhow::Result<()> {
    let command = Box::pin(connection::remote::following(
        context.state_dir.as_deref(),
        Box::pin(connection::unresponsive::noted(context, command)),
    ));
    let outcome = match awaited {
        Some(subject) => terminal::waiting::announced(|| context.client().ok(), subject, command).await,
        None => command.await,
    };
    connection::quorum_advice::added(|| context.client().ok(), outcome).await
}

impl OperatorCommand {
    /// Runs the command and prints its result.
    ///
    /// # Errors
    /// Returns a human-readable error if the command fails. [`block_on`] prints it.
    pub async fn run(self, context: &Context) -> anyhow::Result<()> {
        self.boxed(context).await
    }

    /// Like [`Running`], but these commands are not `Send`.
    fn boxed(self, context: &Context) -> Pin<Box<dyn Future<Output = anyhow::Result<()>> + '_>> {
        let awaited = match &self {
            OperatorCommand::Backup(_) => Some("the backup"),
            OperatorCommand::Restore(_) => Some("the restore"),
            OperatorCommand::Events(arguments) if arguments.watch => Some("new events"),
            OperatorCommand::Remote(_) | OperatorCommand::Top(_) | OperatorCommand::Console(_) => None,
            _ => Some(terminal::waiting::CLUSTER),
        };
        Box::pin(supervised(context, awaited, async move {
            match self {
                OperatorCommand::Backup(command) => command.run(|| context.client(), context.local_dir()).await,
                OperatorCommand::Restore(command) => command.run(|| context.client()).await,
                OperatorCommand::Users(command) => command.run(&context.client()?).await,
                OperatorCommand::Remote(command) => {
                    terminal::waiting::announced(|| None, "authentication with the cluster", command.run()).await
                }
                OperatorCommand::Tickets(command) => command.run(&context.client()?).await,
                OperatorCommand::Events(arguments) => arguments.run(&context.client()?).await,
                OperatorCommand::Top(arguments) => arguments.run(&context.client()?).await,
                OperatorCommand::Log(arguments) => arguments.run(&context.client()?).await,
                OperatorCommand::Console(arguments) => arguments.run(context).await,
            }
        }))
    }
}

impl Command {
    /// Runs the command and prints its result.
    ///
    /// # Errors
    /// Returns a human-readable error if the command fails. [`block_on`] prints it.
    pub async fn run(self, context: &Context) -> anyhow::Result<()> {
        self.boxed(context).await
    }

    fn boxed(self, context: &Context) -> Running<'_> {
        let awaited = match &self {
            Command::Init(_) | Command::Bench(_) => None,
            Command::Status(_) => Some("the members' reports"),
            Command::Waitready(_) => Some("the daemon to become ready"),
            Command::Shutdown(_) => Some("the daemon to finish its requests and exit"),
            Command::Reset(_) => Some("the daemon to reset"),
            Command::Cluster(command) => command.awaited(),
            Command::Sql(arguments) => arguments.awaited(),
            Command::Tokens(_) | Command::Certificates(_) | Command::Servers(_) => Some(terminal::waiting::CLUSTER),
        };
        Box::pin(supervised(context, awaited, async move {
            let client = context.client()?;
            match self {
                Command::Init(arguments) => arguments.run(&context.app()?.local_client()).await,
                Command::Status(arguments) => arguments.run(&client).await,
                Command::Waitready(arguments) => arguments.run(&client).await,
                Command::Shutdown(arguments) => arguments.run(context).await,
                Command::Reset(arguments) => arguments.run(context).await,
                Command::Cluster(command) => command.run(context).await,
                Command::Tokens(command) => command.run(&client).await,
                Command::Certificates(command) => command.run(&client).await,
                Command::Servers(command) => command.run(&client).await,
                Command::Sql(arguments) => arguments.run(&client).await,
                Command::Bench(arguments) => arguments.run(&client, context.local_dir()).await,
            }
        }))
    }
}

/// Runs `microctl` with the arguments of the process.
pub fn main() -> ExitCode {
    let arguments = command_line::argument_order::moved(std::env::args_os().collect());
    let Microctl { mut context, command } =
        command_line::suggestions::parse_from(&arguments, command_line::help::arranged);
    packaged_daemon::select(&mut context, &command);
    match command {
        MicroctlCommand::DemoDaemon(daemon) => daemon.main(),
        MicroctlCommand::Daemon(command) => block_on(async { command.run(&context).await }),
        MicroctlCommand::Operator(command) => block_on(async { command.run(&context).await }),
        MicroctlCommand::Query(arguments) => block_on(arguments.run(&context)),
        MicroctlCommand::Operations(arguments) => block_on(arguments.run(&context)),
        MicroctlCommand::Debug(arguments) => {
            block_on(terminal::waiting::announced(|| None, "the members' reports", arguments.run(&context)))
        }
        MicroctlCommand::Demo(arguments) => block_on(arguments.run()),
        MicroctlCommand::Kubeconfig(arguments) => {
            block_on(supervised(&context, Some(terminal::waiting::CLUSTER), arguments.run(&context)))
        }
        MicroctlCommand::Apiservice(arguments) => {
            block_on(supervised(&context, Some(terminal::waiting::CLUSTER), arguments.run(&context)))
        }
        #[cfg(feature = "apiserver")]
        MicroctlCommand::Envtest(arguments) => arguments.main(),
        #[cfg(not(feature = "apiserver"))]
        MicroctlCommand::Envtest { .. } => crate::absent_feature::exit("envtest"),
        MicroctlCommand::Shell(command) => {
            block_on(async { command.run_for(Microctl::command(), packaged_daemon::dir) })
        }
    }
}
