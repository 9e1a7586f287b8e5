//! Finds the access that a restore would bring back, such as a deleted service account or role binding.
//!
//! That also covers the Secrets that tokens may be bound to, roles other than the built-in ones, and whatever
//! `Module::access_query` names. An undo needs `--accept-access` only for access that was revoked after the restore.

use std::collections::BTreeSet;

use microcluster_client::Fingerprint;
use rusqlite::Connection;
use rusqlite::types::ValueRef;

use crate::application::AccessQuery;
use crate::db::Level;

/// How many grants the error of a restore names.
const NAMED_MAX: usize = 50;

/// Rows of access queries: a description, and a value that changes with the access.
#[derive(Debug, Default)]
pub(in crate::modules::backup) struct AccessRows(Vec<(String, String)>);

/// The result of one query.
enum Outcome {
    Rows(Vec<(String, String)>),
    NoTable,
    /// The tables exist, but have other columns.
    Invalid,
}

impl AccessRows {
    /// Runs queries of the cluster's own tables, which keep their names. A missing table has no rows.
    pub fn read(db: &Connection, queries: &[&str]) -> rusqlite::Result<AccessRows> {
        let mut access = Vec::new();
        for sql in queries {
            match run(db, sql)? {
                Outcome::Rows(rows) => access.extend(rows),
                Outcome::NoTable => {}
                Outcome::Invalid => access.push(unknown(sql)),
            }
        }
        Ok(AccessRows(access))
    }

    /// The access that the modules' tables in a file grant. A query that fails before the missing migrations can find
    /// anything after them, even if its table is missing: a migration can rename a table, or add a view.
    pub fn of_file(file: &Connection, queries: &[AccessQuery], level: &Level) -> rusqlite::Result<AccessRows> {
        let mut access = Vec::new();
        for query in queries {
            let has_module = level.all_kinds().any(|(kind, version)| kind == query.kind && version > 0);
            match run(file, &query.sql)? {
                Outcome::Rows(rows) => access.extend(rows),
                Outcome::NoTable if query.starts_empty || !has_module => {}
                Outcome::NoTable | Outcome::Invalid => access.push(unknown(&query.sql)),
            }
        }
        Ok(AccessRows(access))
    }

    /// The access that the modules are known to grant now. A query that fails, as during an upgrade, has no rows, so
    /// that it does not cancel the same failure in the file.
    pub fn of_cluster(db: &Connection, queries: &[AccessQuery]) -> rusqlite::Result<AccessRows> {
        let mut access = Vec::new();
        for query in queries {
            if let Outcome::Rows(rows) = run(db, &query.sql)? {
                access.extend(rows);
            }
        }
        Ok(AccessRows(access))
    }

    pub fn append(&mut self, other: AccessRows) {
        self.0.extend(other.0);
    }

    /// The rows that `other` does not have.
    pub fn beyond(&self, other: &AccessRows) -> AccessRows {
        let other: BTreeSet<_> = other.0.iter().collect();
        AccessRows(self.0.iter().filter(|row| !other.contains(row)).cloned().collect())
    }

    pub fn descriptions(&self) -> Vec<String> {
        let mut descriptions: Vec<String> = self.0.iter().map(|(description, _)| description.clone()).collect();
        descriptions.dedup();
        descriptions
    }

    /// A line for each row, for [`AccessRows::reject_except`]. The values may be secret.
    pub fn digests(&self) -> Vec<String> {
        self.0.iter().map(digest).collect()
    }

    /// Fails if there is a row that is not among the lines of `digests`.
    pub fn reject_except(&self, digests: &str) -> Result<(), String> {
        let known: BTreeSet<&str> = digests.lines().collect();
        let others = self.0.iter().filter(|row| !known.contains(digest(row).as_str()));
        let mut named = AccessRows(others.cloned().collect()).descriptions();
        if named.len() > NAMED_MAX {
            let omitted = named.split_off(NAMED_MAX).len();
            named.push(format!("and {omitted} more"));
        }
        if named.is_empty() {
            Ok(())
        } else {
            Err(format!(
                "the restore would bring back access that the cluster does not grant now: {}. Nothing was changed. \
                 Repeat it with --accept-access, and then remove what should stay revoked",
                named.join(", ")
            ))
        }
    }
}

fn run(db: &Connection, sql: &str) -> rusqlite::Result<Outcome> {
    let is_invalid = |error: &rusqlite::Error| {
        matches!(error, rusqlite::Error::SqlInputError { .. })
            || error.sqlite_error_code() == Some(rusqlite::ErrorCode::Unknown)
    };
    let mut query = match db.prepare(sql) {
        Ok(query) => query,
        Err(error) if !is_invalid(&error) => return Err(error),
        // SQLite has no code for this error.
        Err(error) if error.to_string().contains("no such table") => return Ok(Outcome::NoTable),
        Err(_) => return Ok(Outcome::Invalid),
    };
    let row = |row: &rusqlite::Row<'_>| Ok((describe(row.get_ref(0)?, sql), format!("{:?}", row.get_ref(1)?)));
    let rows = query.query_map([], row)?.collect::<rusqlite::Result<Vec<_>>>()?;
    Ok(Outcome::Rows(rows))
}

/// Stands for the rows of a query that cannot run yet.
fn unknown(sql: &str) -> (String, String) {
    (format!("whatever `{sql}` finds after the missing migrations"), String::new())
}

/// Accepts any type, because an error here would make the backup impossible to restore.
fn describe(description: ValueRef<'_>, sql: &str) -> String {
    match description {
        ValueRef::Text(text) => String::from_utf8_lossy(text).into_owned(),
        ValueRef::Integer(number) => number.to_string(),
        _ => format!("a row of `{sql}` without a description"),
    }
}

fn digest((description, value): &(String, String)) -> String {
    format!("access {}", Fingerprint::of_der(format!("{description}\0{value}").as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Compares a file with a cluster whose tables the query cannot read either.
    fn check(schema: &str, version: u64, starts_empty: bool) -> Result<(), String> {
        let db = Connection::open_in_memory().unwrap();
        db.execute_batch(schema).unwrap();
        let queries =
            [AccessQuery { sql: "SELECT user, role FROM roles".to_owned(), kind: "external".to_owned(), starts_empty }];
        let file = AccessRows::of_file(&db, &queries, &Level { external: version, ..Level::default() }).unwrap();
        file.beyond(&AccessRows::of_cluster(&db, &queries).unwrap()).reject_except("")
    }

    #[test]
    fn a_missing_table_counts_as_access_unless_it_starts_empty_or_the_file_lacks_the_module() {
        assert!(check("CREATE TABLE former_name (user, role)", 1, false).unwrap_err().contains("FROM roles"));
        check("CREATE TABLE unrelated (id)", 0, false).unwrap();
        check("CREATE TABLE unrelated (id)", 1, true).unwrap();
    }

    #[test]
    fn a_query_that_fails_in_the_cluster_too_counts_as_access() {
        assert!(check("CREATE TABLE roles (user, former_name)", 1, true).unwrap_err().contains("FROM roles"));
    }

    #[test]
    fn a_table_that_the_query_cannot_read_counts_as_access_and_a_missing_one_does_not() {
        let db = Connection::open_in_memory().unwrap();
        let read = || AccessRows::read(&db, &["SELECT user, role FROM roles"]).unwrap().reject_except("");
        read().unwrap();
        db.execute_batch("CREATE TABLE roles (user, former_name)").unwrap();
        assert!(read().unwrap_err().to_string().contains("FROM roles"));
    }

    #[test]
    fn a_description_need_not_be_a_string() {
        let db = Connection::open_in_memory().unwrap();
        let access = AccessRows::read(&db, &["SELECT 7, 1", "SELECT NULL, 1"]).unwrap();
        assert_eq!(access.descriptions(), ["7", "a row of `SELECT NULL, 1` without a description"]);
    }
}
