//! Parses flags that can also be set through environment variables.

use std::ffi::OsStr;
use std::sync::OnceLock;

use clap::{Command, Parser};

/// How the variables of the daemon and of `microctl` begin.
const STEM: &str = "MICROCLUSTER";
/// The variables that belong to no flag, to `microctl`, or only to the reference daemon.
const ALWAYS_KNOWN: [&str; 3] = ["MICROCLUSTERD_LOG", "MICROCLUSTERD_STATE_DIR", "MICROCLUSTER_STATE_DIR"];

/// The names of the variables that look like options but are none. They are logged once the log exists.
static UNKNOWN: OnceLock<Vec<String>> = OnceLock::new();

/// Like [`Parser::parse`], but treats an empty environment variable as unset, because files such as
/// `/etc/default/microclusterd` list variables without values.
#[must_use]
pub fn parse<P: Parser>() -> P {
    let names = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    UNKNOWN.get_or_init(|| unknown(&P::command(), names));
    P::from_arg_matches(&without_empty(P::command()).get_matches()).unwrap_or_else(|error| error.exit())
}

/// Warns of misspelt variables: one of them can silently turn off backups or their encryption.
pub(super) fn warn_of_unknown() {
    for variable in UNKNOWN.get().into_iter().flatten() {
        tracing::warn!(variable, "ignoring an unknown environment variable; --help lists the valid ones");
    }
}

/// systemd and `docker --env-file` keep a trailing comment as part of the value.
pub(super) fn without_comment(value: &str) -> &str {
    value.split_once('#').map_or(value, |(value, _)| value).trim()
}

fn unknown(command: &Command, names: impl Iterator<Item = String>) -> Vec<String> {
    let is_ours = |name: &String| name.to_ascii_uppercase().starts_with(STEM) && !is_service_link(name);
    names.filter(|name| is_ours(name) && !ALWAYS_KNOWN.contains(&name.as_str()) && !reads(command, name)).collect()
}

/// Kubernetes sets `NAME_SERVICE_HOST`, `NAME_PORT_9000_TCP` and the like for a Service called `microcluster`.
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
        let wrong = [
            "MICROCLUSTERD_BACKUP_URL",
            "MICROCLUSTER_BACKUP_TO",
            "MICROCLUSTER_BACKUP_URL",
            "microclusterd_backup_to",
        ];
        let right = ["MICROCLUSTERD_BACKUP_TO", "MICROCLUSTER_STATE_DIR", "MICROCLUSTER_SERVICE_HOST", "PATH"];
        assert_eq!(unknown(&command, wrong.iter().chain(&right).map(ToString::to_string)), wrong);
    }
}
