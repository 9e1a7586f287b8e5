//! `minik8s-node`: a node agent for trying out the orchestrator. It runs container commands as plain processes.

use std::collections::BTreeMap;
use std::env;
use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context as _;
use clap::{Parser, Subcommand};
use microcluster::client::Address;
use minik8s::{keep, node};

/// Run the pods and jobs that the scheduler assigns to this node
#[derive(Parser)]
#[command(name = "minik8s-node", version, args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
struct MiniK8sNode {
    #[command(subcommand)]
    command: Option<Command>,
    /// Name of the node
    #[arg(required = true)]
    name: Option<String>,
    /// Address of a cluster member, IP:PORT; repeat it so that the node can fail over
    #[arg(long = "server", value_name = "ADDRESS", default_value = "127.0.0.1:8090", value_delimiter = ',')]
    servers: Vec<Address>,
    /// IP address of the node, shared by its pods
    #[arg(long, value_name = "IP", default_value = "127.0.0.1")]
    ip: String,
    /// Node label for pod node selectors, NAME=VALUE
    #[arg(long = "label", value_name = "LABEL", value_parser = label)]
    labels: Vec<(String, String)>,
    /// Directory for pod and job files [default: minik8s-node-NAME in the temporary directory]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
}

#[derive(Subcommand)]
enum Command {
    /// Run a command, and kill it when the parent process exits
    #[command(hide = true)]
    Keep {
        #[arg(last = true)]
        command: Vec<OsString>,
    },
}

fn main() -> ExitCode {
    let MiniK8sNode { command, name, servers, ip, labels, dir } = MiniK8sNode::parse();
    if let Some(Command::Keep { command }) = command {
        return keep(&command);
    }
    microclusterd::cli::block_on(async move {
        let name = name.unwrap_or_default();
        let dir = dir.unwrap_or_else(|| env::temp_dir().join(format!("minik8s-node-{name}")));
        let program = env::current_exe().context("cannot find the current executable")?;
        let labels: BTreeMap<_, _> = labels.into_iter().collect();
        Ok(node::run(node::Settings { name, ip, labels, servers, dir, program }).await?)
    })
}

fn label(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE, such as disk=fast")?;
    Ok((name.into(), value.into()))
}
