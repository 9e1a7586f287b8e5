//! sqlx's own driver as the reference, in a process of `sqlx-reference`.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Command, Stdio};

use serde_json::{Value, json};

use crate::client::Client;

pub struct OwnDriver {
    process: Child,
    is_autocommit: bool,
}

impl OwnDriver {
    pub fn start() -> OwnDriver {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/sqlx-reference/target/debug/sqlx-reference");
        let process = Command::new(path).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        OwnDriver {
            process: process.unwrap_or_else(|error| panic!("build {path} first: {error}")),
            is_autocommit: true,
        }
    }

    fn send(&mut self, line: &str) -> Value {
        writeln!(self.process.stdin.as_mut().unwrap(), "{line}").unwrap();
        let response = BufReader::new(self.process.stdout.as_mut().unwrap()).lines().next().unwrap().unwrap();
        let observed: Value = serde_json::from_str(&response).unwrap();
        self.is_autocommit = observed["autocommit"] == true;
        observed
    }
}

impl Client for OwnDriver {
    async fn execute(&mut self, sql: &str, values: &[Value]) -> Value {
        self.send(&format!("{sql} <- {}", json!(values)))
    }

    async fn describe(&mut self, sql: &str) -> Value {
        self.send(&format!("describe {sql}"))
    }

    async fn batch(&mut self, statements: &[&str]) -> Value {
        self.send(&format!("batch {}", statements.join(" ;; ")))
    }

    async fn is_autocommit(&mut self) -> bool {
        self.is_autocommit
    }
}

impl Drop for OwnDriver {
    fn drop(&mut self) {
        // This closes the input, and the process exits.
        self.process.wait().unwrap();
    }
}
