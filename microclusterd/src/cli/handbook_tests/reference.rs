//! Generates `doc/command-line.md` from the clap definitions, and checks that the checked-in page is up to date.

use std::fs;
use std::path::Path;

use clap::builder::PossibleValue;
use clap::{Arg, ArgAction, Command, CommandFactory};

use crate::cli::Microctl;
use crate::daemon::Microclusterd;

/// If this variable is set, the test writes the page instead of comparing it.
const UPDATE: &str = "MICROCLUSTER_WRITE_DOC";

const INTRODUCTION: &str = "\
# Command-line reference

<!-- Generated from the clap definitions by a test. Do not edit. -->

This page lists every command and flag of the client, [`microctl`](#microctl), and of the daemon,
[`microclusterd`](#microclusterd). Every command also accepts `--help` and `--version`. The
[CLI guide](cli.md) covers output formats, exit codes, durations, SQL scripts and signals.
";

#[test]
fn the_checked_in_reference_matches_the_code() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../doc/command-line.md");
    let generated = page();
    if std::env::var_os(UPDATE).is_some() {
        return fs::write(&path, generated).unwrap();
    }
    let checked_in = fs::read_to_string(&path).unwrap_or_default();
    let difference = checked_in.lines().zip(generated.lines()).find(|(old, new)| old != new);
    assert!(
        checked_in == generated,
        "doc/command-line.md differs from the code: {difference:?}; regenerate it with {UPDATE}=1 cargo test \
         --workspace --lib handbook_tests::reference, and review the changes"
    );
}

fn page() -> String {
    let mut blocks = vec![INTRODUCTION.to_owned()];
    for mut binary in [Microctl::command(), Microclusterd::command()] {
        binary.build();
        add_section(&mut blocks, &binary, 0);
    }
    blocks.join("\n")
}

/// Adds the Markdown blocks for a command, and then those for its subcommands.
fn add_section(blocks: &mut Vec<String>, command: &Command, depth: usize) {
    let name = full_name(command);
    let about = command.get_long_about().or(command.get_about()).unwrap_or_else(|| panic!("{name} has no help"));
    let usage = command.clone().render_usage().to_string();
    let usage: Vec<_> = usage.trim_start_matches("Usage:").lines().map(str::trim).collect();
    blocks.push(format!("{} {name}\n", "#".repeat(depth + 2)));
    blocks.extend(about.to_string().split("\n\n").map(|paragraph| sentence(paragraph) + "\n"));
    blocks.push(format!("```text\n{}\n```\n", usage.join("\n")));

    let arguments = command.get_arguments().filter(|argument| {
        let is_builtin = matches!(argument.get_action(), ArgAction::Help | ArgAction::Version);
        let is_inherited = argument.is_global_set() && depth > 0;
        !(is_builtin || is_inherited || argument.is_hide_set())
    });
    let (positionals, flags): (Vec<_>, Vec<_>) = arguments.partition(|argument| argument.is_positional());
    let rows = positionals.into_iter().chain(flags).map(|argument| [syntax(argument), description(argument)]);
    blocks.extend(table("Argument", rows));

    let subcommands =
        command.get_subcommands().filter(|command| !command.is_hide_set() && command.get_name() != "help");
    let subcommands: Vec<_> = subcommands.collect();
    let rows = subcommands.iter().map(|command| {
        let link = format!("[`{}`](#{})", command.get_name(), full_name(command).replace(' ', "-"));
        [link, sentence(&command.get_about().map(ToString::to_string).unwrap_or_default())]
    });
    blocks.extend(table("Command", rows));
    blocks.extend(command.get_after_help().map(|help| notes(&help.to_string())).unwrap_or_default());
    subcommands.into_iter().for_each(|command| add_section(blocks, command, depth + 1));
}

fn full_name(command: &Command) -> &str {
    command.get_bin_name().unwrap_or(command.get_name())
}

/// A two-column table, or `None` if there are no rows.
fn table(heading: &str, rows: impl Iterator<Item = [String; 2]>) -> Option<String> {
    let rows = rows.map(|row| format!("| {} |\n", row.map(|cell| cell.replace('|', "\\|")).join(" | ")));
    let rows: String = rows.collect();
    (!rows.is_empty()).then(|| format!("| {heading} | Description |\n|---|---|\n{rows}"))
}

/// An argument as the help shows it, such as `-t, --timeout <SECONDS>`.
fn syntax(argument: &Arg) -> String {
    let short = argument.get_short().map(|short| format!("-{short}, ")).unwrap_or_default();
    format!("`{short}{argument}`")
}

/// An argument's help, followed by its possible values, default and environment variable.
fn description(argument: &Arg) -> String {
    let help = argument.get_long_help().or(argument.get_help()).unwrap_or_else(|| panic!("{argument} has no help"));
    let help = help.to_string();
    let mut defaults = Vec::new();
    let mut sentences = Vec::new();
    for paragraph in help.split("\n\n") {
        // A default that clap does not know is written into the help.
        let (text, default) = paragraph.split_once(" [default: ").unwrap_or((paragraph, ""));
        sentences.push(sentence(text));
        defaults.extend(default.strip_suffix(']').map(str::to_owned));
    }
    if argument.get_action().takes_values() {
        let values: Vec<_> = argument.get_possible_values().iter().map(possible_value).collect();
        if !values.is_empty() && !argument.is_hide_possible_values_set() {
            sentences.push(format!("Values: {}.", values.join(", ")));
        }
        defaults.extend(argument.get_default_values().iter().map(|value| format!("`{}`", value.display())));
    }
    sentences.extend(defaults.iter().map(|default| format!("Default: {default}.")));
    sentences.extend(argument.get_env().map(|variable| format!("Environment: `{}`.", variable.display())));
    sentences.join(" ")
}

fn possible_value(value: &PossibleValue) -> String {
    let help = value.get_help().map(|help| format!(" ({help})")).unwrap_or_default();
    format!("`{}`{help}", value.get_name())
}

/// The text after a command's help. Indented lines are examples, and get a prompt so that the test of the handbook's
/// commands parses them.
fn notes(help: &str) -> Vec<String> {
    let lines: Vec<_> = help.lines().filter(|line| !line.is_empty()).collect();
    let is_example = |line: &str| line.starts_with("  ");
    let block = |lines: &[&str]| {
        if !is_example(lines[0]) {
            return format!("{}\n", lines[0]);
        }
        let examples: String = lines.iter().map(|line| format!("$ {}\n", line.trim_start())).collect();
        format!("```console\n{examples}```\n")
    };
    lines.chunk_by(|line, next| is_example(line) && is_example(next)).map(block).collect()
}

/// Adds the final period that clap's help omits.
fn sentence(text: &str) -> String {
    format!("{}.", text.trim_end_matches('.'))
}
