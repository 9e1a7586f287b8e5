//! Parses flags that can also be set through environment variables.

use std::ffi::OsStr;
use std::sync::OnceLock;

use clap::{Command, Parser};

const PREFIX: &str = "MICROCLUSTERD_";
/// The variables with the prefix that belong to no flag, or only to the reference daemon's.
const ALWAYS_KNOWN: [&str; 2] = ["MICROCLUSTERD_LOG", "MICROCLUSTERD_STATE_DIR"];

/// The names of the variables that look like options but are none. They are logged once the log exists.
static UNKNOWN: OnceLock<Vec<String>> = OnceLock::new();

/// Like [`Parser::parse`], but treats an empty environment variable as unset, because files such as
/// `/etc/default/microclusterd` list variables without values.
#[must_use]
pub fn parse<P: Parser>() -> P {
    UNKNOWN.get_or_init(|| unknown(&P::command()));
    P::from_arg_matches(&without_empty(P::command()).get_matches()).unwrap_or_else(|error| error.exit())
}

/// Warns of misspelt variables: one of them can silently turn off backups or their encryption.
pub(super) fn warn_of_unknown() {
    for variable in UNKNOWN.get().into_iter().flatten() {
        tracing::warn!(variable, "ignoring an unknown environment variable; --help lists the valid ones");
    }
}

fn unknown(command: &Command) -> Vec<String> {
    let is_unknown = |name: &String| match name.strip_prefix("MICROCLUSTER_") {
        // The prefix of `microctl`, with an option of the daemon.
        Some(option) => option != "STATE_DIR" && reads(command, &format!("{PREFIX}{option}")),
        None => name.starts_with(PREFIX) && !ALWAYS_KNOWN.contains(&name.as_str()),
    };
    let names = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    names.filter(|name| is_unknown(name) && !reads(command, name)).collect()
}

fn reads(command: &Command, variable: &str) -> bool {
    command.get_arguments().any(|arg| arg.get_env() == Some(OsStr::new(variable)))
        || command.get_subcommands().any(|command| reads(command, variable))
}

fn without_empty(command: Command) -> Command {
    command.mut_args(|arg| {
        let value = arg.get_env().and_then(std::env::var_os);
        if value.is_some_and(|value| value.is_empty()) { arg.env(None::<&'static str>) } else { arg }
    })
}
