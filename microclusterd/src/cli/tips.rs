//! Tips for a command that does not exist. A similar spelling is no reason to name a command that destroys something.

use clap::builder::StyledStr;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Command, Parser};

/// Commands that stop, delete or replace something.
const DESTRUCTIVE: [&str; 10] =
    ["delete", "edit", "readdress", "refuse", "remove", "renew", "reset", "restore", "revoke", "shutdown"];

/// Words that people know from other programs, the command that they mean here, and the tip.
const MEANINGS: [(&[&str], &str, &str); 8] = [
    (&["member", "members", "node", "nodes", "peers"], "cluster", "'cluster list' shows the members"),
    (&["ui", "gui", "web", "dashboard"], "console", "'console' shows the cluster in the browser"),
    (&["join", "bootstrap"], "init", "'init' begins a cluster with --bootstrap, and joins one with --token"),
    (&["health", "info"], "status", "'status' says whether the cluster is fine"),
    (&["query", "shell", "db"], "sql", "'sql' runs statements, or opens a prompt"),
    (&["stop"], "shutdown", "'shutdown' stops this daemon, which keeps its data"),
    (&["start"], "waitready", "the daemon is a program of its own: start it, for example with systemctl"),
    (&["restart"], "shutdown", "restart the daemon in the way in which it was started, for example with systemctl"),
];

/// Like [`Parser::parse`], with better tips for a command that does not exist: the command that people mean by
/// `members` or `ui`, and never one such as `reset` only because its spelling is similar.
#[must_use]
pub fn parse<P: Parser>() -> P {
    parse_from(std::env::args_os().collect())
}

pub(super) fn parse_from<P: Parser>(arguments: Vec<std::ffi::OsString>) -> P {
    P::try_parse_from(arguments).unwrap_or_else(|error| with_tips(error, &P::command()).exit())
}

fn with_tips(mut error: clap::Error, program: &Command) -> clap::Error {
    let (ErrorKind::InvalidSubcommand, Some(ContextValue::String(word))) =
        (error.kind(), error.get(ContextKind::InvalidSubcommand))
    else {
        return error;
    };
    // A word that is a command of the program was given below another command.
    let has_command = |name: &str| program.find_subcommand(name).is_some();
    let meaning = MEANINGS.iter().find(|(words, command, _)| words.contains(&word.as_str()) && has_command(command));
    let meaning = meaning.filter(|_| !has_command(word));
    let mut similar = match error.remove(ContextKind::SuggestedSubcommand) {
        Some(ContextValue::Strings(names)) => names,
        Some(ContextValue::String(name)) => vec![name],
        _ => Vec::new(),
    };
    similar.retain(|name| !DESTRUCTIVE.contains(&name.as_str()) && is_shown(program, name));
    if let Some((_, _, tip)) = meaning {
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![StyledStr::from(*tip)]));
    } else if !similar.is_empty() {
        error.insert(ContextKind::SuggestedSubcommand, ContextValue::Strings(similar));
    }
    error
}

fn is_shown(program: &Command, name: &str) -> bool {
    !program.find_subcommand(name).is_some_and(Command::is_hide_set)
}
