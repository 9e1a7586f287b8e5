//! `inventoryd`: the inventory daemon.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;

/// A member of a cluster that tracks the machines in a rack
#[derive(Parser)]
#[command(name = "inventoryd", version)]
struct Inventoryd {
    /// Directory for this member's state; created if missing
    #[arg(long, value_name = "DIR", env = "INVENTORY_STATE_DIR")]
    state_dir: PathBuf,
    #[command(flatten)]
    options: microclusterd::daemon::Options,
}

fn main() -> ExitCode {
    let Inventoryd { state_dir, options } = microclusterd::daemon::parse();
    options.run(state_dir, inventory::product)
}
