//! Keeps a foreign key to an `fts5vocab` table from making replicas diverge.
//!
//! SQLite learns the primary key of such a table when a connection first uses it. Until then, the foreign key is a
//! mismatch. Afterwards it accepts NULL, and other values report corruption, because the primary key has no B-tree.
//!
//! The first run of a write therefore rejects a new key. Stored schemas, backups and migrations cannot be edited, so
//! they may have one. Members then apply every write on a new connection, until the key is gone.
//!
//! That is slow, so members warn at startup. To remove the key, drop the `fts5vocab` table, rebuild the referencing
//! table without the key, and create the `fts5vocab` table again. SQLite also lists the index of such a table only on a
//! connection that has used it, so a transaction that stores that list can commit other rows than it saw.

use rusqlite::Connection;

use super::{Executor, Stop};
use crate::entry::Scope;
use crate::sql::{Verb, contains, identifier};
use crate::state::execution::determinism::Hazard;
use crate::state::work_unit;

const REJECTION: &str = "a foreign key cannot reference an fts5vocab table, because SQLite cannot enforce it; remove \
     the REFERENCES clause, or reference an ordinary table";

/// The tables with a foreign key to an `fts5vocab` table.
pub(crate) fn children(connection: &Connection) -> rusqlite::Result<Vec<String>> {
    let text = |row: &rusqlite::Row<'_>, column: usize| -> rusqlite::Result<String> {
        Ok(String::from_utf8_lossy(row.get_ref(column)?.as_bytes()?).into_owned())
    };
    let tables = |condition: &str| -> rusqlite::Result<Vec<String>> {
        let sql = format!("SELECT name FROM main.sqlite_schema WHERE type = 'table' AND {condition}");
        connection.prepare(&sql)?.query_map([], |row| text(row, 0))?.collect()
    };
    let vocabularies = tables("rootpage = 0 AND instr(lower(sql), 'fts5vocab')")?;
    let mut children = Vec::new();
    if vocabularies.is_empty() {
        return Ok(children);
    }
    for table in tables("instr(lower(sql), 'references')")? {
        // Not the table-valued function, which a table of the same name can hide until its request ends.
        let mut keys = connection.prepare(&format!("PRAGMA main.foreign_key_list({})", identifier(&table)))?;
        let parents = keys.query_map([], |row| text(row, 2))?.collect::<rusqlite::Result<Vec<_>>>()?;
        if parents.iter().any(|parent| vocabularies.iter().any(|name| name.eq_ignore_ascii_case(parent))) {
            children.push(table);
        }
    }
    Ok(children)
}

/// Tells the operator how to remove the key of the table `child`.
pub(crate) fn warning(child: &str) -> String {
    format!(
        "table {child} has a foreign key to an fts5vocab table, which SQLite cannot enforce and which slows down all \
         writes; drop the fts5vocab table, rebuild {child} without the key, and create the fts5vocab table again"
    )
}

impl Executor {
    /// Called before a write. Notes the hazard if the schema already has such a key.
    pub(super) fn note_stored_vocabulary_keys(&self) -> rusqlite::Result<()> {
        if self.has_vocabulary_keys.get().is_none() {
            self.has_vocabulary_keys.set(Some(!self.as_engine(children)?.is_empty()));
        }
        if self.has_vocabulary_keys.get() == Some(true) {
            self.keep_hazard(Hazard::ConnectionState);
        }
        Ok(())
    }

    /// Called after each statement, because a request could use a key and then drop it.
    pub(super) fn check_new_vocabulary_keys(&self, sql: &str, verb: Verb) -> Result<(), Stop> {
        let may_add_first = verb == Verb::Define
            && self.has_vocabulary_keys.get() != Some(true)
            && ["references", "fts5vocab", "rename"].iter().any(|word| contains(sql, word));
        if !may_add_first || self.as_engine(children)?.is_empty() {
            return Ok(());
        }
        if self.scope.get() == Scope::User && work_unit::is_first_run() {
            self.keep_hazard(Hazard::Random(REJECTION.to_owned()));
            return Err(Stop::refused(REJECTION));
        }
        self.keep_hazard(Hazard::ConnectionState);
        Ok(())
    }
}
