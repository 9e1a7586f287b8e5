//! Replaces `microctl` in help and messages with the name of the application's own CLI.

use std::sync::OnceLock;

use clap::builder::{Resettable, StyledStr};
use clap::{Arg, Command, CommandFactory};

use crate::cli::Microctl;

const MICROCTL: &str = "microctl ";
/// The options that texts have between the program and its command, each with a value.
pub(crate) const LEADING_OPTIONS: [&str; 2] = ["--state-dir", "--remote"];

static APPLICATION: OnceLock<Application> = OnceLock::new();

/// The command line of a product.
struct Application {
    name: String,
    /// The commands that the product shares with `microctl`.
    commands: Vec<String>,
}

/// From now on, advice has this name for the commands that this command line has.
pub(crate) fn set(name: String, command_line: &Command) {
    APPLICATION.get_or_init(|| Application::new(name, command_line));
}

/// A text for people, with the name of this program. It is not for data, such as the result of a query.
pub(crate) fn named(text: &str) -> String {
    APPLICATION.get().map_or_else(|| text.to_owned(), |application| application.named(text))
}

/// A command line with the name of this program in all of its help.
pub(crate) fn named_in_help(command: Command) -> Command {
    let of = |text: Option<&StyledStr>| text.map(|text| StyledStr::from(named(&text.ansi().to_string())));
    let (about, examples) = (of(command.get_long_about()), of(command.get_after_help()));
    let command = command.long_about(Resettable::from(about)).after_help(Resettable::from(examples));
    let in_argument = |argument: Arg| {
        let (help, long_help) = (of(argument.get_help()), of(argument.get_long_help()));
        argument.help(Resettable::from(help)).long_help(Resettable::from(long_help))
    };
    command.mut_args(in_argument).mut_subcommands(named_in_help)
}

impl Application {
    fn new(name: String, command_line: &Command) -> Application {
        let microctl = Microctl::command();
        // An application may have a command `users` that does something else.
        let is_shared = |command: &&Command| {
            microctl.find_subcommand(command.get_name()).is_some_and(|builtin| {
                let has_same_examples =
                    builtin.get_after_help().is_some() && builtin.get_after_help() == command.get_after_help();
                has_same_examples || builtin.get_about() == command.get_about()
            })
        };
        let commands = command_line.get_subcommands().filter(is_shared);
        Application { name, commands: commands.map(|command| command.get_name().to_owned()).collect() }
    }

    fn named(&self, text: &str) -> String {
        let mut parts = text.split(MICROCTL);
        let mut named = parts.next().unwrap_or_default().to_owned();
        for rest in parts {
            let has_command = self.commands.iter().any(|command| command == command_in(rest));
            named += &if has_command { format!("{} {rest}", self.name) } else { format!("{MICROCTL}{rest}") };
        }
        named
    }
}

/// The command with which a text continues after the name of the program.
fn command_in(text: &str) -> &str {
    let mut words = text.split_whitespace();
    let mut word = words.next();
    while word.is_some_and(|word| LEADING_OPTIONS.contains(&word)) {
        word = words.nth(1);
    }
    word.unwrap_or_default().trim_end_matches(|character: char| !character.is_alphabetic())
}

#[cfg(test)]
mod tests {
    use clap::Subcommand as _;

    use super::*;

    #[test]
    fn advice_names_a_product_for_the_commands_that_it_has() {
        let own_users = Command::new("users").about("List the customers");
        let command_line = crate::cli::Command::augment_subcommands(Command::new("shop")).subcommand(own_users);
        let application = Application::new("shopctl".to_owned(), &command_line);
        for text in ["run `microctl init`.", "$(microctl --state-dir DIR tokens add c2) | microctl sql -"] {
            assert_eq!(application.named(text), text.replace("microctl", "shopctl"));
        }
        for text in ["`microctl users add`", "microctl backup", "the microctl of the release", "microctl "] {
            assert_eq!(application.named(text), text);
        }
    }
}
