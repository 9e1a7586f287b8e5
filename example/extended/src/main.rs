//! `extendedd`: the example daemon. It accepts the flags of `microclusterd`, and you manage it with `microctl`.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;

/// A microcluster member with a custom route
#[derive(Parser)]
#[command(name = "extendedd", version)]
struct Extendedd {
    /// Directory for this member's state; created if missing
    #[arg(long, value_name = "DIR", env = "MICROCLUSTERD_STATE_DIR")]
    state_dir: PathBuf,
    #[command(flatten)]
    options: microclusterd_options::Options,
}

fn main() -> ExitCode {
    let Extendedd { state_dir, options } = microclusterd_options::parse();
    options.run(state_dir, extended::product)
}
