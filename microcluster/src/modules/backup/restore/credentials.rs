//! Keeps a module's credentials with their cluster during a restore.
//!
//! The member that runs the restore writes the cluster's current rows into the file before it distributes the file.
//! They can change after that, so the log entry carries them over again, as a [`HeldTable`].

use std::collections::BTreeSet;
use std::path::Path;

use rusqlite::Connection;

use crate::application::CredentialTable;
use crate::db::{HeldTable, Level, Statement, identifier, level};

/// The rows of a credential table.
#[derive(Debug)]
pub(super) struct Rows {
    table: String,
    /// Quoted names; empty if the table does not exist.
    columns: Vec<String>,
    /// SQL literals.
    values: Vec<Vec<String>>,
    /// What a restore has to hold.
    held: Option<HeldTable>,
}

/// The result of [`replace_rows`].
#[derive(Debug, Default)]
pub(super) struct Replaced {
    /// For the restore's log entry.
    pub statements: Vec<Statement>,
    /// Whether some rows go back only after the file's missing migrations.
    pub awaits_migrations: bool,
    /// Tables whose current rows are lost, because the file predates the table.
    pub dropped: Vec<String>,
    pub warnings: Vec<String>,
}

impl Rows {
    pub fn of_cluster(db: &Connection, table: &CredentialTable) -> rusqlite::Result<Rows> {
        let held = match HeldTable::all(db)?.into_iter().find(|held| held.table == table.name) {
            None => HeldTable::of(db, &table.name, &table.kind, &level(db)?)?,
            // The previous restore still waits for its migrations.
            held => held,
        };
        Ok(Rows { held, ..Rows::read(db, &table.name)? })
    }

    fn read(db: &Connection, table: &str) -> rusqlite::Result<Rows> {
        let mut names = db.prepare("SELECT name FROM pragma_table_info(?1)")?;
        let columns: Vec<String> =
            names.query_map([table], |row| Ok(identifier(&row.get::<_, String>(0)?)))?.collect::<Result<_, _>>()?;
        let mut values = Vec::new();
        if !columns.is_empty() {
            let literals: Vec<String> = columns.iter().map(|column| format!("quote({column})")).collect();
            let mut select = db.prepare(&format!("SELECT {} FROM {}", literals.join(", "), identifier(table)))?;
            let row = |row: &rusqlite::Row<'_>| (0..columns.len()).map(|index| row.get(index)).collect();
            values = select.query_map([], row)?.collect::<Result<_, _>>()?;
        }
        Ok(Rows { table: table.to_owned(), columns, values, held: None })
    }

    /// The list of the columns that the other schema has too, and each row's list of their values.
    fn shared_with(&self, other: &Rows) -> (String, Vec<String>) {
        let mut shared: Vec<usize> = (0..self.columns.len()).collect();
        shared.retain(|&index| other.columns.contains(&self.columns[index]));
        shared.sort_by_key(|&index| &self.columns[index]);
        let list = |row: &Vec<String>| shared.iter().map(|&index| row[index].as_str()).collect::<Vec<_>>().join(", ");
        (list(&self.columns), self.values.iter().map(list).collect())
    }
}

/// Replaces the rows of the credential tables in the file with the cluster's current ones.
pub(super) fn replace_rows(file: &Path, current: &[Rows], file_level: &Level) -> rusqlite::Result<Replaced> {
    let db = Connection::open(file)?;
    db.execute_batch("PRAGMA foreign_keys = OFF; PRAGMA secure_delete = ON; PRAGMA synchronous = OFF; BEGIN")?;
    let mut replaced = Replaced::default();
    for rows in current {
        let name = &rows.table;
        let table = identifier(name);
        let old = Rows::read(&db, name)?;
        let held = rows.held.as_ref();
        let is_deferred = held.is_some_and(|held| held.version_in(file_level) < held.version);
        replaced.awaits_migrations |= is_deferred;
        if let Some(held) = held {
            held.request_in(&db)?;
            replaced.statements.extend(if is_deferred { Vec::new() } else { held.put_back(&db)? });
        }
        if old.columns.is_empty() {
            if !rows.values.is_empty() && !is_deferred {
                replaced.dropped.push(name.clone());
                replaced.warnings.push(format!("the file has no table {name}, so the credentials in it are revoked"));
            }
            continue;
        }
        let (columns, kept) = rows.shared_with(&old);
        let known: BTreeSet<&String> = kept.iter().collect();
        let skipped = old.shared_with(rows).1.iter().filter(|row| !known.contains(row)).count();
        if skipped > 0 {
            replaced.warnings.push(format!(
                "{skipped} of the credentials in table {name} were not restored, because they have been revoked or \
                 changed, or belong to another cluster; `microctl init --restore FILE --keep users` takes them over"
            ));
        }
        db.execute_batch(&format!("DELETE FROM {table}"))?;
        // The held rows replace these, which only serve the access queries.
        for values in kept.iter().filter(|_| !columns.is_empty()) {
            db.execute_batch(&format!("INSERT OR IGNORE INTO {table} ({columns}) VALUES ({values})"))?;
        }
    }
    db.execute_batch("COMMIT")?;
    Ok(replaced)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::db::AsInternal;
    use crate::db::{Consistency, RestoreParameters};
    use microcluster_db::internal::harness::Cluster;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_credential_that_is_revoked_during_a_restore_stays_revoked() {
        let cluster = Cluster::new(1).await;
        let db = cluster.db(1);
        let current = "CREATE TABLE keys(name TEXT PRIMARY KEY, key BLOB, added_later);
            INSERT INTO keys VALUES ('kept', x'01', 1), ('revoked during', NULL, 2)";
        db.sql(current, vec![], Consistency::Linearizable).await.unwrap();
        let file = db.internal().restore_file();
        let old =
            "CREATE TABLE keys(name TEXT PRIMARY KEY, key BLOB); INSERT INTO keys VALUES ('revoked before', x'03')";
        Connection::open(file.path()).unwrap().execute_batch(old).unwrap();
        let read = |db: &Connection| {
            let table = CredentialTable { name: "keys".to_owned(), kind: "external".to_owned() };
            Ok((Rows::of_cluster(db, &table)?, level(db)?))
        };
        let (rows, file_level) = db.read(Consistency::Linearizable, read).await.unwrap();
        let Replaced { statements, .. } = replace_rows(&file.path(), &[rows], &file_level).unwrap();

        db.execute("DELETE FROM keys WHERE name = 'revoked during'", ()).await.unwrap();
        let restore_parameters =
            RestoreParameters { file: 0, schema: Vec::new(), counters: Vec::new(), then: statements };
        db.internal().restore(file, restore_parameters, |_| ()).await.unwrap();
        let names = db.query(Consistency::Linearizable, "SELECT name || hex(key) FROM keys", (), |row| row.get(0));
        let names: Vec<String> = names.await.unwrap();
        assert_eq!(names, ["kept01"]);
    }
}
