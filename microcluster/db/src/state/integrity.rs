//! Runs SQLite's integrity check, and sorts its findings by what they prove.
//!
//! Ordinary SQL can cause findings, and so can a new version of SQLite that computes an indexed expression differently.
//! SQLite reports findings only as text, so tests pin the phrases that this module relies on.

use std::collections::BTreeSet;

use rusqlite::Connection;
use serde::{Deserialize, Serialize};

use super::execution::executor::cut;
use super::work_unit::{self, attempt, without_depth_limit};
use crate::entry::{is_corruption, is_local_fault};

/// Starts the report on B-trees and free pages.
const STRUCTURE: &str = "*** in database main ***";
const DUPLICATES: &str = "non-unique entry in index ";
const KEY_ORDER: &str = "row not in PRIMARY KEY order for ";
/// Each is followed by the name of an index.
const INDEX_PHRASES: [&str; 4] =
    ["wrong # of entries in index ", " missing from index ", " values differ from index ", " of index "];
const WARNINGS_MAX: usize = 10;

/// The result of an integrity check. Part of the peer protocol.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Findings {
    /// The version of SQLite that ran the check.
    pub sqlite: i32,
    /// A fault in the structure of the file, which no SQL can cause.
    pub structural: Option<String>,
    /// These are corruption only if a comparable replica lacks them.
    pub mismatches: BTreeSet<Mismatch>,
    /// The tables that SQLite cannot check, for example because their schema calls an unknown function.
    pub unchecked: BTreeSet<String>,
    /// The first other findings, such as violated constraints and outdated full-text indexes.
    pub warnings: BTreeSet<String>,
}

/// A finding about the named index or table.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, thiserror::Error)]
pub enum Mismatch {
    #[error("index {0} does not match its table")]
    Index(String),
    #[error("unique index {0} has duplicate keys")]
    Duplicates(String),
    #[error("table {0} or one of its indexes has misplaced or unreadable rows")]
    Rows(String),
}

impl Findings {
    /// Checks the whole file.
    ///
    /// # Errors
    /// If a page cannot be read or does not match its checksum, or memory is short.
    pub(crate) fn of_file(connection: &Connection) -> rusqlite::Result<Findings> {
        let mut findings = Findings::new();
        // Without a limit, so that many harmless findings cannot hide another.
        if findings.run(connection, &i32::MAX)?.is_some() && findings.structural.is_none() {
            // One table that cannot be checked stops the whole check.
            for table in table_names(connection)? {
                findings.add_table(connection, &table)?;
            }
        }
        Ok(findings)
    }

    /// Checks one table and its indexes.
    pub(crate) fn of_table(connection: &Connection, table: &str) -> rusqlite::Result<Findings> {
        let mut findings = Findings::new();
        findings.add_table(connection, table).map(|()| findings)
    }

    /// The worst finding that may be corruption.
    pub(crate) fn suspicion(&self) -> Option<String> {
        self.structural.clone().or_else(|| self.mismatches.first().map(ToString::to_string))
    }

    /// A mismatch that the same check has not found in `other`, a replica at the same log index.
    pub(crate) fn mismatch_absent_from<'a>(&'a self, other: &'a Findings) -> Option<&'a Mismatch> {
        let is_comparable =
            self.sqlite == other.sqlite && other.structural.is_none() && other.unchecked.is_subset(&self.unchecked);
        self.mismatches.difference(&other.mismatches).next().filter(|_| is_comparable)
    }

    /// The findings of a replica that is not corrupt, for an operator.
    pub fn summary(&self) -> Option<String> {
        let unchecked = self.unchecked.iter().map(|table| format!("SQLite cannot check table {table}"));
        let all = self.mismatches.iter().map(ToString::to_string).chain(self.warnings.clone()).chain(unchecked);
        Some(all.take(WARNINGS_MAX).collect::<Vec<_>>().join("; ")).filter(|summary| !summary.is_empty())
    }

    fn new() -> Findings {
        Findings { sqlite: rusqlite::version_number(), ..Findings::default() }
    }

    fn add_table(&mut self, connection: &Connection, table: &str) -> rusqlite::Result<()> {
        match self.run(connection, &table)? {
            Some(error) if is_corruption(&error) => _ = self.mismatches.insert(Mismatch::Rows(table.to_owned())),
            Some(_) => _ = self.unchecked.insert(table.to_owned()),
            None => {}
        }
        Ok(())
    }

    /// Returns the error with which the content of the file has stopped the check.
    fn run(
        &mut self,
        connection: &Connection,
        argument: &dyn rusqlite::ToSql,
    ) -> rusqlite::Result<Option<rusqlite::Error>> {
        let add = |row: &rusqlite::Row<'_>| {
            self.add(&String::from_utf8_lossy(row.get_ref(0)?.as_bytes()?));
            Ok(())
        };
        let check = || without_depth_limit(|| connection.pragma(None, "integrity_check", argument, add));
        // SQLite reports a failed read as a finding, so a work unit or an attempt has to notice the fault.
        let ran = if work_unit::is_watched() { check() } else { attempt(check) };
        match work_unit::check_running().and(ran) {
            Err(error) if is_local_fault(&error) => Err(error),
            ran => Ok(ran.err()),
        }
    }

    fn add(&mut self, line: &str) {
        if let Some(report) = line.strip_prefix(STRUCTURE) {
            let first = report.trim_start().lines().next().unwrap_or_default();
            self.structural.get_or_insert_with(|| format!("SQLite's integrity check fails ({first})"));
        } else if let Some(index) = line.strip_prefix(DUPLICATES) {
            self.mismatches.insert(Mismatch::Duplicates(index.to_owned()));
        } else if let Some(table) = line.strip_prefix(KEY_ORDER) {
            self.mismatches.insert(Mismatch::Rows(table.to_owned()));
        } else if let Some((_, index)) = INDEX_PHRASES.iter().find_map(|phrase| line.split_once(phrase)) {
            self.mismatches.insert(Mismatch::Index(index.to_owned()));
        } else if line != "ok" && self.warnings.len() < WARNINGS_MAX {
            self.warnings.insert(cut(line.to_owned()));
        }
    }
}

/// The tables that store rows, including SQLite's own and those behind virtual tables.
pub(crate) fn table_names(connection: &Connection) -> rusqlite::Result<Vec<String>> {
    let sql = "SELECT name FROM sqlite_schema WHERE type = 'table' AND rootpage > 0 ORDER BY name";
    connection.prepare(sql)?.query_map([], |row| row.get(0))?.collect()
}
