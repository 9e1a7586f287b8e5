//! Finds the access that a restore would bring back, such as a deleted service account or role binding.
//!
//! That also covers the Secrets that tokens may be bound to, roles other than the built-in ones, and whatever
//! `Module::access_query` names. An undo needs `--accept-access` only for access that was revoked after the restore.

use std::collections::BTreeSet;

use microcluster_client::Fingerprint;
use rusqlite::Connection;
use rusqlite::types::ValueRef;

/// How many grants the error of a restore names.
const NAMED_MAX: usize = 50;

/// Rows of access queries: a description, and a value that changes with the access.
#[derive(Debug, Default)]
pub(in crate::modules::backup) struct AccessRows(Vec<(String, String)>);

impl AccessRows {
    /// Runs the queries. A query whose tables do not exist in this database has no rows.
    pub fn read(db: &Connection, queries: &[impl AsRef<str>]) -> rusqlite::Result<AccessRows> {
        let is_invalid = |error: &rusqlite::Error| {
            matches!(error, rusqlite::Error::SqlInputError { .. })
                || error.sqlite_error_code() == Some(rusqlite::ErrorCode::Unknown)
        };
        let mut access = Vec::new();
        for sql in queries.iter().map(AsRef::<str>::as_ref) {
            match db.prepare(sql) {
                Ok(mut query) => {
                    let row = |row: &rusqlite::Row<'_>| {
                        Ok((describe(row.get_ref(0)?, sql), format!("{:?}", row.get_ref(1)?)))
                    };
                    access.extend(query.query_map([], row)?.collect::<rusqlite::Result<Vec<_>>>()?);
                }
                Err(error) if !is_invalid(&error) => return Err(error),
                // SQLite has no code for this error.
                Err(error) if error.to_string().contains("no such table") => {}
                // The tables have other columns before a migration, and can grant anything.
                Err(_) => access.push((format!("whatever `{sql}` finds after the missing migrations"), String::new())),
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
