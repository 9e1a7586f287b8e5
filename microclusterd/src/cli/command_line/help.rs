//! The layout of `microctl`'s help: commands under headings, and examples that can be pasted.

use clap::Command;
use clap::builder::Resettable;

/// The headings with their commands, in the order of the help.
const GROUPS: [(&str, &[&str]); 7] = [
    ("Core commands", &["init", "status", "cluster", "tokens", "query", "sql", "servers", "certificates"]),
    ("Daemon commands", &["waitready", "log", "shutdown", "reset"]),
    ("Access commands", &["users", "remote", "tickets"]),
    ("Backup commands", &["backup", "restore"]),
    ("Monitoring commands", &["top", "events", "operations", "console", "bench", "debug"]),
    ("Kubernetes API commands", &["kubeconfig", "apiservice", "envtest"]),
    ("Other commands", &["demo", "completions", "man"]),
];
/// The start of clap's default template.
const INTRODUCTION: &str = "{about-with-newline}\n{usage-heading} {usage}\n";

/// clap has only one heading for commands, so this inserts the headings into the list that clap renders.
pub(crate) fn arranged(program: Command) -> Command {
    let program = program.mut_subcommands(|command| {
        let position = GROUPS.iter().flat_map(|(_, names)| *names).position(|name| *name == command.get_name());
        with_whole_examples(command).display_order(position.unwrap_or(usize::MAX))
    });
    let list = program.clone().help_template("Commands:\n{subcommands}").render_help();
    let style = *program.get_styles().get_header();
    let mut template = INTRODUCTION.to_owned();
    for (plain, styled) in list.to_string().lines().zip(list.ansi().to_string().lines()).skip(1) {
        let name = plain.strip_prefix("  ").and_then(|rest| rest.split(' ').next());
        if let Some((heading, _)) = GROUPS.iter().find(|(_, names)| names.first().copied() == name) {
            template += &format!("\n{style}{heading}:{style:#}\n");
        }
        template.extend([styled, "\n"]);
    }
    program.help_template(format!("{template}\n{style}Options:{style:#}\n{{options}}{{after-help}}"))
}

/// Moves the examples into the template, which clap does not wrap. A shell would run half of a wrapped example.
fn with_whole_examples(command: Command) -> Command {
    let command = command.mut_subcommands(with_whole_examples);
    let notes = command.get_after_help().map(ToString::to_string).unwrap_or_default();
    let Some((before, rest)) = notes.split_once("Examples:\n") else { return command };
    let (examples, after) = rest.split_once("\n\n").unwrap_or((rest, ""));
    let prose = format!("{before}{after}").trim().to_owned();
    let style = *command.get_styles().get_header();
    command
        .after_help(if prose.is_empty() { Resettable::Reset } else { Resettable::Value(prose.into()) })
        .help_template(format!("{INTRODUCTION}\n{{all-args}}{{after-help}}\n\n{style}Examples:{style:#}\n{examples}"))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use clap::CommandFactory;

    use super::*;
    use crate::cli::Microctl;

    #[test]
    fn the_short_help_of_init_has_only_the_core_flags() {
        let mut init = Microctl::command().find_subcommand("init").unwrap().clone();
        let shown = init.get_arguments().filter(|flag| !flag.is_hide_short_help_set()).filter_map(clap::Arg::get_long);
        let core = "bootstrap token token-file cluster-name built-in-ca restore failure-domain config";
        assert_eq!(shown.collect::<Vec<_>>().join(" "), core);
        assert!(init.render_long_help().to_string().contains("--accept-change"));
    }

    #[test]
    fn every_command_is_under_a_heading() {
        let program = Microctl::command();
        let shown = program.get_subcommands().filter(|command| !command.is_hide_set()).map(Command::get_name);
        let grouped: BTreeSet<&str> = GROUPS.iter().flat_map(|(_, names)| *names).copied().collect();
        assert_eq!(shown.collect::<BTreeSet<_>>(), grouped);
        let help = arranged(program).render_help().to_string();
        for (heading, names) in GROUPS {
            assert!(help.contains(&format!("\n\n{heading}:\n  {}", names[0])), "{help}");
        }
    }
}
