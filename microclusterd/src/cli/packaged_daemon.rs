//! Lets the read-only commands of `microctl` find the daemon of the package, because `sudo` drops the environment.
//!
//! A machine may run other daemons too, so a command that changes something never guesses. An application's own CLI
//! does not use this: the package's daemon is not its daemon.

use std::fs;
use std::path::{Path, PathBuf};

use super::membership::{cluster, tickets, tokens};
use super::security::{certificates, servers, users};
use super::terminal::output::note;
use super::{Command, Context, MicroctlCommand, OperatorCommand};

/// Both as in `packaging/microclusterd.service`.
const STATE_DIR: &str = "/var/lib/microcluster";
const OPTIONS_FILE: &str = "/etc/default/microclusterd";

/// Selects the package's state directory, if the command only reads and names no daemon.
pub(super) fn select(context: &mut Context, command: &MicroctlCommand) {
    if context.state_dir.is_some() || !is_read_only(command) {
        return;
    }
    if let Some(dir) = dir() {
        note(&format!("Using the package's state directory {}; --state-dir selects another one.", dir.display()));
        context.state_dir = Some(dir);
    }
}

/// The package's state directory, if it exists.
pub(super) fn dir() -> Option<PathBuf> {
    let options = fs::read(OPTIONS_FILE).unwrap_or_default();
    Some(state_dir(&String::from_utf8_lossy(&options))).filter(|dir| dir.is_dir())
}

/// The directory that the last assignment in the unit's `EnvironmentFile=` names, or the default.
fn state_dir(options: &str) -> PathBuf {
    let assignments = options.lines().rev().filter_map(|line| line.split_once('='));
    let mut values = assignments.filter(|(name, _)| name.trim() == "MICROCLUSTERD_STATE_DIR");
    let value = values.next().map(|(_, value)| value.trim().trim_matches(['"', '\'']));
    // A system unit starts in the root directory.
    Path::new("/").join(value.filter(|value| !value.is_empty()).unwrap_or(STATE_DIR))
}

fn is_read_only(command: &MicroctlCommand) -> bool {
    match command {
        MicroctlCommand::Daemon(Command::Cluster(cluster::Command::Upgrade(upgrade))) => upgrade.is_read_only(),
        MicroctlCommand::Daemon(command) => matches!(
            command,
            Command::Status(_)
                | Command::Waitready(_)
                | Command::Cluster(
                    cluster::Command::List(_) | cluster::Command::Show { .. } | cluster::Command::Waiting(_)
                )
                | Command::Tokens(tokens::Command::List(_))
                | Command::Certificates(certificates::Command::Trust { .. })
                | Command::Servers(servers::Command::List { .. })
        ),
        MicroctlCommand::Operator(command) => matches!(
            command,
            OperatorCommand::Events(_)
                | OperatorCommand::Top(_)
                | OperatorCommand::Users(users::Command::List(_))
                | OperatorCommand::Tickets(tickets::Command::List(_))
        ),
        MicroctlCommand::Debug(_) => true,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::cli::Microctl;

    #[test]
    fn only_commands_that_change_nothing_fall_back() {
        let falls_back = |line: &str| {
            is_read_only(&Microctl::try_parse_from(["microctl"].into_iter().chain(line.split(' '))).unwrap().command)
        };
        for line in ["status --check", "cluster list", "cluster upgrade --wait 1m", "certificates trust", "events"] {
            assert!(falls_back(line), "{line}");
        }
        for line in ["reset --force", "shutdown", "sql VACUUM", "cluster edit", "cluster upgrade --without c3"] {
            assert!(!falls_back(line), "{line}");
        }
    }

    #[test]
    fn the_directory_is_that_of_the_unit() {
        let unit = include_str!("../../../packaging/microclusterd.service");
        assert!(unit.contains(&format!("_STATE_DIR={STATE_DIR}\n")) && unit.contains(&format!("=-{OPTIONS_FILE}\n")));
        assert_eq!(state_dir("#MICROCLUSTERD_STATE_DIR=/old\nMICROCLUSTERD_VOTERS=5"), Path::new(STATE_DIR));
        let moved = "MICROCLUSTERD_STATE_DIR=/old\n MICROCLUSTERD_STATE_DIR = \"/my data\" \n";
        assert_eq!(state_dir(moved), Path::new("/my data"));
    }
}
