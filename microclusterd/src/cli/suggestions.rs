//! Suggestions for unknown commands. A destructive command is never suggested just because its spelling is similar.

use std::ffi::OsString;
use std::path::Path;

use clap::builder::StyledStr;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Command, Parser};

use super::program_name;

/// Commands that stop, delete or replace something.
const DESTRUCTIVE: [&str; 10] =
    ["delete", "edit", "readdress", "refuse", "remove", "renew", "reset", "restore", "revoke", "shutdown"];

/// Words that people know from other programs, the command that they mean here, and the tip.
const MEANINGS: [(&[&str], &str, &str); 10] = [
    (&["member", "members", "node", "nodes", "peers"], "cluster", "'cluster list' lists the members"),
    (&["ui", "gui", "web", "dashboard"], "console", "'console' opens the web console"),
    (&["join", "bootstrap"], "init", "'init --bootstrap' creates a cluster, and 'init --token' joins one"),
    (&["health", "info"], "status", "'status' shows cluster health"),
    (&["query", "shell", "db"], "sql", "'sql' runs statements, or opens a prompt"),
    (&["rename"], "cluster", "'cluster settings --name' renames the cluster"),
    (&["version"], "status", "'--version' shows the client version, and 'status --details' the daemon version"),
    (&["stop"], "shutdown", "'shutdown' stops this daemon, which keeps its data"),
    (&["start"], "waitready", "the daemon is a separate binary: start it, for example with systemctl"),
    (&["restart"], "shutdown", "restart the daemon the same way it was started, for example with systemctl"),
];

/// Other words for commands that stand below several others.
const SYNONYMS: [(&str, &str); 4] = [("create", "add"), ("new", "add"), ("ls", "list"), ("get", "show")];

/// Like [`Parser::parse`], with better suggestions for unknown commands. Common words such as `members` or `ui` lead to
/// the matching command. A destructive command such as `reset` is never suggested just because its spelling is similar.
///
/// Help and messages then use the name of the running binary instead of `microctl` for the commands that it includes.
#[must_use]
pub fn parse<P: Parser>() -> P {
    let arguments: Vec<OsString> = std::env::args_os().collect();
    if let Some(name) = arguments.first().and_then(|path| Path::new(path).file_name()) {
        program_name::set(name.to_string_lossy().into_owned(), &P::command());
    }
    parse_from(arguments)
}

pub(super) fn parse_from<P: Parser>(arguments: Vec<OsString>) -> P {
    P::try_parse_from(&arguments).unwrap_or_else(|error| {
        let command = program_name::named_in_help(P::command());
        // clap gives the help as an error.
        let error = command.clone().try_get_matches_from(&arguments).err().unwrap_or(error);
        with_tips(error, &command, &arguments).exit()
    })
}

fn with_tips(error: clap::Error, program: &Command, arguments: &[OsString]) -> clap::Error {
    let text = |kind| error.get(kind).map(ToString::to_string).unwrap_or_default();
    match error.kind() {
        ErrorKind::InvalidSubcommand => {
            let word = text(ContextKind::InvalidSubcommand);
            with_command_tips(error, program, &word)
        }
        ErrorKind::UnknownArgument
            if arguments.iter().any(|argument| argument == "sql")
                && !text(ContextKind::InvalidArg).starts_with('-') =>
        {
            match arguments.windows(2).find(|pair| pair[1] == "sql") {
                Some(pair) if pair[0] == "users" => with_tip(error, "name one group, and list tables with commas: a,b"),
                _ => with_tip(error, "put the query in quotes: sql \"SELECT 1\""),
            }
        }
        _ => error,
    }
}

fn with_command_tips(mut error: clap::Error, program: &Command, word: &str) -> clap::Error {
    // A word that is a command of the program was given below another command.
    let has_command = |name: &str| program.find_subcommand(name).is_some();
    let meaning = MEANINGS.iter().find(|(words, command, _)| words.contains(&word) && has_command(command));
    let meaning = meaning.filter(|_| !has_command(word));
    let mut similar = match error.remove(ContextKind::SuggestedSubcommand) {
        Some(ContextValue::Strings(names)) => names,
        Some(ContextValue::String(name)) => vec![name],
        _ => Vec::new(),
    };
    similar.retain(|name| !DESTRUCTIVE.contains(&name.as_str()) && is_shown(program, name));
    let places = places_of(program, word);
    if let Some((_, _, tip)) = meaning {
        return with_tip(error, tip);
    } else if !places.is_empty() {
        return with_tip(error, &format!("did you mean {}?", places.join(", ")));
    } else if !similar.is_empty() {
        error.insert(ContextKind::SuggestedSubcommand, ContextValue::Strings(similar));
    } else {
        // An empty list of tips is printed as an empty line.
        error.remove(ContextKind::Suggested);
    }
    error
}

/// The commands with this last word, for a word that was given in the wrong place.
fn places_of(program: &Command, word: &str) -> Vec<String> {
    let word = SYNONYMS.iter().find(|(other, _)| *other == word).map_or(word, |(_, command)| *command);
    // `cluster reset` must not lead to the command that resets this daemon.
    let top = program.find_subcommand(word).filter(|command| !command.is_hide_set() && !DESTRUCTIVE.contains(&word));
    let groups = program.get_subcommands().filter(|group| group.find_subcommand(word).is_some());
    let below = groups.map(|group| format!("'{} {word}'", group.get_name()));
    top.map(|_| format!("'{word}'")).into_iter().chain(below).collect()
}

fn with_tip(mut error: clap::Error, tip: &str) -> clap::Error {
    error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![StyledStr::from(tip.to_owned())]));
    error
}

fn is_shown(program: &Command, name: &str) -> bool {
    !program.find_subcommand(name).is_some_and(Command::is_hide_set)
}
