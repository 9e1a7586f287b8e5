//! Rejects a write that needs a function, collation, module or tokenizer which another member has not declared.
//!
//! Each member lists its declarations in its row. A row without a list counts as having all names.

use std::collections::{BTreeMap, BTreeSet};

use rusqlite::types::Type;
use rusqlite::{Connection, Error, Result};

use super::registrations::declared_names;
use super::unlisted_use::is_definition;
use super::{Suspects, mentions};
use crate::entry::AccessedTables;
use crate::sql::{Word, begins_with, words};

const HAS_COLUMN: &str =
    "SELECT EXISTS (SELECT 1 FROM sqlite_schema WHERE name = 'core_cluster_members' AND instr(sql, 'declarations'))";
const MEMBERS: &str = "SELECT name, declarations FROM core_cluster_members
    WHERE declarations IS NOT NULL AND role <> 'leaving' ORDER BY name";
const DEFINITIONS: &str = "SELECT type, sql FROM sqlite_schema WHERE tbl_name = ?1 COLLATE NOCASE AND sql IS NOT NULL";

/// The names that this process declares, with the members that do not.
#[derive(Default, PartialEq, Eq)]
pub(crate) struct MissingDeclarations(BTreeMap<String, Vec<String>>);

impl MissingDeclarations {
    pub fn read(connection: &Connection) -> Result<MissingDeclarations> {
        let (declared, mut missing) = (declared_names(), MissingDeclarations::default());
        if declared.is_empty() || !connection.query_row(HAS_COLUMN, [], |row| row.get(0))? {
            return Ok(missing);
        }
        let mut members = connection.prepare(MEMBERS)?;
        let mut rows = members.query([])?;
        while let Some(row) = rows.next()? {
            let theirs: BTreeSet<String> = serde_json::from_str(row.get_ref(1)?.as_str()?)
                .map_err(|error| Error::FromSqlConversionFailure(1, Type::Text, error.into()))?;
            for name in declared.difference(&theirs) {
                missing.0.entry(name.clone()).or_default().push(row.get(0)?);
            }
        }
        Ok(missing)
    }

    /// Why the statement `sql`, which SQLite has just compiled, must not be logged.
    pub fn rejection(
        &self,
        connection: &Connection,
        sql: &str,
        suspects: &Suspects,
        tables: &AccessedTables,
    ) -> Result<Option<String>> {
        if self.0.is_empty() {
            return Ok(None);
        }
        let statement = words(sql);
        // Dropping what uses a name is the way to stop needing it.
        let uses_schema = !begins_with(sql, &["DROP"]);
        for (name, members) in &self.0 {
            if suspects.functions.contains(name)
                || is_definition(&statement) && mentions::calls(&statement, name)
                || is_collation_or_tokenizer(&statement, name)
                || uses_schema && is_needed_by(connection, tables, name)?
            {
                let members = members.join(", ");
                return Ok(Some(format!(
                    "this write needs {name}, which the application does not declare on {members}; every member \
                     repeats each write, so first install a release that declares it on all members"
                )));
            }
        }
        Ok(None)
    }
}

/// Whether the stored definitions of the tables need `name` in a way that SQLite's authorizer does not report.
fn is_needed_by(connection: &Connection, tables: &AccessedTables, name: &str) -> Result<bool> {
    let mut definitions = connection.prepare(DEFINITIONS)?;
    for table in tables.reads.union(&tables.writes) {
        let (mut rows, mut is_stored) = (definitions.query([table])?, false);
        let is_written = tables.writes.contains(table);
        while let Some(row) = rows.next()? {
            is_stored = true;
            let definition = words(&String::from_utf8_lossy(row.get_ref(1)?.as_bytes()?));
            let is_named = is_collation_or_tokenizer(&definition, name);
            let is_needed = match row.get_ref(0)?.as_str()? {
                "index" => is_written && (is_named || mentions::calls(&definition, name)),
                "trigger" => is_written && is_named,
                "table" if mentions::generated_columns(&definition).any(|it| mentions::calls(it, name)) => true,
                _ => is_named || is_written && mentions::checks(&definition).any(|check| mentions::calls(check, name)),
            };
            if is_needed {
                return Ok(true);
            }
        }
        // A table-valued function.
        if !is_stored && table.eq_ignore_ascii_case(name) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn is_collation_or_tokenizer(words: &[Word], name: &str) -> bool {
    mentions::collations(words).any(|collation| collation == name)
        || mentions::virtual_table(words).1.iter().any(|tokenizer| tokenizer == name)
}
