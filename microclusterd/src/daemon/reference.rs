//! The program `microclusterd`: the options of every daemon, and those for the Kubernetes API.

use std::fs;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, ValueEnum};
use microcluster_apiserver::{ApiServer, AuditPolicy};
use microcluster_client::Address;

use super::{Options, parse};

/// The command line of `microclusterd`.
#[derive(Debug, Parser)]
#[command(name = "microclusterd", version, max_term_width = 100)]
#[command(about = "A member of a microcluster: control API, mutual TLS, a replicated SQLite database")]
struct Microclusterd {
    /// Directory that holds everything of this member; created if it is missing
    #[arg(long, value_name = "DIR", env = "MICROCLUSTERD_STATE_DIR")]
    state_dir: PathBuf,
    /// Address to serve the Kubernetes API on, IP:PORT; give it to all members
    ///
    /// Members with this option wait until all have it, as for an upgrade.
    #[arg(long, value_name = "ADDRESS", env = "MICROCLUSTERD_APISERVER")]
    apiserver: Option<Address>,
    /// Further kinds that the Kubernetes API serves; give the same to all members
    #[arg(long, value_name = "SET", env = "MICROCLUSTERD_KINDS", requires = "apiserver")]
    kinds: Option<KindSet>,
    /// File with a policy of Kubernetes: what --audit-log has of the requests to the Kubernetes API
    #[arg(long, value_name = "FILE", env = "MICROCLUSTERD_AUDIT_POLICY", requires = "apiserver")]
    #[arg(value_parser = audit_policy)]
    audit_policy: Option<AuditPolicy>,
    #[command(flatten)]
    options: Options,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum KindSet {
    /// Pods, deployments, services and the other kinds of Kubernetes: they are stored, and no pod runs
    Kubernetes,
}

/// Runs `microclusterd` with the arguments of the process.
pub fn main() -> ExitCode {
    let Microclusterd { state_dir, apiserver, kinds, audit_policy, options } = parse();
    options.run(state_dir, |builder| {
        let builder = builder.version(env!("CARGO_PKG_VERSION"));
        match apiserver {
            Some(address) => {
                let api = match kinds {
                    Some(KindSet::Kubernetes) => ApiServer::new().kubernetes_kinds(),
                    None => ApiServer::new(),
                };
                builder.module(api.listen(address.to_string()).audit_policy(audit_policy.unwrap_or_default()))
            }
            // The cluster may have the tables from a time with the option.
            None => builder.without_module(ApiServer::MODULE),
        }
    })
}

/// Reads the policy at a path.
fn audit_policy(path: &str) -> anyhow::Result<AuditPolicy> {
    Ok(AuditPolicy::parse(&fs::read_to_string(path)?)?)
}
