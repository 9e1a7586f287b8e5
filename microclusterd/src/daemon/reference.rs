//! The `microclusterd` binary: the common daemon flags, plus those for Hrana and the Kubernetes API.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;

use super::api_server::ApiServerOptions;
use super::{Options, parse};

/// The command line of `microclusterd`.
#[derive(Debug, Parser)]
#[command(name = "microclusterd", version, max_term_width = 100)]
#[command(about = "Run a member of a microcluster: a replicated SQLite database with a REST API and mTLS")]
pub(crate) struct Microclusterd {
    /// Directory for all of this member's state; created if it does not exist
    #[arg(long, value_name = "DIR", env = "MICROCLUSTERD_STATE_DIR")]
    state_dir: PathBuf,
    /// Serve libSQL drivers on the cluster address, with the Hrana protocol over HTTP
    #[arg(long, env = "MICROCLUSTERD_HRANA", value_parser = clap::builder::FalseyValueParser::new())]
    hrana: bool,
    #[command(flatten)]
    options: Options,
    #[command(flatten)]
    api_server: ApiServerOptions,
}

/// Runs `microclusterd` with the arguments of the process.
pub fn main() -> ExitCode {
    let flags: Microclusterd = parse();
    flags.options.run(flags.state_dir, |builder| {
        let builder =
            if flags.hrana { builder.module(microcluster_hrana::Hrana::new().with_version_1()) } else { builder };
        flags.api_server.configure(builder.version(env!("CARGO_PKG_VERSION")).serves_sqlite_since(3_054_001))
    })
}
