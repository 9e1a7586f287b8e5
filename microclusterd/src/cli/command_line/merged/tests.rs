//! A tool that extends, replaces and adds commands.

use std::assert_matches;

use clap::error::ErrorKind;
use clap::{CommandFactory, Parser, Subcommand};
use microcluster_client::Name;

use super::Merged;
use crate::cli::{self, OperatorCommand};

#[derive(Debug, Parser)]
struct Tool {
    #[command(flatten)]
    _context: cli::Context,
    #[arg(long, global = true)]
    target: Option<Name>,
    #[command(subcommand)]
    command: Merged<Own, BuiltIn>,
}

#[derive(Debug, Subcommand)]
enum BuiltIn {
    #[command(flatten)]
    Daemon(cli::Command),
    #[command(flatten)]
    Operator(OperatorCommand),
}

#[derive(Debug, PartialEq, Subcommand)]
enum Own {
    Hello,
    /// The application's own status
    Status,
    #[command(subcommand)]
    Cluster(Cluster),
    #[command(subcommand)]
    Users(Users),
    #[command(subcommand)]
    Backup(Audit),
    #[command(subcommand)]
    Events(Audit),
    Tokens {
        #[arg(long)]
        shop: String,
        #[command(subcommand)]
        command: Audit,
    },
}

#[derive(Debug, PartialEq, Subcommand)]
enum Cluster {
    #[command(alias = "evacuate")]
    Drain { name: String },
    Remove {
        #[arg(long)]
        wipe: bool,
    },
}

#[derive(Debug, PartialEq, Subcommand)]
enum Users {
    #[command(subcommand)]
    Sql(Audit),
}

#[derive(Debug, PartialEq, Subcommand)]
enum Audit {
    Audit,
}

fn parse(line: &str) -> Result<Tool, ErrorKind> {
    Tool::try_parse_from(["tool"].into_iter().chain(line.split(' '))).map_err(|error| error.kind())
}

#[test]
fn the_application_gets_the_commands_that_it_adds_or_replaces() {
    for (line, expected) in [
        ("hello", Own::Hello),
        ("status", Own::Status),
        ("cluster drain c2", Own::Cluster(Cluster::Drain { name: "c2".into() })),
        ("cluster --state-dir x evacuate list", Own::Cluster(Cluster::Drain { name: "list".into() })),
        ("cluster remove --wipe", Own::Cluster(Cluster::Remove { wipe: true })),
        ("users sql audit", Own::Users(Users::Sql(Audit::Audit))),
        ("backup audit", Own::Backup(Audit::Audit)),
        ("events audit", Own::Events(Audit::Audit)),
        ("tokens --shop a audit", Own::Tokens { shop: "a".into(), command: Audit::Audit }),
    ] {
        let command = parse(line).expect(line).command;
        assert_matches!(&command, Merged::Own(own) if *own == expected, "{line}: {command:?}");
    }
    for line in ["status --check", "cluster remove c2", "tokens list", "events"] {
        assert!(parse(line).is_err(), "{line} is replaced");
    }
    assert_eq!(parse("cluster drian").unwrap_err(), ErrorKind::InvalidSubcommand);
}

#[test]
fn the_other_built_in_commands_stay() {
    for line in ["cluster list", "cluster show drain", "waitready"] {
        let command = parse(line).expect(line).command;
        let Merged::BuiltIn(BuiltIn::Daemon(command)) = command else { panic!("{line}: {command:?}") };
        assert_matches!(command, cli::Command::Cluster(_) | cli::Command::Waitready(_), "{line}");
    }
    for line in ["users list", "users sql list", "backup file.db"] {
        let command = parse(line).expect(line).command;
        let Merged::BuiltIn(BuiltIn::Operator(command)) = command else { panic!("{line}: {command:?}") };
        assert_matches!(command, OperatorCommand::Users(_) | OperatorCommand::Backup(_), "{line}");
    }
    assert_eq!(parse("log --target c1").unwrap().target.unwrap(), "c1");
}

#[test]
fn the_help_has_each_command_once() {
    let mut tool = Tool::command();
    tool.build();
    let help = tool.render_help().to_string();
    assert!(help.contains("The application's own status") && !help.contains("Show cluster health"), "{help}");
    assert_eq!(help.matches("Manage cluster members").count(), 1, "{help}");
    let help = tool.find_subcommand_mut("cluster").unwrap().render_help().to_string();
    let position = |name: &str| help.find(&format!("\n  {name}")).unwrap_or_else(|| panic!("{name} in {help}"));
    assert!(["list", "remove", "edit", "drain"].map(position).is_sorted(), "{help}");
}
