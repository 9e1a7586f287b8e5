//! The daemon.

use clap::Parser;

/// A member of the booking cluster
#[derive(Parser)]
#[command(version)]
struct Arguments {
    /// Directory for this member's state
    #[arg(long, value_name = "DIR", env = "MICROCLUSTERD_STATE_DIR")]
    state_dir: std::path::PathBuf,
    #[command(flatten)]
    options: microclusterd_options::Options,
}

fn main() -> std::process::ExitCode {
    let Arguments { state_dir, options } = microclusterd_options::parse();
    options.run(state_dir, booking::application)
}
