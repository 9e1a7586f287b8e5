//! `--target`: selects the member for a command that acts on one.
//!
//! Each such command has its own flag. A global one would collide with the flags of an application's commands. If the
//! application has a global `--target`, [that one takes its place](super::global_flags).

use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Args, Command, FromArgMatches};
use microcluster_client::{Client, Name, Server};

use crate::cli::terminal::output::note;

pub(crate) const ID: &str = "target";
/// The value name of an argument for which the shell offers the members.
pub(crate) const MEMBER: &str = "MEMBER";
/// A group with only the command's own flag, which an application's flag does not set.
const OWN: &str = "OwnTarget";

#[derive(Debug, Clone)]
pub struct Target {
    target: Option<Name>,
    is_own: bool,
}

/// Whether this is the flag of a [`Target`].
pub(crate) fn is_flag(argument: &Arg) -> bool {
    argument.get_id() == ID && argument.get_value_names().is_some_and(|names| names == [MEMBER])
}

impl Args for Target {
    fn augment_args(command: Command) -> Command {
        // A `String`, because an application's global flag of this name receives the value too.
        let parser = |text: &str| text.parse::<Name>().map(|name| name.to_string());
        let help = "Run the command on this member [default: the member that receives it]";
        command.arg(Arg::new(ID).long(ID).group(OWN).value_name(MEMBER).value_parser(parser).help(help))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Target::augment_args(command)
    }
}

impl FromArgMatches for Target {
    /// The value may come from an application's global flag. The default of a `String` is ignored, because it may be a
    /// placeholder such as `all`. So is a value of another type, such as a path.
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let invalid =
            |error| clap::Error::raw(ErrorKind::InvalidValue, format!("invalid value for --target: {error}\n"));
        let target = match (matches.try_get_one::<String>(ID), matches.try_get_one::<Name>(ID)) {
            (Ok(_), _) if matches.value_source(ID) == Some(ValueSource::DefaultValue) => None,
            (Ok(Some(text)), _) => Some(text.parse::<Name>().map_err(invalid)?),
            (_, Ok(name)) => name.cloned(),
            (_, Err(_)) => None,
        };
        Ok(Target { target, is_own: matches.try_contains_id(OWN).unwrap_or(false) })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        let new = Target::from_arg_matches(matches)?;
        if new.is_named() {
            *self = new;
        }
        Ok(())
    }
}

impl Target {
    pub(crate) fn is_named(&self) -> bool {
        self.target.is_some()
    }

    /// Whether the command's own flag has named the member. An application's global flag may be meant for other
    /// commands.
    pub(crate) fn is_named_for_command(&self) -> bool {
        self.is_own
    }

    /// A client whose requests all run on one member. A load balancer or a failover could otherwise spread them.
    pub(crate) async fn pinned(&self, client: &Client) -> anyhow::Result<Client> {
        if !self.is_arbitrary(client) {
            return Ok(self.if_named(client));
        }
        let name = client.status().await?.name.parse()?;
        self.announce(client, &name);
        Ok(client.on_member(name))
    }

    /// A client for the named member, or else for any member.
    pub(crate) fn if_named(&self, client: &Client) -> Client {
        self.target.clone().map_or_else(|| client.clone(), |name| client.on_member(name))
    }

    /// Says which member runs the command, unless the user has chosen it.
    pub(crate) fn announce(&self, client: &Client, member: &Name) {
        if self.is_arbitrary(client) {
            note(&format!("On the member {member}; --target selects another."));
        }
    }

    pub(crate) fn is_arbitrary(&self, client: &Client) -> bool {
        !self.is_named() && !matches!(client.server(), Server::Unix(_))
    }
}
