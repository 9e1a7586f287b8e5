//! Parses flags that can also be set through environment variables.

use clap::{Command, Parser};

/// Like [`Parser::parse`], but treats an empty environment variable as unset, because files such as
/// `/etc/default/microclusterd` list variables without values.
#[must_use]
pub fn parse<P: Parser>() -> P {
    P::from_arg_matches(&without_empty(P::command()).get_matches()).unwrap_or_else(|error| error.exit())
}

fn without_empty(command: Command) -> Command {
    command.mut_args(|arg| {
        let value = arg.get_env().and_then(std::env::var_os);
        if value.is_some_and(|value| value.is_empty()) { arg.env(None::<&'static str>) } else { arg }
    })
}
