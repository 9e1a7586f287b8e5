//! Keeps a foreign key to an `fts5vocab` table from making replicas diverge.
//!
//! SQLite learns the primary key of such a table when a connection first uses it. Until then, the foreign key is a
//! mismatch. Afterwards it accepts NULL, and other values report corruption, because the primary key has no B-tree.
//!
//! The first run of a write therefore rejects a new key. Stored schemas, backups and migrations cannot be edited, so
//! they may have one. Members then apply every write on a new connection, until the key is gone.

use rusqlite::Connection;

use super::{Executor, Stop};
use crate::entry::Scope;
use crate::sql::{Verb, contains};
use crate::state::execution::determinism::Hazard;
use crate::state::operation;

const REJECTION: &str = "a foreign key cannot reference an fts5vocab table, because SQLite cannot enforce it; remove \
     the REFERENCES clause, or reference an ordinary table";

/// The tables with a foreign key to an `fts5vocab` table.
pub(crate) fn children(connection: &Connection) -> rusqlite::Result<Vec<String>> {
    // This order of the joins runs no pragma in a schema without such a table.
    let sql = "SELECT DISTINCT child.name FROM main.sqlite_schema AS parent
        CROSS JOIN main.sqlite_schema AS child CROSS JOIN pragma_foreign_key_list(child.name, 'main') AS key
        WHERE parent.rootpage = 0 AND parent.type = 'table' AND instr(lower(parent.sql), 'fts5vocab')
            AND child.type = 'table' AND instr(lower(child.sql), 'references')
            AND key.\"table\" = parent.name COLLATE NOCASE";
    let name = |row: &rusqlite::Row<'_>| Ok(String::from_utf8_lossy(row.get_ref(0)?.as_bytes()?).into_owned());
    connection.prepare(sql)?.query_map([], name)?.collect()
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
        if self.scope.get() == Scope::User && operation::is_first_run() {
            self.keep_hazard(Hazard::Random(REJECTION.to_owned()));
            return Err(Stop::refused(REJECTION));
        }
        self.keep_hazard(Hazard::ConnectionState);
        Ok(())
    }
}
