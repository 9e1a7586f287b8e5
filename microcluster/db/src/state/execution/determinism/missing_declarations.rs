//! Rejects a write that needs a function, collation, module or tokenizer which another member has not declared, or that
//! calls a function with a number of arguments which another member does not define.
//!
//! Each member lists its declarations in its row. A row without a list counts as having all names.

use std::collections::BTreeMap;

use rusqlite::{Connection, Result};

use super::declarations::{Declaration, Declarations};
use super::mentions::is_collation_or_tokenizer;
use super::schema_needs::SchemaObject;
use super::unlisted_use::is_definition;
use super::{Suspects, mentions};
use crate::entry::AccessedTables;
use crate::sql::{Word, begins_with, contains, words};

const HAS_COLUMN: &str =
    "SELECT EXISTS (SELECT 1 FROM sqlite_schema WHERE name = 'core_cluster_members' AND instr(sql, 'declarations'))";
/// `*`, because the table may not have the column `arities` yet.
const MEMBERS: &str = "SELECT * FROM core_cluster_members WHERE role <> 'leaving' ORDER BY name";
const DEFINITIONS: &str = "SELECT type, sql FROM sqlite_schema WHERE tbl_name = ?1 COLLATE NOCASE AND sql IS NOT NULL";

/// The names that this process declares, each with the members that lack it or one of its overloads.
#[derive(Default, PartialEq, Eq)]
pub(crate) struct MissingDeclarations(BTreeMap<String, BTreeMap<String, Declarations>>);

impl MissingDeclarations {
    pub fn read(connection: &Connection) -> Result<MissingDeclarations> {
        let (declared, mut missing) = (Declarations::of_process()?, MissingDeclarations::default());
        if declared.names.is_empty() || !connection.query_row(HAS_COLUMN, [], |row| row.get(0))? {
            return Ok(missing);
        }
        let mut members = connection.prepare(MEMBERS)?;
        let mut rows = members.query([])?;
        while let Some(row) = rows.next()? {
            let Some(theirs) = Declarations::of_row(row)? else { continue };
            for Declaration { name, .. } in theirs.lacks(&declared) {
                missing.0.entry(name).or_default().insert(row.get("name")?, theirs.clone());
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
        // A `DROP` must be allowed, because it is how an application removes the objects that use a name.
        let uses_schema = !begins_with(sql, &["DROP"]);
        for (name, members) in &self.0 {
            let is_needed = suspects.functions.contains(name)
                || is_definition(&statement) && mentions::calls(&statement, name)
                || is_collation_or_tokenizer(&statement, name)
                || uses_schema && is_needed_by(connection, tables, name)?;
            if !is_needed {
                continue;
            }
            let overloads = argument_counts(connection, &statement, name)?.into_iter().map(Some);
            for arguments in [None].into_iter().chain(overloads) {
                let needed = Declaration { name: name.clone(), arguments };
                let lacking: Vec<&str> = members.iter().filter(|it| !it.1.has(&needed)).map(|it| &**it.0).collect();
                if !lacking.is_empty() {
                    return Ok(Some(format!(
                        "this write needs {needed}, which the application does not declare on {}; every member repeats \
                         each write, so first install a release that declares it on all members; `microctl cluster \
                         upgrade` shows the next step",
                        lacking.join(", ")
                    )));
                }
            }
        }
        Ok(None)
    }
}

/// The numbers of arguments with which a statement may call `function`. SQLite's authorizer reports only the name, so
/// this counts the calls in the text, and in all stored definitions.
fn argument_counts(connection: &Connection, statement: &[Word], function: &str) -> Result<Vec<i32>> {
    let mut counts = mentions::argument_counts(statement, function);
    for object in SchemaObject::all(connection)?.iter().filter(|object| contains(&object.definition, function)) {
        counts.extend(mentions::argument_counts(&words(&object.definition), function));
    }
    Ok(counts)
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
