//! The releases of `evolving-daemon`, an application whose SQL functions and migrations a test chooses.

pub mod shop;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{Daemon, binary};

/// One release of the application.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Release {
    /// The application's version.
    pub version: u32,
    /// The declared SQL functions by name. `f/2` is an overload that ignores its second argument.
    pub functions: BTreeMap<String, Function>,
    /// The migrations, oldest first.
    pub migrations: Vec<Migration>,
    /// Whether it serves before its new migrations are applied.
    pub serves_older_schemas: bool,
}

/// An SQL function of one integer, which fails for a negative one.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Function {
    /// Added to the argument.
    pub offset: i64,
    /// Part of the error message.
    pub wording: u32,
}

/// An entry of the list of migrations.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Migration {
    /// Its script.
    pub sql: String,
    /// How many numbers it takes.
    pub span: u64,
    /// The IDs of the changes that it accepts.
    pub accepted_changes: Vec<String>,
}

impl Release {
    /// A release with only these migrations.
    #[must_use]
    pub fn of(scripts: &[&str]) -> Release {
        let migration = |sql: &&str| Migration { sql: (*sql).to_owned(), span: 1, accepted_changes: Vec::new() };
        Release { migrations: scripts.iter().map(migration).collect(), ..Release::default() }
    }

    /// Makes the daemon run this release from its next start on.
    pub fn install(&self, daemon: &mut Daemon) {
        daemon.run_program(binary("evolving-daemon"));
        daemon.arguments(["--release", &serde_json::to_string(self).expect("JSON")]);
    }
}

/// The IDs that a message proposes for `SchemaUpdate::accept_change`.
#[must_use]
pub fn change_ids(message: &str) -> Vec<String> {
    message.split("accept_change(\"").skip(1).filter_map(|rest| Some(rest.split_once('"')?.0.to_owned())).collect()
}
