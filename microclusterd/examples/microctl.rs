//! `microctl` for the README's demo. Cargo builds an example with the features of the tests, so `cargo test` reuses all
//! of its dependencies. Install the binary of the same name instead, which has none of those features.

use std::process::ExitCode;

fn main() -> ExitCode {
    microclusterd::cli::main()
}
