//! `hypercloudd`: the hypercloud daemon.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, Subcommand};
use hypercloud::Settings;
use microcluster::axum::http::Uri;
use microcluster::client::Address;

/// A member of a multi-tenant, self-service cluster
#[derive(Parser)]
#[command(name = "hypercloudd", version, args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
// `--listen` is for the console, as in the first implementation.
#[command(mut_arg("listen", |argument| argument.long("cluster-listen")))]
struct Hypercloudd {
    #[command(subcommand)]
    command: Option<Command>,
    /// Directory for this member's state; created if missing
    #[arg(long, value_name = "DIR", env = "HYPERCLOUD_STATE_DIR", required = true)]
    state_dir: Option<PathBuf>,
    /// Loopback address for the console's proxy, such as 127.0.0.1:8080
    ///
    /// This address serves plain HTTP without authentication, and callers can act as any user.
    #[arg(long = "listen", value_name = "ADDRESS", env = "HYPERCLOUD_LISTEN", value_parser = loopback)]
    console: Option<Address>,
    /// DNS name under which clients reach the --listen address, NAME[:PORT]; can be repeated
    #[arg(long = "allowed-host", value_name = "HOST")]
    hosts: Vec<String>,
    /// Address to serve the Kubernetes API on, IP:PORT
    #[arg(long, value_name = "ADDRESS", env = "HYPERCLOUD_APISERVER")]
    apiserver: Option<Address>,
    /// Command that notifies an owner of an expiring trial; receives the owner, namespace and expiry time
    #[arg(long, value_name = "PROGRAM", env = "HYPERCLOUD_NOTIFY")]
    notify: Option<PathBuf>,
    /// Prometheus server to poll every minute for namespace usage, http://HOST:PORT
    #[arg(long, value_name = "URL", env = "HYPERCLOUD_PROMETHEUS", value_parser = plain_http)]
    prometheus: Option<Uri>,
    #[command(flatten)]
    options: microclusterd::daemon::Options,
}

#[derive(Subcommand)]
enum Command {
    /// Run a temporary three-member demo cluster with two tenants on this machine
    Demo,
}

fn main() -> ExitCode {
    let arguments = microclusterd::daemon::parse();
    let Hypercloudd { command, state_dir, console, hosts, apiserver, notify, prometheus, options } = arguments;
    // Without a command, clap insists on the directory.
    let (None, Some(state_dir)) = (command, state_dir) else { return microclusterd::cli::block_on(hypercloud::demo()) };
    let text = |address: Option<Address>| address.map(|address| address.to_string());
    let settings = Settings { listen: text(console), hosts, apiserver: text(apiserver), notify, prometheus };
    options.run(state_dir, |builder| hypercloud::product(builder, settings))
}

/// Requires loopback even with `--allow-plain-http`, because callers can act as any user.
fn loopback(text: &str) -> Result<Address, String> {
    let address: Address = text.parse().map_err(|error| format!("{error}"))?;
    match address.socket_addr().ip().is_loopback() {
        true => Ok(address),
        false => Err("callers can act as any user, so use a loopback address such as 127.0.0.1:8080".into()),
    }
}

fn plain_http(text: &str) -> Result<Uri, String> {
    let address: Uri = text.parse().map_err(|error| format!("{error}"))?;
    match address.scheme_str() {
        Some("http") => Ok(address),
        _ => Err("the URL must start with http://; use a proxy if Prometheus requires TLS".into()),
    }
}
