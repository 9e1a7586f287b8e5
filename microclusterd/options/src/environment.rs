//! Parses flags that can also be set through environment variables.
//!
//! Switches and log levels ignore a trailing `# comment`, which systemd keeps as part of the value.

use std::ffi::OsStr;
use std::io::{self, Write as _};
use std::sync::OnceLock;

use clap::{Arg, Command, Parser};

use crate::log::as_error;

/// How the daemon's variables begin. Those of `microctl` lack the last letter.
const STEM: &str = "MICROCLUSTERD";
const STATE_DIR: &str = "MICROCLUSTERD_STATE_DIR";
/// The variables that belong to no flag, to `microctl`, or only to the reference daemon.
const ALWAYS_KNOWN: [&str; 3] = ["MICROCLUSTERD_LOG", STATE_DIR, "MICROCLUSTER_STATE_DIR"];

/// The names of the variables that look like options but are none.
static UNKNOWN: OnceLock<Vec<String>> = OnceLock::new();

/// Like [`Parser::parse`], for a daemon that runs as a service:
///
/// - An empty environment variable counts as unset, because files such as `/etc/default/microclusterd` list variables
///   without values.
/// - [`Options::run`](crate::Options::run) rejects an unknown variable that starts with `MICROCLUSTERD`, or that lacks
///   only the `D`. A member still starts, and fails `microctl status --check`.
/// - A required `--state-dir` falls back to `MICROCLUSTERD_STATE_DIR`.
/// - In systemd's journal, an invalid option has the priority of an error.
#[must_use]
pub fn parse<P: Parser>() -> P {
    let set = std::env::vars_os().filter(|(_, value)| !value.is_empty());
    let names = set.filter_map(|(name, _)| name.into_string().ok());
    UNKNOWN.get_or_init(|| unknown(&P::command(), names));
    let matches = without_empty(P::command()).mut_args(with_state_dir).try_get_matches();
    matches.and_then(|matches| P::from_arg_matches(&matches)).unwrap_or_else(|error| exit(&error))
}

fn exit(error: &clap::Error) -> ! {
    let is_journald = std::env::var_os("MICROCLUSTERD_LOG_FORMAT").is_some_and(|format| format == "journald");
    let plain = error.to_string();
    let prefixed = as_error(&plain, is_journald);
    // clap also gives the help as an error, and has colours for terminals.
    if !error.use_stderr() || prefixed == plain {
        error.exit();
    }
    let _ = io::stderr().write_all(prefixed.as_bytes());
    std::process::exit(error.exit_code())
}

/// An application's own variable comes first.
fn with_state_dir(arg: Arg) -> Arg {
    let is_set = |name: &OsStr| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    let is_missing = arg.get_long() == Some("state-dir") && arg.is_required_set() && !arg.get_env().is_some_and(is_set);
    if is_missing && is_set(OsStr::new(STATE_DIR)) { arg.env(STATE_DIR) } else { arg }
}

/// The reasons to reject misspelt variables: one of them could turn off backups or the audit log.
pub(super) fn rejected() -> impl Iterator<Item = String> {
    UNKNOWN.get().into_iter().flatten().map(|variable| {
        format!("the environment variable {variable} is unknown; correct or remove it (--help lists the valid ones)")
    })
}

/// systemd and `docker --env-file` keep a trailing comment as part of the value.
pub(super) fn without_comment(value: &str) -> &str {
    value.split_once('#').map_or(value, |(value, _)| value).trim()
}

fn unknown(command: &Command, names: impl Iterator<Item = String>) -> Vec<String> {
    // Applications and scripts may have variables of their own that start with `MICROCLUSTER_`.
    let is_ours = |name: &String| {
        let name = name.to_ascii_uppercase();
        let lacks_letter =
            name.strip_prefix("MICROCLUSTER_").is_some_and(|rest| reads(command, &format!("{STEM}_{rest}")));
        lacks_letter || name.starts_with(STEM) && !is_service_link(&name)
    };
    names.filter(|name| is_ours(name) && !ALWAYS_KNOWN.contains(&name.as_str()) && !reads(command, name)).collect()
}

/// Kubernetes sets `NAME_SERVICE_HOST`, `NAME_PORT_9000_TCP` and the like for a Service called `microclusterd`.
fn is_service_link(name: &str) -> bool {
    let is_port =
        || name.split('_').any(|word| word == "PORT") && std::env::var_os("KUBERNETES_SERVICE_HOST").is_some();
    name.contains("_SERVICE_") || is_port()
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

#[cfg(test)]
mod tests {
    use clap::Arg;

    use super::*;

    #[test]
    fn every_unread_variable_of_the_project_is_reported() {
        let command = Command::new("daemon").arg(Arg::new("to").long("to").env("MICROCLUSTERD_BACKUP_TO"));
        let wrong = ["MICROCLUSTERD_BACKUP_URL", "MICROCLUSTER_BACKUP_TO", "microclusterd_backup_to"];
        let right =
            ["MICROCLUSTERD_BACKUP_TO", "MICROCLUSTER_STATE_DIR", "MICROCLUSTERD_SERVICE_HOST", "MICROCLUSTER_TOKEN"];
        assert_eq!(unknown(&command, wrong.iter().chain(&right).map(ToString::to_string)), wrong);
    }
}
