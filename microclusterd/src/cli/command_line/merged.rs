//! Merges an application's tree of commands with a built-in one.
//!
//! clap's derive cannot do that: it rejects two groups with the same name, and selects a variant by the first word.

#[cfg(test)]
mod tests;

use clap::builder::Resettable;
use clap::{ArgMatches, Command, FromArgMatches, Subcommand};

use super::global_flags::GlobalFlags;

/// An application's commands together with built-in ones, so that it can add commands to a built-in group.
///
/// ```no_run
/// use clap::{Parser, Subcommand};
/// use microclusterd::cli::{self, Merged};
///
/// #[derive(Parser)]
/// struct Storagectl {
///     #[command(flatten)]
///     context: cli::Context,
///     #[command(subcommand)]
///     command: Merged<OwnCommand, cli::Command>,
/// }
///
/// #[derive(Subcommand)]
/// enum OwnCommand {
///     #[command(subcommand)]
///     Cluster(ClusterCommand),
/// }
///
/// #[derive(Subcommand)]
/// enum ClusterCommand {
///     /// Move all data off a member
///     Drain { member: String },
/// }
///
/// fn main() -> std::process::ExitCode {
///     let Storagectl { context, command } = cli::parse();
///     cli::block_on(async move {
///         match command {
///             Merged::Own(OwnCommand::Cluster(ClusterCommand::Drain { member })) => cli::print_escaped(&member),
///             Merged::BuiltIn(command) => command.run(&context).await,
///         }
///     })
/// }
/// ```
///
/// If both trees have a name, at any depth, the result depends on the two commands:
///
/// | the application's command | the built-in one | result |
/// |---|---|---|
/// | has subcommands, and no arguments | has subcommands | the built-in one, with the subcommands of both |
/// | any other | any | the application's command |
///
/// So a command that a later version adds never hides one of yours. If you replace a command such as `cluster remove`,
/// accept its arguments, because error messages still recommend it.
///
/// `BuiltIn` is [`Command`](crate::cli::Command), [`OperatorCommand`](crate::cli::OperatorCommand), or an enum that
/// flattens both. `Merged` can be flattened too.
#[derive(Debug)]
pub enum Merged<Own, BuiltIn> {
    /// One of the application's commands.
    Own(Own),
    /// A built-in command that the application has not replaced.
    BuiltIn(BuiltIn),
}

impl<Own: Subcommand, BuiltIn: Subcommand> Subcommand for Merged<Own, BuiltIn> {
    fn augment_subcommands(parent: Command) -> Command {
        let own = Own::augment_subcommands(parent);
        with_subcommands(own, &tree::<BuiltIn>(), |own, built_in| merged(built_in, own)).share_target_flag()
    }

    fn augment_subcommands_for_update(parent: Command) -> Command {
        Self::augment_subcommands(parent)
    }

    fn has_subcommand(name: &str) -> bool {
        Own::has_subcommand(name) || BuiltIn::has_subcommand(name)
    }
}

impl<Own: Subcommand, BuiltIn: Subcommand> FromArgMatches for Merged<Own, BuiltIn> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        match is_own(&tree::<Own>(), &tree::<BuiltIn>(), matches) {
            true => Own::from_arg_matches(matches).map(Merged::Own),
            false => BuiltIn::from_arg_matches(matches).map(Merged::BuiltIn),
        }
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        if matches.subcommand().is_some() {
            *self = Self::from_arg_matches(matches)?;
        }
        Ok(())
    }
}

fn tree<Commands: Subcommand>() -> Command {
    Commands::augment_subcommands(Command::new("tree"))
}

/// Adds the subcommands of `other` after those of `base`. `combine` gets two with the same name, that of `base` first.
fn with_subcommands(base: Command, other: &Command, combine: fn(Command, Command) -> Command) -> Command {
    other.get_subcommands().cloned().fold(base, |base, added| {
        let name = added.get_name().to_owned();
        match named(&base, &name).map(Command::get_display_order) {
            Some(order) => base.mut_subcommand(name, |present| combine(present, added).display_order(order)),
            None => base.subcommand(added.display_order(Resettable::Reset)),
        }
    })
}

fn merged(built_in: Command, own: Command) -> Command {
    if extends(&own, &built_in) { with_subcommands(built_in, &own, merged) } else { own }
}

/// Whether `own` adds to the built-in command of the same name, instead of replacing it.
fn extends(own: &Command, built_in: &Command) -> bool {
    own.has_subcommands() && own.get_arguments().next().is_none() && built_in.has_subcommands()
}

/// Whether the application defines the command that `matches` selects below these two groups.
fn is_own(own: &Command, built_in: &Command, matches: &ArgMatches) -> bool {
    let Some((name, inner)) = matches.subcommand() else { return false };
    match (named(own, name), named(built_in, name)) {
        (Some(own), Some(built_in)) if extends(own, built_in) => is_own(own, built_in, inner),
        // A name that neither tree has is an external subcommand of the application.
        (own, built_in) => own.is_some() || built_in.is_none(),
    }
}

/// Unlike [`Command::find_subcommand`], this ignores aliases.
fn named<'a>(group: &'a Command, name: &str) -> Option<&'a Command> {
    group.get_subcommands().find(|command| command.get_name() == name)
}
