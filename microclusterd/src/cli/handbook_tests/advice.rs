//! Checks every command and flag that a message, a help text, the API documentation or the handbook names.
//!
//! | text | rule |
//! |---|---|
//! | `microctl …`, or code that starts with one of its commands | the subcommands exist, and have these flags |
//! | `microclusterd …` | the daemon has these flags |
//! | any other `--flag` | the daemon or a command has it, or `other_flags.txt` lists it for that file or directory |
//!
//! Values are not checked, because messages have placeholders for them.

mod texts;

use std::collections::BTreeSet;
use std::path::Path;

use clap::{Arg, Command, CommandFactory};

use crate::cli::Microctl;
use crate::daemon::Microclusterd;

const OTHER_FLAGS: &str = "microclusterd/src/cli/handbook_tests/advice/other_flags.txt";

#[test]
fn every_command_and_flag_in_messages_and_the_handbook_exists() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let other_flags = std::fs::read_to_string(root.join(OTHER_FLAGS)).unwrap();
    let programs = Programs::new();
    let texts = texts::all(root);
    let mut problems = BTreeSet::new();
    for text in &texts {
        let listed = other_flags.lines().filter_map(|line| line.split_once(": "));
        let listed = listed.filter(|(place, _)| text.file.starts_with(place));
        let excused: Vec<_> = listed.flat_map(|(_, flags)| flags.split_whitespace()).collect();
        let found = programs.problems(&text.content, &excused);
        problems.extend(found.iter().map(|problem| format!("{}:{}: {problem}\n", text.file, text.line)));
    }
    for kind in [".rs", ".md"] {
        let mentions = texts.iter().filter(|text| text.file.ends_with(kind) && text.content.contains("microctl "));
        assert!(mentions.count() > 100, "too few texts were found in the {kind} files");
    }
    assert!(
        problems.is_empty(),
        "these texts name commands or flags that do not exist; each starts at the given line:\n{}\nCorrect each text. \
         If a flag belongs to another program, add the line `FILE: --flag` to {OTHER_FLAGS}.",
        String::from_iter(problems)
    );
}

#[test]
fn wrong_advice_is_found() {
    let programs = Programs::new();
    for (text, wrong) in [
        ("raise the limits with --operation-records", Some("--operation-records")),
        ("raise the limits with --operation-record-count.", None),
        ("run `microctl cluster remove {name} --force`", None),
        ("run `microctl cluster remove {name} --bootstrap`", Some("--bootstrap")),
        ("run `microctl --state-dir {dir} cluster delete {name}`", Some("delete")),
        ("run `microctl member list`", Some("member")),
        ("see `cluster list --force`", Some("--force")),
        ("then run: microctl tokens add c2 --force", Some("--force")),
        ("microctl prints it with --format", None),
        ("start `microclusterd --force`", Some("--force")),
        ("`microctl status --color`", Some("--color")),
        ("`microctl status | grep --color x`", None),
    ] {
        let problems = programs.problems(text, &["--color"]);
        assert_eq!(problems.len(), usize::from(wrong.is_some()), "{text}: {problems:?}");
        assert!(problems.iter().zip(wrong).all(|(problem, wrong)| problem.contains(wrong)), "{text}: {problems:?}");
    }
}

struct Programs {
    microctl: Command,
    daemon: Command,
    /// The long flags of both, and of all subcommands.
    flags: BTreeSet<String>,
}

impl Programs {
    fn new() -> Programs {
        fn collect(command: &Command, flags: &mut BTreeSet<String>) {
            flags.extend(command.get_arguments().flat_map(spellings));
            command.get_subcommands().for_each(|inner| collect(inner, flags));
        }
        let mut flags = BTreeSet::new();
        let [microctl, daemon] = [Microctl::command(), Microclusterd::command()].map(|mut program| {
            program.build();
            collect(&program, &mut flags);
            program
        });
        Programs { microctl, daemon, flags }
    }

    fn problems(&self, text: &str, excused: &[&str]) -> Vec<String> {
        let is_unknown = |flag: &&str| !self.flags.contains(*flag) && !excused.contains(flag);
        let mut problems: Vec<_> =
            long_flags(text).filter(is_unknown).map(|flag| format!("no program has the flag {flag}")).collect();
        for (position, part) in text.split('`').enumerate() {
            let is_code = position % 2 == 1;
            for words in part.lines().flat_map(commands) {
                problems.extend(self.check_words(&words, is_code, excused).err());
            }
        }
        problems
    }

    fn check_words(&self, words: &[&str], is_code: bool, excused: &[&str]) -> Result<(), String> {
        let is_program = |word: &&str| matches!(word.rsplit('/').next(), Some("microctl" | "microclusterd"));
        let start = words.iter().position(is_program);
        let (program, arguments) = match start {
            // The name is that of a package.
            Some(start) if words[..start].contains(&"cargo") => return Ok(()),
            Some(start) if words[start].ends_with("microctl") => (&self.microctl, &words[start + 1..]),
            Some(start) => (&self.daemon, &words[start + 1..]),
            None if is_code => (&self.microctl, words),
            None => return Ok(()),
        };
        // In prose, other words can follow a program's name. Code such as `status code` need not be a command either.
        let is_command = |word: &&str| program.find_subcommand(word).is_some();
        let is_certain = is_code && start == Some(0);
        let starts_with_flag = start.is_some() && arguments.first().is_some_and(|word| word.starts_with("--"));
        if !is_certain && !starts_with_flag && !arguments.first().is_some_and(is_command) {
            return Ok(());
        }
        let needs_subcommands = is_certain || is_code && arguments.iter().any(|word| word.starts_with("--"));
        let checked = self.check_arguments(program, arguments, needs_subcommands, excused);
        checked.map_err(|problem| format!("{problem}, in `{}`", words[start.unwrap_or(0)..].join(" ")))
    }

    fn check_arguments(
        &self,
        program: &Command,
        arguments: &[&str],
        needs_subcommands: bool,
        excused: &[&str],
    ) -> Result<(), String> {
        let mut command = program;
        let mut words = arguments.iter().copied().take_while(|word| *word != "--");
        while let Some(word) = words.next() {
            let name = command.get_bin_name().unwrap_or(command.get_name());
            if let Some(flag) = long_flags(word).next().filter(|flag| word.trim_start_matches('[').starts_with(flag)) {
                match command.get_arguments().find(|argument| spellings(argument).any(|it| it == flag)) {
                    Some(argument) if argument.get_action().takes_values() && !word.contains('=') => {
                        words.next();
                    }
                    Some(_) => {}
                    // `argument_order` moves these behind the command.
                    None if name == "microctl" && matches!(flag, "--format" | "--target") => drop(words.next()),
                    // An unknown flag has been reported already.
                    None if !excused.contains(&flag) && !self.flags.contains(flag) => {}
                    None => return Err(format!("`{name}` has no flag {flag}")),
                }
            } else if name == "microctl" && word == "-f" {
                words.next();
            } else if let Some(inner) = command.find_subcommand(word.trim_end_matches([',', '.', ':'])) {
                command = inner;
            } else if command.is_subcommand_required_set() {
                let is_placeholder = !word.chars().all(|it| it.is_ascii_lowercase() || it == '-');
                let is_wrong = needs_subcommands && !is_placeholder && !word.starts_with('-');
                return if is_wrong { Err(format!("`{name}` has no command `{word}`")) } else { Ok(()) };
            }
            if word.ends_with([',', '.']) {
                break;
            }
        }
        Ok(())
    }
}

fn spellings(argument: &Arg) -> impl Iterator<Item = String> {
    argument.get_all_aliases().into_iter().flatten().chain(argument.get_long()).map(|long| format!("--{long}"))
}

/// The words of each command in a line. A substitution counts as a command of its own.
fn commands(line: &str) -> impl Iterator<Item = Vec<&str>> {
    let line = line.split(" #").next().unwrap_or(line);
    line.split(['|', ';', '&', '(', ')']).map(|part| part.split_whitespace().filter(|word| *word != "$").collect())
}

/// Omits a pattern such as `--backup-*`, and the anchors of links.
fn long_flags(text: &str) -> impl Iterator<Item = &str> {
    let is_part = |it: char| it.is_ascii_alphanumeric() || matches!(it, '-' | '_');
    let is_flag = |word: &&str| word.strip_prefix("--").is_some_and(|name| name.starts_with(char::is_lowercase));
    text.split(move |it| !is_part(it)).filter(is_flag).filter(|flag| !flag.ends_with('-'))
}
