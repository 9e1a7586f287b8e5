//! Classifies and validates SQL statements before they are sent to the daemon.

use std::fmt;

use anyhow::bail;
use microcluster_client::sql::statements;
use microcluster_client::sql::tokens::{tokens, unquoted};
use microcluster_db::internal::Pragma;

use super::IMPORT_ADVICE;

/// The kind of a statement in a long text.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum StatementClass {
    Begin,
    Commit,
    /// Rolls a transaction back.
    Rollback,
    /// Changes a setting for the statements after this one.
    Setting(Setting),
    /// Writes the schema's own table, as dumps of `sqlite3` do to create virtual tables.
    Schema,
    Other,
}

/// A setting that a text may switch on or off for its next statements.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Setting {
    pub name: &'static str,
    pub is_on: bool,
}

/// The settings with their defaults.
const SETTINGS: [Setting; 4] = [
    Setting { name: "foreign_keys", is_on: true },
    Setting { name: "writable_schema", is_on: false },
    Setting { name: "legacy_alter_table", is_on: false },
    Setting { name: "ignore_check_constraints", is_on: false },
];

impl Setting {
    pub fn is_default(&self) -> bool {
        SETTINGS.contains(self)
    }
}

impl fmt::Display for Setting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PRAGMA {}={};", self.name, if self.is_on { "ON" } else { "OFF" })
    }
}

/// Finds the kind of a statement by its first words.
pub(super) fn kind(statement: &str) -> StatementClass {
    let mut words = tokens(statement).map(|(_, token)| token.to_ascii_lowercase());
    let mut next = || words.next().unwrap_or_default();
    let is_schema = |table: String| matches!(unquoted(&table).as_deref(), Some("sqlite_schema" | "sqlite_master"));
    match next().as_str() {
        "begin" => StatementClass::Begin,
        "commit" | "end" => StatementClass::Commit,
        "rollback" => StatementClass::Rollback,
        "insert" if next() == "into" && is_schema(next()) => StatementClass::Schema,
        "pragma" => setting(statement).map_or(StatementClass::Other, StatementClass::Setting),
        _ => StatementClass::Other,
    }
}

fn setting(statement: &str) -> Option<Setting> {
    let pragma = Pragma::parse(statement)?;
    let known = SETTINGS.iter().find(|known| known.name.eq_ignore_ascii_case(&pragma.name))?;
    Some(Setting { name: known.name, is_on: pragma.is_on()? })
}

/// Rejects commands of `sqlite3`, and statements with a NUL byte, where SQLite stops reading. The error names the line.
pub(super) fn reject_invalid(statement: &str, line: usize) -> anyhow::Result<()> {
    if statement.starts_with('.') {
        let command = statement.split_whitespace().next().unwrap_or_default();
        let advice = if command == ".import" { IMPORT_ADVICE } else { "remove the line" };
        bail!("line {line}: {command} is a command of the sqlite3 shell, not SQL; {advice}");
    }
    if let Some(at) = statement.find('\0') {
        let line = line + statement[..at].matches('\n').count();
        bail!(
            "line {line}: a NUL byte in a statement would make SQLite stop reading; use char(0) instead, or save the \
             file as UTF-8"
        );
    }
    Ok(())
}

/// Like [`reject_invalid`], for all statements of a text. Also rejects a truncated dump.
pub(super) fn reject_invalid_in(text: &str) -> anyhow::Result<()> {
    let mut completeness = Completeness::default();
    for statement in statements(text) {
        reject_invalid(statement.text, statement.line)?;
        completeness.note(&kind(statement.text), statement.line)?;
    }
    completeness.check()
}

/// Detects a truncated dump by its missing `COMMIT`.
#[derive(Debug, Default)]
pub(super) struct Completeness {
    /// The line of the `BEGIN` that has no `COMMIT` yet.
    begin: Option<usize>,
    /// The line on which the last statement starts.
    last: usize,
}

impl Completeness {
    pub fn note(&mut self, kind: &StatementClass, line: usize) -> anyhow::Result<()> {
        match kind {
            StatementClass::Begin => {
                // A complete dump may follow a truncated one.
                self.check()?;
                self.begin = Some(line);
            }
            StatementClass::Commit | StatementClass::Rollback => self.begin = None,
            _ => {}
        }
        self.last = line;
        Ok(())
    }

    /// Fails if a transaction is open.
    pub fn check(&self) -> anyhow::Result<()> {
        let Completeness { begin: Some(begin), last } = self else { return Ok(()) };
        bail!(
            "line {last}: the script is truncated here, or a quote is missing: the BEGIN on line {begin} has no COMMIT"
        )
    }
}

#[cfg(test)]
mod tests {
    use microcluster_client::sql::tokens::begins_with;

    use super::*;

    #[test]
    fn the_first_words_decide_the_kind() {
        for text in ["BEGIN TRANSACTION;", "begin;", "COMMIT", "END TRANSACTION;", "BEGIN/**/;"] {
            let is_begin = begins_with(text, &["BEGIN"]);
            assert_eq!(kind(text), if is_begin { StatementClass::Begin } else { StatementClass::Commit }, "{text}");
        }
        assert_eq!(kind("ROLLBACK; "), StatementClass::Rollback);
        for text in ["INSERT INTO sqlite_schema(type) VALUES ('x');", "insert into \"sqlite_master\" values (1);"] {
            assert_eq!(kind(text), StatementClass::Schema, "{text}");
        }
        for (text, setting, is_default) in [
            ("PRAGMA foreign_keys=OFF;", "PRAGMA foreign_keys=OFF;", false),
            ("pragma main.foreign_keys = 0", "PRAGMA foreign_keys=OFF;", false),
            ("PRAGMA foreign_keys = /* not on */ OFF;", "PRAGMA foreign_keys=OFF;", false),
            ("PRAGMA /* a */ foreign_keys(1);", "PRAGMA foreign_keys=ON;", true),
            ("PRAGMA writable_schema=ON;", "PRAGMA writable_schema=ON;", false),
            ("PRAGMA legacy_alter_table='no';", "PRAGMA legacy_alter_table=OFF;", true),
        ] {
            let StatementClass::Setting(found) = kind(text) else { panic!("{text}") };
            assert_eq!((found.to_string().as_str(), found.is_default()), (setting, is_default), "{text}");
        }
        for text in [
            "SELECT 1;",
            "PRAGMA foreign_keys;",
            "PRAGMA user_version=3;",
            "INSERT INTO t VALUES (1);",
            "",
            "('end')",
            "beginning",
        ] {
            assert_eq!(kind(text), StatementClass::Other, "{text}");
        }
    }

    #[test]
    fn rejections_name_the_line() {
        let rejected =
            |text: &str| reject_invalid_in(text).map_err(|error| error.to_string()).err().unwrap_or_default();
        assert!(
            rejected("SELECT 1;\n\n.mode csv\nSELECT 2;")
                .starts_with("line 3: .mode is a command of the sqlite3 shell")
        );
        assert!(rejected(".import people.csv people").contains("--import FILE TABLE"));
        assert!(rejected("SELECT 1;\nSELECT\n'\0';").starts_with("line 3: a NUL byte"));
        assert_eq!(rejected("SELECT .5;\n\0\n-- .mode\n"), "");
    }
}
