//! `minik8sd`: a cluster member that serves the API.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Parser, Subcommand};
use microcluster::client::Address;
use microcluster_apiserver::ApiServer;
use microclusterd::cli::parse_duration;
use minik8s::{Minik8s, Settings};

/// The API server of a small orchestrator
#[derive(Parser)]
#[command(name = "minik8sd", version, args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
// Clients of the first implementation know `--listen`, so the address for other members has another name.
#[command(mut_arg("listen", |argument| argument.long("cluster-listen")))]
struct Minik8sd {
    #[command(subcommand)]
    command: Option<Command>,
    /// Directory for this member's state; created if missing
    #[arg(long, value_name = "DIR", env = "MINIK8S_STATE_DIR", required = true)]
    state_dir: Option<PathBuf>,
    /// Address for plain HTTP clients, IP:PORT
    #[arg(long = "listen", value_name = "ADDRESS", default_value = "127.0.0.1:8090")]
    http: Address,
    /// DNS name under which clients reach the --listen address, NAME[:PORT]; can be repeated
    #[arg(long = "allowed-host", value_name = "HOST")]
    hosts: Vec<String>,
    /// Address for kubectl, IP:PORT
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:6443")]
    apiserver: Address,
    /// Return `data` as a JSON-encoded string, as clients of the original minik8s expect
    #[arg(long)]
    data_as_text: bool,
    /// Mark a node Unknown after this long without a heartbeat
    #[arg(long, value_name = "DURATION", default_value = "15s", value_parser = node_timeout)]
    node_timeout: Duration,
    #[command(flatten)]
    options: microclusterd::daemon::Options,
}

#[derive(Subcommand)]
enum Command {
    /// Run three members and two nodes on this machine, and kill some of them to show failover
    Demo,
}

fn main() -> ExitCode {
    let Minik8sd { command, state_dir, http, hosts, apiserver, data_as_text, node_timeout, options } =
        microclusterd::daemon::parse();
    if let Some(Command::Demo) = command {
        return microclusterd::cli::block_on(minik8s::demo::run());
    }
    let minik8s = Minik8s { listen: http.to_string(), hosts, settings: Settings { data_as_text, node_timeout } };
    options.run(state_dir.unwrap_or_default(), |builder| {
        let builder = builder.version(env!("CARGO_PKG_VERSION")).serves_sqlite_since_version(3, 54, 1);
        builder.module(ApiServer::new().listen(apiserver.to_string())).module(minik8s)
    })
}

fn node_timeout(text: &str) -> Result<Duration, String> {
    let timeout = parse_duration(text).map_err(|error| error.to_string())?;
    match timeout.as_secs() {
        2..=86_400 => Ok(timeout),
        _ => Err("must be between 2s and one day, because nodes report once a second".into()),
    }
}
