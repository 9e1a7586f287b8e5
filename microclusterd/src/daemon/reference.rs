//! The `microclusterd` binary: the common daemon flags, plus those for Hrana and the Kubernetes API.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;

#[cfg(feature = "apiserver")]
use super::api_server::ApiServerOptions;
use super::{Options, parse};

/// The command line of `microclusterd`.
#[derive(Debug, Parser)]
#[command(name = "microclusterd", version, max_term_width = 100)]
#[command(about = "Run a member of a microcluster: a replicated SQLite database with a REST API and mTLS")]
#[cfg_attr(
    not(feature = "apiserver"),
    command(after_help = "This build lacks the Cargo feature `apiserver`, which adds --apiserver and --hrana.")
)]
pub(crate) struct Microclusterd {
    /// Directory for all of this member's state; created if it does not exist
    #[arg(long, value_name = "DIR", env = "MICROCLUSTERD_STATE_DIR")]
    state_dir: PathBuf,
    #[command(flatten)]
    options: Options,
    /// Serve libSQL drivers on the cluster address, with the Hrana protocol over HTTP
    #[cfg(feature = "apiserver")]
    #[arg(long, env = "MICROCLUSTERD_HRANA", value_parser = super::switch::SWITCH, help_heading = "SQL drivers")]
    hrana: bool,
    #[cfg(feature = "apiserver")]
    #[command(flatten)]
    api_server: ApiServerOptions,
}

/// Runs `microclusterd` with the arguments of the process.
pub fn main() -> ExitCode {
    super::address_space::limit_arenas();
    #[cfg(not(feature = "apiserver"))]
    if let Some(flag) = super::absent_flags::first(std::env::args_os(), std::env::vars_os()) {
        crate::absent_feature::exit(&flag);
    }
    let flags: Microclusterd = parse();
    let describe = |builder: microcluster::Builder| {
        #[cfg(feature = "apiserver")]
        let builder = flags.api_server.configure(match flags.hrana {
            true => builder.module(microcluster_hrana::Hrana::new().with_version_1()),
            false => builder,
        });
        // Like a full build without --apiserver. The cluster may have the tables from a time with that flag.
        #[cfg(not(feature = "apiserver"))]
        let builder = builder.without_module("apiserver");
        builder.version(env!("CARGO_PKG_VERSION")).serves_sqlite_since_version(3, 54, 1)
    };
    flags.options.run_nonblocking(flags.state_dir, describe)
}

#[cfg(test)]
mod tests {
    use clap::{Arg, Args, Command, CommandFactory};

    use super::*;

    fn without_heading(command: &Command) -> Vec<&str> {
        command.get_arguments().filter(|flag| flag.get_help_heading().is_none()).filter_map(Arg::get_long).collect()
    }

    #[test]
    fn only_the_long_help_has_the_advanced_flags() {
        let mut command = Microclusterd::command();
        let shown = command.get_arguments().filter(|flag| !flag.is_hide_short_help_set()).count();
        assert!(shown <= 13, "-h shows {shown} flags; set `hide_short_help` on a new one");
        assert!(!command.render_help().to_string().contains("--wal-limit"));
        let help = command.render_long_help().to_string();
        for flag in command.get_arguments().filter_map(Arg::get_long) {
            assert!(help.contains(&format!("--{flag}")), "{flag}");
        }
    }

    #[test]
    fn the_headings_cover_our_flags_and_none_of_an_application() {
        assert_eq!(without_heading(&Microclusterd::command()), ["state-dir"]);
        let application = Options::augment_args(Command::new("shopd")).arg(Arg::new("shop").long("shop"));
        assert_eq!(without_heading(&application), ["shop"]);
    }
}
