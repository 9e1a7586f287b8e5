//! The `microclusterd` binary: the common daemon flags, plus those for the Kubernetes API.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, ValueEnum};
use microcluster_apiserver::{ApiServer, AuditPolicy};
use microcluster_client::{Address, text};

use super::{Options, parse};

/// The command line of `microclusterd`.
#[derive(Debug, Parser)]
#[command(name = "microclusterd", version, max_term_width = 100)]
#[command(about = "Run a member of a microcluster: a replicated SQLite database with a REST API and mTLS")]
pub(crate) struct Microclusterd {
    /// Directory for all of this member's state; created if it does not exist
    #[arg(long, value_name = "DIR", env = "MICROCLUSTERD_STATE_DIR")]
    state_dir: PathBuf,
    /// Serve the Kubernetes API on this address, as IP:PORT; enable it on all members
    ///
    /// Enabling it is a rolling upgrade: a member with this flag serves no requests until all members have the flag.
    #[arg(long, value_name = "ADDRESS", env = "MICROCLUSTERD_APISERVER")]
    apiserver: Option<Address>,
    /// Additional resource kinds for the Kubernetes API; use the same value on all members
    #[arg(long, value_name = "SET", env = "MICROCLUSTERD_KINDS", requires = "apiserver")]
    kinds: Option<KindSet>,
    /// Kubernetes audit policy file, which selects the Kubernetes API requests that --audit-log records
    #[arg(long, value_name = "FILE", env = "MICROCLUSTERD_AUDIT_POLICY", requires = "apiserver")]
    #[arg(value_parser = audit_policy)]
    audit_policy: Option<AuditPolicy>,
    #[command(flatten)]
    options: Options,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum KindSet {
    /// Pods, Deployments, Services and the other built-in kinds; they are stored, but no Pod runs
    Kubernetes,
}

/// Runs `microclusterd` with the arguments of the process.
pub fn main() -> ExitCode {
    let Microclusterd { state_dir, apiserver, kinds, audit_policy, options } = parse();
    options.run(state_dir, |builder| {
        let builder = builder.version(env!("CARGO_PKG_VERSION")).serves_sqlite_since(3_054_001);
        match apiserver {
            Some(address) => {
                let (api, kinds) = match kinds {
                    Some(KindSet::Kubernetes) => (ApiServer::new().kubernetes_kinds(), "kubernetes"),
                    None => (ApiServer::new(), "none"),
                };
                let builder = builder.uniform_setting("--kinds", kinds);
                builder.module(api.listen(address.to_string()).audit_policy(audit_policy.unwrap_or_default()))
            }
            // The cluster may have the tables from a time with the option.
            None => builder.without_module(ApiServer::MODULE),
        }
    })
}

/// Reads the policy at a path.
fn audit_policy(path: &str) -> anyhow::Result<AuditPolicy> {
    Ok(AuditPolicy::parse(&text::read_file(path)?)?)
}
