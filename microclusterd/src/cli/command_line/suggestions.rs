//! Suggestions for unknown commands. They stay within the group that the user has typed, and a destructive command is
//! never suggested just because its spelling is similar.

use std::ffi::OsString;
use std::path::Path;

use clap::builder::StyledStr;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Command, Parser};

use super::global_flags::GlobalFlags;
use crate::cli::terminal::program_name;
use crate::escape;

/// Commands that stop or replace something. Those in [`REMOVALS`] are destructive too.
const DESTRUCTIVE: [&str; 11] =
    ["edit", "readdress", "refuse", "renew", "repair", "reset", "restore", "salvage", "set", "shutdown", "take-over"];
const REMOVALS: &[&str] = &["remove", "revoke", "unset", "delete", "del", "rm", "drop", "destroy", "purge"];

/// Words that people know from other programs, the command that they mean here, and the tip.
const MEANINGS: [(&[&str], &str, &str); 12] = [
    (&["member", "members", "node", "nodes", "peers"], "cluster", "'cluster list' lists the members"),
    (&["ui", "gui", "web", "dashboard"], "console", "'console' opens the web console"),
    (&["join", "bootstrap"], "init", "'init --bootstrap' creates a cluster, and 'init --token' joins one"),
    (&["health", "info"], "status", "'status' shows cluster health"),
    (&["query", "shell", "db"], "sql", "'sql' runs statements, or opens a prompt"),
    (&["api", "curl", "get", "request"], "query", "'query PATH' sends a request to any route"),
    (&["snapshot"], "backup", "'backup FILE' saves the cluster's data, and 'restore FILE' restores it"),
    (&["rename"], "cluster", "'cluster settings --name' renames the cluster"),
    (&["version"], "status", "'--version' shows the client version, and 'status --details' the daemon version"),
    (&["stop"], "shutdown", "'shutdown' stops this daemon, which keeps its data"),
    (&["start"], "waitready", "the daemon is a separate binary: start it, for example with systemctl"),
    (&["restart"], "shutdown", "restart the daemon the same way it was started, for example with systemctl"),
];

/// The flags with which other programs select an output format.
const FORMAT_FLAGS: [&str; 3] = ["--json", "-o", "--output"];

/// Words with the same meaning. A group's first command in a list is suggested for the other words.
const SYNONYMS: [&[&str]; 7] = [
    &["add", "create", "new"],
    &["list", "ls"],
    &["show", "list", "get", "info", "describe"],
    &["list", "status"],
    &["settings", "config"],
    &["renew", "rotate"],
    REMOVALS,
];

/// Like [`Parser::parse`], with better suggestions for unknown commands. Common words such as `members` or `ui` lead to
/// the matching command. A destructive command such as `reset` is never suggested just because its spelling is similar.
///
/// Help and messages then use the name of the running binary instead of `microctl` for the commands that it includes.
///
/// A global flag of the application may have the name of an argument of those commands. After such a command, the name
/// means the command's argument.
///
/// If the flag and the argument also have the same clap ID and type, they share one value instead, so a global
/// `--force` also forces `cluster remove`. Likewise, the included commands use a global `--target` of type `String` or
/// `Name` to choose the member. They also use its default if the type is `Name`, so give a flag whose default is a
/// placeholder, such as `all`, the type `String`.
///
/// With clap's own parser, a new argument of an included command can collide with one of your global flags.
#[must_use]
pub fn parse<P: Parser>() -> P {
    let arguments: Vec<OsString> = std::env::args_os().collect();
    if let Some(name) = arguments.first().and_then(|path| Path::new(path).file_name()) {
        program_name::set(name.to_string_lossy().into_owned(), &P::command());
    }
    parse_from(&arguments, program_name::named_in_help)
}

/// `with_help` prepares the help, which only a command line that does not run needs.
pub(crate) fn parse_from<P: Parser>(arguments: &[OsString], with_help: fn(Command) -> Command) -> P {
    let matches = P::command().without_collisions().try_get_matches_from(arguments);
    let parse = |mut matches| P::from_arg_matches_mut(&mut matches).map_err(|it| it.format(&mut P::command()));
    matches.and_then(parse).unwrap_or_else(|error| {
        let command = with_help(P::command().without_collisions());
        // clap gives the help as an error.
        let error = command.clone().try_get_matches_from(arguments).err().unwrap_or(error);
        let error = earlier_invalid_value(&error, &command, arguments).unwrap_or(error);
        escaped(with_tips(error, &command, arguments)).exit()
    })
}

/// The invalid value before an unexpected argument, which clap omits. In `backup restore FILE`, it is the mistake.
fn earlier_invalid_value(error: &clap::Error, command: &Command, arguments: &[OsString]) -> Option<clap::Error> {
    if !matches!(error.kind(), ErrorKind::ArgumentConflict | ErrorKind::UnknownArgument) {
        return None;
    }
    let mut command = command.clone();
    let errors = (2..arguments.len()).filter_map(|end| command.try_get_matches_from_mut(&arguments[..end]).err());
    errors.take_while(|it| it.kind() != error.kind()).find(|it| it.kind() == ErrorKind::ValueValidation)
}

/// Escapes the arguments that a usage error repeats.
fn escaped(mut error: clap::Error) -> clap::Error {
    let changed = |text: &str| Some(escape::line(text).into_owned()).filter(|line| line != text);
    let values = error.context().filter_map(|(kind, value)| match value {
        ContextValue::String(text) => Some((kind, changed(text)?)),
        _ => None,
    });
    let values: Vec<_> = values.collect();
    let plain = error.to_string();
    if !error.use_stderr() || values.is_empty() && escape::text(&plain) == plain {
        return error;
    }
    // The tips of clap repeat the argument too.
    error.remove(ContextKind::Suggested);
    for (kind, value) in values {
        error.insert(kind, ContextValue::String(value));
    }
    let mut text = error.render().ansi().to_string();
    if let Some(reason) = std::error::Error::source(&error).map(ToString::to_string) {
        text = text.replace(&reason, &escape::line(&reason));
    }
    let text = StyledStr::from(text).to_string();
    clap::Error::raw(error.kind(), escape::text(text.strip_prefix("error: ").unwrap_or(&text)))
}

fn with_tips(mut error: clap::Error, program: &Command, arguments: &[OsString]) -> clap::Error {
    let text = |kind| error.get(kind).map(ToString::to_string).unwrap_or_default();
    match error.kind() {
        ErrorKind::InvalidSubcommand => {
            let word = text(ContextKind::InvalidSubcommand);
            let (group, path) = typed_group(program, arguments, &word);
            with_command_tips(error, group, &path, &word)
        }
        ErrorKind::UnknownArgument
            if FORMAT_FLAGS.contains(&&*text(ContextKind::InvalidArg))
                && prints_json(typed_group(program, arguments, "--").0) =>
        {
            error.remove(ContextKind::SuggestedArg);
            with_tip(error, "'-f json' prints JSON, and '--help' lists the other formats")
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

fn prints_json(command: &Command) -> bool {
    let format = command.get_arguments().find(|flag| flag.get_short() == Some('f'));
    format.is_some_and(|flag| flag.get_possible_values().iter().any(|value| value.matches("json", false)))
}

/// The command below which `word` was typed, and the words that lead to it, each followed by a space.
fn typed_group<'a>(program: &'a Command, arguments: &[OsString], word: &str) -> (&'a Command, String) {
    let (mut group, mut path) = (program, String::new());
    let mut arguments = arguments.iter().skip(1).map(|argument| argument.to_string_lossy());
    while let Some(argument) = arguments.next() {
        let mut options =
            program.get_arguments().chain(group.get_arguments()).filter(|flag| flag.get_action().takes_values());
        if argument.strip_prefix("--").is_some_and(|long| options.any(|option| option.get_long() == Some(long))) {
            arguments.next();
        } else if let Some(command) = group.find_subcommand(&*argument) {
            path.extend([command.get_name(), " "]);
            group = command;
        } else if argument == word {
            break;
        }
    }
    (group, path)
}

fn with_command_tips(mut error: clap::Error, group: &Command, path: &str, word: &str) -> clap::Error {
    // clap lists the most similar command last.
    let similar = match error.remove(ContextKind::SuggestedSubcommand) {
        Some(ContextValue::Strings(names)) => names,
        Some(ContextValue::String(name)) => vec![name],
        _ => Vec::new(),
    };
    let is_within = |command: &str| if path.is_empty() { offers(group, command) } else { path.trim_end() == command };
    if let Some((.., tip)) = MEANINGS.iter().find(|(words, command, _)| words.contains(&word) && is_within(command)) {
        return with_tip(error, tip);
    }
    let commands: Vec<_> = candidates(group, word, &similar).iter().map(|name| format!("'{path}{name}'")).collect();
    match commands.is_empty() {
        true => with_tip(error, &format!("'{path}--help' lists the commands")),
        false => with_tip(error, &format!("did you mean {}?", commands.join(", "))),
    }
}

/// The commands within a group that a word can mean: by its meaning, else one level deeper, else by its spelling.
fn candidates(group: &Command, word: &str, similar: &[String]) -> Vec<String> {
    let is_harmless = |name: &str| !DESTRUCTIVE.contains(&name) && !REMOVALS.contains(&name);
    let plural = format!("{word}s");
    if let Some(name) = synonym(group, word).or(offers(group, &plural).then_some(plural.as_str())) {
        return vec![name.to_owned()];
    }
    let deeper = group.get_subcommands().filter(|inner| !inner.is_hide_set()).filter_map(|inner| {
        let name = synonym(inner, word).filter(|name| is_harmless(name))?;
        Some(format!("{} {name}", inner.get_name()))
    });
    let deeper: Vec<_> = deeper.collect();
    if !deeper.is_empty() || !is_harmless(word) {
        return deeper;
    }
    // If the closest command is destructive, a more distant one is not what the user means either.
    similar.iter().rfind(|name| offers(group, name)).filter(|name| is_harmless(name)).cloned().into_iter().collect()
}

/// The group's command that has the meaning of a word.
fn synonym<'a>(group: &Command, word: &'a str) -> Option<&'a str> {
    let synonyms = SYNONYMS.iter().find(|words| words.contains(&word)).copied().unwrap_or_default();
    std::iter::once(word).chain(synonyms.iter().copied()).find(|name| offers(group, name))
}

fn with_tip(mut error: clap::Error, tip: &str) -> clap::Error {
    error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![StyledStr::from(tip.to_owned())]));
    error
}

fn offers(group: &Command, name: &str) -> bool {
    group.find_subcommand(name).is_some_and(|command| !command.is_hide_set())
}
