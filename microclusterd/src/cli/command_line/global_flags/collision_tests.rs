//! Gives an application a global flag with the name of each flag of the embedded commands.

use std::collections::BTreeSet;

use clap::error::ErrorKind;
use clap::{Arg, ArgAction, Command, CommandFactory};

use super::{GlobalFlags, longs, shorts};
use crate::cli::Microctl;

/// Applications cannot embed these commands.
const NOT_EMBEDDED: [&str; 4] = ["demo", "demo-daemon", "envtest", "help"];

/// With `cli::parse`, nothing panics, and the application's flag works before the command's name.
#[test]
fn every_flag_can_have_the_name_of_a_global_one() {
    #[derive(Clone)]
    struct Own;

    let microctl = without_requirements(Microctl::command());
    for line in embedded_flags() {
        // The flags of `Context` belong to no command. An application that flattens it cannot repeat their names.
        let Some((path, typed)) = line.rsplit_once(' ') else { continue };
        let command = microctl.find_subcommand(path.split(' ').next().unwrap()).unwrap();
        let name: &'static str = typed.trim_start_matches('-').to_owned().leak();
        let flag = match typed.starts_with("--") {
            true => Arg::new(&*name.replace('-', "_").leak()).long(name),
            false => Arg::new("own").short(name.chars().next()),
        };
        let id = flag.get_id().to_string();
        let with_value = flag.clone().value_parser(|_: &str| Ok::<_, String>(Own));
        for (flag, value) in [(with_value, Some("x")), (flag.action(ArgAction::SetTrue), None)] {
            let tool = Command::new("tool").arg(flag.global(true)).subcommand(command.clone());
            let words = ["tool", typed].into_iter().chain(value).chain(path.split(' '));
            match tool.without_collisions().try_get_matches_from(words) {
                Ok(matches) if value.is_some() => assert!(matches.get_one::<Own>(&id).is_some(), "{line}"),
                Ok(matches) => assert!(matches.get_flag(&id), "{line}"),
                Err(error) => assert_eq!(error.kind(), ErrorKind::MissingRequiredArgument, "{line}: {error}"),
            }
        }
    }
}

/// Each flag and alias with its command, such as `cluster remove --force`.
fn embedded_flags() -> BTreeSet<String> {
    fn collect(command: &Command, path: &str, flags: &mut BTreeSet<String>) {
        let is_listed = |flag: &&Arg| {
            !matches!(flag.get_id().as_str(), "help" | "version") && (path.is_empty() || !flag.is_global_set())
        };
        for flag in command.get_arguments().filter(is_listed) {
            flags.extend(longs(flag).map(|long| format!("{path}--{long}")));
            flags.extend(shorts(flag).map(|short| format!("{path}-{short}")));
        }
        for inner in command.get_subcommands().filter(|inner| !NOT_EMBEDDED.contains(&inner.get_name())) {
            collect(inner, &format!("{path}{} ", inner.get_name()), flags);
        }
    }
    let mut microctl = Microctl::command();
    microctl.build();
    let mut flags = BTreeSet::new();
    collect(&microctl, "", &mut flags);
    flags
}

/// Lets a command parse without most of the arguments that it requires.
fn without_requirements(command: Command) -> Command {
    let groups: Vec<_> = command.get_groups().map(|group| group.get_id().clone()).collect();
    let command = groups.iter().fold(command, |command, id| command.mut_group(id, |group| group.required(false)));
    let command = command.subcommand_required(false).arg_required_else_help(false);
    command.mut_args(|argument| argument.required(false)).mut_subcommands(without_requirements)
}
