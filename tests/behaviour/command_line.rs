//! The probe's command-line tool, which embeds the commands of `microctl`, and a flag of the application's own.
//!
//! With `PROBE_TOOL=cli` or `PROBE_TOOL=clap`, the probe is the tool, and uses that parser. `PROBE_FLAG` describes the
//! own flag of the tool or the daemon, such as `{"long": "force", "short": "f", "kind": "switch"}`.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Arg, ArgAction, ArgMatches, Args, FromArgMatches, Parser, Subcommand, value_parser};
use microcluster::client::Name;
use microclusterd::cli;
use serde::Deserialize;

#[derive(Parser)]
struct Tool {
    #[command(flatten)]
    context: cli::Context,
    #[command(flatten)]
    own: OwnFlag,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    Own,
    Query(cli::Query),
    #[command(flatten)]
    Cluster(cli::Command),
    #[command(flatten)]
    Operator(cli::OperatorCommand),
}

pub fn tool(parser: &str) -> ExitCode {
    let Tool { context, own, command } = if parser == "clap" { Tool::parse() } else { cli::parse() };
    own.print();
    cli::block_on(async move {
        match command {
            Command::Own => Ok(()),
            Command::Query(query) => query.run(&context).await,
            Command::Cluster(command) => command.run(&context).await,
            Command::Operator(command) => command.run(&context).await,
        }
    })
}

/// The value of the global flag that `PROBE_FLAG` describes. Its ID is that of a derived parser's field.
pub struct OwnFlag(Option<String>);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Description {
    long: String,
    short: Option<char>,
    kind: Kind,
    default: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Kind {
    Text,
    Name,
    Path,
    Number,
    Switch,
    /// As clap's builder API makes it: the action implies the type.
    BuiltSwitch,
}

impl OwnFlag {
    pub fn print(&self) {
        println!("own flag: {}", self.0.as_deref().unwrap_or("none"));
    }
}

impl Args for OwnFlag {
    fn augment_args(command: clap::Command) -> clap::Command {
        let Some(flag) = Description::from_environment() else { return command };
        let argument = Arg::new(flag.id()).long(&*flag.long.leak()).short(flag.short).global(true);
        let argument = argument.default_value(flag.default.map(|text| &*text.leak()));
        command.arg(match flag.kind {
            Kind::Text => argument.value_parser(value_parser!(String)),
            Kind::Name => argument.value_parser(value_parser!(Name)),
            Kind::Path => argument.value_parser(value_parser!(PathBuf)),
            Kind::Number => argument.value_parser(value_parser!(u64)),
            Kind::Switch => argument.action(ArgAction::SetTrue).value_parser(value_parser!(bool)),
            Kind::BuiltSwitch => argument.action(ArgAction::SetTrue),
        })
    }

    fn augment_args_for_update(command: clap::Command) -> clap::Command {
        OwnFlag::augment_args(command)
    }
}

impl FromArgMatches for OwnFlag {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        Ok(OwnFlag(Description::from_environment().and_then(|flag| match flag.kind {
            Kind::Text => matches.get_one::<String>(flag.id()).cloned(),
            Kind::Name => matches.get_one::<Name>(flag.id()).map(Name::to_string),
            Kind::Path => matches.get_one::<PathBuf>(flag.id()).map(|path| path.display().to_string()),
            Kind::Number => matches.get_one::<u64>(flag.id()).map(u64::to_string),
            Kind::Switch | Kind::BuiltSwitch => Some(matches.get_flag(flag.id()).to_string()),
        })))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        OwnFlag::from_arg_matches(matches).map(|new| *self = new)
    }
}

impl Description {
    fn from_environment() -> Option<Description> {
        let text = std::env::var("PROBE_FLAG").ok()?;
        Some(serde_json::from_str(&text).expect("the scenarios pass a valid PROBE_FLAG"))
    }

    /// The ID that clap derives from the name of a field.
    fn id(&self) -> &'static str {
        self.long.replace('-', "_").leak()
    }
}
