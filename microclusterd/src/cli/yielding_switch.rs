//! Switches that a released command has gained, and whose names applications already used for their global flags.
//!
//! clap adds such a switch only when it builds the command, which by then has the global flags of all commands above
//! it. So this works with clap's own parser, wherever the application declares its flag:
//!
//! | the application's flag of that name | result |
//! |---|---|
//! | none | the command gets its switch |
//! | a switch | it is the command's switch too |
//! | takes a value | it stays the application's |

use clap::{Arg, ArgAction, ArgGroup, ArgMatches, Args, Command, FromArgMatches};

use super::global_flags::{has_same_long, takes_value};

pub(super) type CaAlone = YieldingSwitch<0>;
pub(super) type DryRun = YieldingSwitch<1>;
pub(super) type Yes = YieldingSwitch<2>;

const DEFINITIONS: [Definition; 3] = [
    Definition {
        long: "ca",
        shared_id: "ca",
        own_id: "own_ca_switch",
        group: "CaAlone",
        help: "Print only the built-in CA's certificate, which verifies every member in the full mode",
    },
    Definition {
        long: "dry-run",
        shared_id: "dry_run",
        own_id: "own_dry_run_switch",
        group: "DryRun",
        help: "Only show which clients the change would affect",
    },
    Definition {
        long: "yes",
        shared_id: "yes",
        own_id: "own_yes_switch",
        group: "Yes",
        help: "Do not ask for confirmation; required without a terminal",
    },
];

struct Definition {
    long: &'static str,
    /// A global switch with this ID also counts before the command's name.
    shared_id: &'static str,
    /// No value of an application's flag reaches this ID.
    own_id: &'static str,
    /// Marks the command, and contains the argument that acts as its switch.
    group: &'static str,
    help: &'static str,
}

/// The switch at this index of `DEFINITIONS`. A command can have only one, because clap defers only one function.
#[derive(Debug, Clone, Copy)]
pub struct YieldingSwitch<const INDEX: usize> {
    pub(super) is_set: bool,
}

impl<const INDEX: usize> Args for YieldingSwitch<INDEX> {
    fn augment_args(command: Command) -> Command {
        let group = ArgGroup::new(DEFINITIONS[INDEX].group).multiple(true);
        command.group(group).defer(|command| DEFINITIONS[INDEX].add_or_yield(command))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl<const INDEX: usize> FromArgMatches for YieldingSwitch<INDEX> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let Definition { shared_id, group, .. } = DEFINITIONS[INDEX];
        let is_shared = matches!(matches.try_get_one::<bool>(shared_id), Ok(Some(true)));
        Ok(YieldingSwitch { is_set: is_shared || matches.try_contains_id(group).unwrap_or(false) })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.is_set |= Self::from_arg_matches(matches)?.is_set;
        Ok(())
    }
}

/// Gives the commands their switches as ordinary arguments, which win after the command's name. With `cli::parse`,
/// 0.1.17 has accepted such a switch next to an application's flag that takes a value.
pub(super) fn without_yielding(mut command: Command) -> Command {
    for definition in &DEFINITIONS {
        if command.get_groups().any(|group| group.get_id() == definition.group) {
            command = command.arg(definition.switch(definition.shared_id));
        }
    }
    command.mut_subcommands(without_yielding)
}

impl Definition {
    fn switch(&self, id: &'static str) -> Arg {
        Arg::new(id).long(self.long).action(ArgAction::SetTrue).help(self.help)
    }

    fn add_or_yield(&self, command: Command) -> Command {
        let switch = self.switch(self.own_id);
        let namesake = command.get_arguments().find(|flag| has_same_long(flag, &switch)).cloned();
        match namesake {
            None => command.arg(switch.group(self.group)),
            Some(flag) if takes_value(&flag) => command,
            Some(flag) => command.mut_group(self.group, |group| group.arg(flag.get_id().clone())),
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory, value_parser};

    use super::super::global_flags::matches_of;
    use super::super::{Microctl, MicroctlCommand};
    use super::*;

    const CASES: [(&str, &str, &str); 2] = [("ca", "ca", "trust"), ("dry-run", "dry_run", "ca")];

    /// The results of clap's parser and of `cli::parse`. The tool declares its flag after the embedded commands.
    fn parsed(flag: &Arg, line: &str) -> [Result<ArgMatches, clap::Error>; 2] {
        let tool = || Microctl::command().arg(flag.clone().global(true));
        let words: Vec<_> = format!("tool {line}").split(' ').map(Into::into).collect();
        [tool().try_get_matches_from(&words), matches_of(tool, &words)]
    }

    fn is_set(matches: &ArgMatches) -> bool {
        format!("{:?}", MicroctlCommand::from_arg_matches(matches).unwrap()).contains("is_set: true")
    }

    #[test]
    fn a_global_flag_with_a_value_wins_under_both_parsers() {
        for (long, id, command) in CASES {
            for id in [id, "other_id"] {
                let flag = Arg::new(id).long(long).value_parser(value_parser!(std::path::PathBuf));
                for (line, value) in [
                    (format!("certificates {command}"), None),
                    (format!("--{long} own certificates {command}"), Some("own")),
                    (format!("certificates --{long} own {command}"), Some("own")),
                    (format!("certificates {command} --{long} own"), Some("own")),
                ] {
                    for matches in parsed(&flag, &line).map(|matches| matches.expect(&line)) {
                        assert_eq!(matches.get_one::<std::path::PathBuf>(id).and_then(|it| it.to_str()), value);
                        assert!(!is_set(&matches), "{line}");
                    }
                }
                let [by_clap, by_cli] = parsed(&flag, &format!("certificates {command} --{long}"));
                assert!(by_clap.is_err() && is_set(&by_cli.unwrap()), "without a value, it is the command's switch");
            }
        }
    }

    #[test]
    fn a_global_switch_is_shared_under_both_parsers() {
        for (long, shared_id, command) in CASES {
            for id in [shared_id, "other_id"] {
                let flag = Arg::new(id).long(long).action(ArgAction::SetTrue);
                for (line, expected) in [
                    (format!("certificates {command}"), (false, false)),
                    (format!("certificates {command} --{long}"), (true, true)),
                    (format!("--{long} certificates {command}"), (true, id == shared_id)),
                ] {
                    for matches in parsed(&flag, &line).map(|matches| matches.expect(&line)) {
                        assert_eq!((matches.get_flag(id), is_set(&matches)), expected, "{id}: {line}");
                    }
                }
            }
        }
    }

    #[test]
    fn the_switch_works_next_to_a_flag_with_only_its_id() {
        for (long, id, command) in CASES {
            for matches in parsed(&Arg::new(id).long("other"), &format!("certificates {command} --{long} --other x")) {
                let matches = matches.unwrap();
                assert!(is_set(&matches) && matches.get_one::<String>(id).is_some());
            }
        }
    }
}
