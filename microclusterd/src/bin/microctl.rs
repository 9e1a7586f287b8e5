//! `microctl`: the command-line client for a microcluster daemon.

use std::process::ExitCode;

fn main() -> ExitCode {
    microclusterd::cli::main()
}
