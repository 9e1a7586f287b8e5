//! Keeps an application's global flags from colliding with the arguments of the commands that it embeds.
//!
//! clap copies the value of a global flag to every argument with the same ID, and panics if their types differ. A debug
//! build also panics if two arguments have the same long or short name.

#[cfg(test)]
mod collision_tests;

use clap::builder::ValueParser;
use clap::{Arg, ArgAction, Command, value_parser};

use super::member_selection;

pub(crate) trait GlobalFlags {
    /// Replaces each embedded `--target` with the application's global one, so that both see the same value. The
    /// embedded enums call this too, for an application that does not use [`parse`](crate::cli::parse).
    fn share_target_flag(self) -> Self;

    /// Resolves all collisions. Where a subcommand has its own argument of that name, it wins after the subcommand,
    /// and the global flag still works before it. Call this on a complete command line.
    fn without_collisions(self) -> Self;
}

impl GlobalFlags for Command {
    fn share_target_flag(self) -> Command {
        let is_target = |flag: &&Arg| flag.is_global_set() && flag.get_id() == member_selection::ID;
        let Some(flag) = self.get_arguments().find(is_target).cloned() else { return self };
        self.mut_subcommands(|subcommand| with_target(subcommand, &flag))
    }

    fn without_collisions(self) -> Command {
        separate_all(self.share_target_flag(), &[])
    }
}

fn with_target(command: Command, flag: &Arg) -> Command {
    let replace = |argument: Arg| if member_selection::is_flag(&argument) { flag.clone() } else { argument };
    command.mut_args(replace).mut_subcommands(|subcommand| with_target(subcommand, flag))
}

/// Separates the global flags that `command` and its subcommands define. `inherited` are those above it.
fn separate_all(mut command: Command, inherited: &[Arg]) -> Command {
    let is_new = |flag: &&Arg| flag.is_global_set() && inherited.iter().all(|it| it.get_id() != flag.get_id());
    let own: Vec<Arg> = command.get_arguments().filter(is_new).cloned().collect();
    for flag in &own {
        command = separate(command, flag);
    }
    let inherited = [inherited, &own].concat();
    command.mut_subcommands(|subcommand| separate_all(subcommand, &inherited))
}

/// If `flag` collides below `command`, passes it to each subcommand by hand, instead of letting clap do that.
fn separate(command: Command, flag: &Arg) -> Command {
    if !command.get_subcommands().any(|subcommand| collides(subcommand, flag)) {
        return command;
    }
    let local = |argument: Arg| if argument.get_id() == flag.get_id() { argument.global(false) } else { argument };
    command.mut_args(local).mut_subcommands(|subcommand| {
        // Stop at a subcommand whose own argument has this ID and another type, because the value of a flag below it
        // would reach that argument.
        let is_hidden = subcommand.get_arguments().any(|it| it.get_id() == flag.get_id() && !has_same_type(it, flag));
        if is_hidden { subcommand } else { separate(with_flag(subcommand, flag), flag) }
    })
}

fn collides(command: &Command, flag: &Arg) -> bool {
    let is_in_the_way = |argument: &Arg| match argument.get_id() == flag.get_id() {
        true => !has_same_type(argument, flag),
        false => has_same_long(argument, flag) || has_same_short(argument, flag),
    };
    command.get_arguments().any(is_in_the_way) || command.get_subcommands().any(|it| collides(it, flag))
}

/// Gives `command` as much of the global `flag` as its own arguments leave.
fn with_flag(command: Command, flag: &Arg) -> Command {
    if command.get_arguments().any(|argument| argument.get_id() == flag.get_id()) {
        // An option of the same type continues to share its value with the flag.
        let is_leaf = !command.has_subcommands();
        return command.mut_args(|argument| {
            let is_option = !argument.is_positional() && !argument.is_required_set();
            let is_shared = argument.get_id() == flag.get_id() && is_option && is_leaf;
            if is_shared { argument.global(true) } else { argument }
        });
    }
    let mut copy = flag.clone();
    if command.get_arguments().any(|argument| has_same_long(argument, flag)) {
        copy = copy.long(None).alias(None);
    }
    if command.get_arguments().any(|argument| has_same_short(argument, flag)) {
        copy = copy.short(None).short_alias(None);
    }
    if copy.is_positional() { command } else { command.arg(copy) }
}

fn has_same_type(one: &Arg, other: &Arg) -> bool {
    // clap derives the parser of a switch or a counter from its action, but only when it builds the command.
    let value_type = |argument: &Arg| match argument.get_action() {
        ArgAction::SetTrue | ArgAction::SetFalse => ValueParser::bool().type_id(),
        ArgAction::Count => ValueParser::from(value_parser!(u8)).type_id(),
        _ => argument.get_value_parser().type_id(),
    };
    value_type(one) == value_type(other)
}

fn has_same_long(one: &Arg, other: &Arg) -> bool {
    longs(one).any(|long| longs(other).any(|it| it == long))
}

fn has_same_short(one: &Arg, other: &Arg) -> bool {
    shorts(one).any(|short| shorts(other).any(|it| it == short))
}

fn longs(argument: &Arg) -> impl Iterator<Item = &str> {
    argument.get_all_aliases().into_iter().flatten().chain(argument.get_long())
}

fn shorts(argument: &Arg) -> impl Iterator<Item = char> {
    argument.get_all_short_aliases().into_iter().flatten().chain(argument.get_short())
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use clap::{ArgMatches, CommandFactory, FromArgMatches, Parser, Subcommand};
    use microcluster_client::Name;

    use super::super::member_selection::Target;
    use super::*;
    use crate::cli::{Microctl, MicroctlCommand, OperatorCommand};

    /// Parses a command line of a tool that has all commands of `microctl`, one of its own, and this global flag.
    fn parse(flag: &Arg, line: &str) -> ArgMatches {
        let tool = Microctl::command().arg(flag.clone().global(true)).subcommand(Command::new("own"));
        let matches = tool.without_collisions().try_get_matches_from(line.split(' ')).expect(line);
        if matches.subcommand_name() != Some("own") {
            MicroctlCommand::from_arg_matches(&matches).expect(line);
        }
        matches
    }

    fn is_targeted(matches: &ArgMatches) -> bool {
        match matches.subcommand() {
            Some((_, inner)) => is_targeted(inner),
            None => Target::from_arg_matches(matches).unwrap().is_named(),
        }
    }

    #[test]
    fn embedded_commands_obey_a_global_target_that_can_name_a_member() {
        let flag = Arg::new("target").long("target");
        for command in ["status", "sql x", "waitready", "log", "backup x", "cluster upgrade", "query /x"] {
            for line in [format!("tool --target c1 {command}"), format!("tool {command} --target c1")] {
                let matches = parse(&flag, &line);
                assert!(is_targeted(&matches) && matches.get_one::<String>("target").is_some(), "{line}");
                let matches = parse(&flag.clone().value_parser(value_parser!(Name)), &line);
                assert!(is_targeted(&matches) && matches.get_one::<Name>("target").is_some(), "{line}");
                let matches = parse(&flag.clone().value_parser(value_parser!(PathBuf)), &line);
                assert!(!is_targeted(&matches) && matches.get_one::<PathBuf>("target").is_some(), "{line}");
            }
        }
    }

    #[test]
    fn the_default_of_a_global_target_counts_only_if_it_is_a_name() {
        let flag = Arg::new("target").long("target").default_value("c2");
        for line in ["tool status", "tool query /x", "tool log", "tool backup x", "tool waitready"] {
            assert!(!is_targeted(&parse(&flag, line)), "{line}");
            assert!(is_targeted(&parse(&flag.clone().value_parser(value_parser!(Name)), line)), "{line}");
        }
    }

    #[test]
    fn only_the_own_flag_of_a_command_can_be_misplaced() {
        let is_own = |flag: Arg| {
            let matches = parse(&flag, "tool sql x --target c1");
            Target::from_arg_matches(matches.subcommand_matches("sql").unwrap()).unwrap().is_named_for_command()
        };
        assert!(is_own(Arg::new("other").long("other")) && !is_own(Arg::new("target").long("target")));
    }

    #[test]
    fn a_global_target_also_works_with_the_parser_of_clap() {
        #[derive(Parser)]
        struct Tool {
            #[arg(long, global = true)]
            target: Option<Name>,
            #[command(subcommand)]
            _command: Commands,
        }
        #[derive(Subcommand)]
        enum Commands {
            #[command(flatten)]
            Operator(OperatorCommand),
        }
        assert_eq!(Tool::try_parse_from(["tool", "log", "--target", "c1"]).unwrap().target.unwrap(), "c1");
    }

    #[test]
    fn an_embedded_argument_wins_only_after_its_command() {
        let matches = parse(&Arg::new("format").long("format"), "tool --format xml status --format json");
        assert_eq!(matches.get_one::<String>("format").unwrap(), "xml");
        let force = Arg::new("force").long("force").short('f').action(ArgAction::SetTrue);
        assert!(parse(&force, "tool cluster list --force -f json").get_flag("force"));
        assert!(!parse(&force, "tool cluster list -f json").get_flag("force"));
    }

    #[test]
    fn a_global_switch_shares_its_value_with_an_embedded_one() {
        let force = Arg::new("force").long("force").action(ArgAction::SetTrue);
        for line in ["tool cluster remove c9 --force", "tool --force cluster remove c9"] {
            let matches = parse(&force, line);
            let remove = matches.subcommand_matches("cluster").and_then(|it| it.subcommand_matches("remove"));
            assert!(matches.get_flag("force") && remove.unwrap().get_flag("force"), "{line}");
        }
    }

    #[test]
    fn a_dry_run_stays_one_next_to_a_global_flag_with_a_value() {
        let flag = Arg::new("dry_run").long("dry-run");
        let matches = parse(&flag, "tool --dry-run server certificates ca --dry-run");
        let ca = matches.subcommand_matches("certificates").and_then(|it| it.subcommand_matches("ca"));
        assert!(matches.get_one::<String>("dry_run").unwrap() == "server" && ca.unwrap().get_flag("dry_run"));
        let tool = Microctl::command().arg(flag.global(true)).without_collisions();
        assert!(tool.try_get_matches_from(["tool", "certificates", "ca", "--dry-run", "server"]).is_err());
    }

    /// The flag takes each ID, and each long name, of the embedded commands in turn.
    #[test]
    fn no_global_flag_reaches_an_argument_of_another_type() {
        #[derive(Clone)]
        struct Own;

        fn collect(command: &Command, names: &mut std::collections::BTreeSet<(String, String)>) {
            for argument in command.get_arguments() {
                names.insert((argument.get_id().to_string(), "own-flag".to_owned()));
                names.extend(longs(argument).map(|long| ("own_flag".to_owned(), long.to_owned())));
            }
            command.get_subcommands().for_each(|subcommand| collect(subcommand, names));
        }
        /// clap shares the values of an ID along the path of the subcommands if one of them has it as global.
        fn check(command: &Command, id: &str, mut above: Vec<Arg>) {
            above.extend(command.get_arguments().filter(|argument| argument.get_id() == id).cloned());
            let is_shared = above.iter().any(Arg::is_global_set);
            assert!(
                !is_shared || above.iter().all(|it| has_same_type(it, &above[0])),
                "{id} in {}",
                command.get_name()
            );
            command.get_subcommands().for_each(|subcommand| check(subcommand, id, above.clone()));
        }
        let (microctl, mut names) =
            (Microctl::command().disable_help_subcommand(true), std::collections::BTreeSet::new());
        microctl.get_subcommands().for_each(|subcommand| collect(subcommand, &mut names));
        let is_taken = |(id, long): &(String, String)| {
            microctl.get_arguments().any(|it| it.get_id() == id.as_str() || it.get_long() == Some(long.as_str()))
        };
        for (id, long) in names.into_iter().filter(|name| !is_taken(name)) {
            let (id, long) = (&*id.leak(), &*long.leak());
            let flag = Arg::new(id).long(long).global(true).value_parser(|_: &str| Ok::<_, String>(Own));
            let mut tool = microctl.clone().arg(flag).subcommand(Command::new("own")).without_collisions();
            // This panics if two arguments have the same name.
            tool.build();
            check(&tool, id, Vec::new());
            let matches = tool.try_get_matches_from(["tool", "own", &format!("--{long}"), "x"]).expect(id);
            assert!(matches.get_one::<Own>(id).is_some(), "{id}");
        }
    }
}
