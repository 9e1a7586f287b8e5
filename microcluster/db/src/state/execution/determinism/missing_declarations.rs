//! Rejects a write that needs a function, collation, module or tokenizer which another member has not declared, or that
//! calls a function with a number of arguments which another member does not define.
//!
//! Each member lists its declarations in its row. A row without a list counts as having all names.

use std::collections::BTreeMap;

use rusqlite::{Connection, Result, Row};

use super::Suspects;
use super::declarations::{Declaration, Declarations};
use super::mentions::{self, is_collation_or_tokenizer};
use super::unlisted_use::is_definition;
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

/// A table, index, trigger or view.
#[derive(Debug)]
pub struct SchemaObject {
    kind: String,
    name: String,
    pub(super) definition: String,
}

impl SchemaObject {
    /// The query for [`SchemaObject::of_row`].
    pub const SELECT: &str = "SELECT type, name, sql FROM sqlite_schema WHERE sql IS NOT NULL ORDER BY name";

    /// Reads a row of [`SchemaObject::SELECT`].
    ///
    /// # Errors
    /// Fails for a row of another query.
    pub fn of_row(row: &Row<'_>) -> Result<SchemaObject> {
        let text = |index: usize| -> Result<String> {
            Ok(String::from_utf8_lossy(row.get_ref(index)?.as_bytes()?).into_owned())
        };
        Ok(SchemaObject { kind: text(0)?, name: text(1)?, definition: text(2)? })
    }

    /// All objects of a database.
    ///
    /// # Errors
    /// Fails if the schema cannot be read.
    pub fn all(connection: &Connection) -> Result<Vec<SchemaObject>> {
        connection.prepare(SchemaObject::SELECT)?.query_map([], SchemaObject::of_row)?.collect()
    }
}

impl Declarations {
    /// The first of the `lacking` declarations that writes need because of `schema`, and the object that needs it, such
    /// as `index by_slug`.
    #[must_use]
    pub fn needed_by<'a>(
        &self,
        lacking: &'a [Declaration],
        schema: &[SchemaObject],
    ) -> Option<(&'a Declaration, String)> {
        if lacking.is_empty() {
            return None;
        }
        let objects = used_by_writes(schema);
        lacking.iter().find_map(|declaration| {
            let name = declaration.name.as_str();
            // A table hides the table-valued function of the same name.
            let is_hidden = schema.iter().any(|object| object.name.eq_ignore_ascii_case(name));
            let needs = |words: &[Word]| match declaration.arguments {
                Some(_) => mentions::argument_counts(words, name).iter().any(|count| !self.accepts(name, *count)),
                None => {
                    mentions::calls(words, name)
                        || is_collation_or_tokenizer(words, name)
                        || mentions::virtual_table(words).0 == Some(name)
                        || !is_hidden && mentions::selects_from(words, name)
                }
            };
            let (object, _) = objects.iter().find(|(_, words)| needs(words))?;
            Some((declaration, format!("{} {}", object.kind, object.name)))
        })
    }
}

/// All objects except the views that only a client's own statement can reach, each with its definition.
fn used_by_writes(schema: &[SchemaObject]) -> Vec<(&SchemaObject, Vec<Word>)> {
    let all = schema.iter().map(|object| (object, words(&object.definition)));
    let (mut views, mut used): (Vec<_>, Vec<_>) = all.partition(|(object, _)| object.kind == "view");
    let mut next = 0;
    while let Some((object, words)) = used.get(next) {
        // A full-text table can have a view as its content.
        let has_query = matches!(&*object.kind, "trigger" | "view") || mentions::virtual_table(words).0.is_some();
        let tables = mentions::tables(words);
        let is_named = |view: &SchemaObject| tables.iter().any(|table| table.eq_ignore_ascii_case(&view.name));
        let reached: Vec<_> = views.extract_if(.., |(view, _)| has_query && is_named(view)).collect();
        used.extend(reached);
        next += 1;
    }
    used
}

#[cfg(test)]
mod tests {
    use super::super::declarations::tests::declarations;
    use super::*;

    /// The object for which a member with the declarations `own` lacks something. The script defines `x`.
    fn need(own: &str, script: &str) -> Option<String> {
        let object = |definition: &str| {
            let words = words(definition);
            let at = 1 + usize::from(words[1].is("virtual"));
            SchemaObject {
                kind: words[at].text.clone(),
                name: words[at + 1].text.clone(),
                definition: definition.into(),
            }
        };
        let (own, schema): (_, Vec<_>) = (declarations(own), script.split('|').map(object).collect());
        own.needed_by(&own.lacks(&declarations("f/1 f/2")), &schema).map(|(_, object)| object)
    }

    #[test]
    fn every_definition_that_a_write_evaluates_needs_its_names() {
        for (script, expected) in [
            ("CREATE INDEX x ON t (f(a))", "index x"),
            ("CREATE INDEX x ON t (a) WHERE f(a)", "index x"),
            ("CREATE INDEX x ON t (a COLLATE F)", "index x"),
            ("CREATE TABLE x (a DEFAULT (f(1)))", "table x"),
            ("CREATE TABLE x (a CHECK (f(a)))", "table x"),
            ("CREATE TABLE x (a, b AS (f(a)))", "table x"),
            ("CREATE VIRTUAL TABLE x USING fts5(a, tokenize = 'porter f')", "table x"),
            ("CREATE TRIGGER x AFTER INSERT ON t BEGIN SELECT f(1); END", "trigger x"),
            ("CREATE TRIGGER x AFTER INSERT ON t BEGIN SELECT * FROM t JOIN f; END", "trigger x"),
            ("CREATE VIEW x AS SELECT f(1)|CREATE VIRTUAL TABLE s USING fts5(a, content = 'x')", "view x"),
            (
                "CREATE VIEW x AS SELECT f(1)|CREATE VIEW y AS SELECT * FROM x|\
                 CREATE TRIGGER z INSTEAD OF DELETE ON y BEGIN SELECT 1; END",
                "view x",
            ),
        ] {
            assert_eq!(need("", script).as_deref(), Some(expected), "{script}");
        }
    }

    #[test]
    fn a_view_for_reads_and_a_namesake_need_nothing() {
        for script in [
            "CREATE VIEW x AS SELECT f(1)|CREATE TABLE t (x)",
            "CREATE TABLE x (f TEXT DEFAULT 'f(1)')|CREATE INDEX i ON x (f)",
            "CREATE TABLE f (a)|CREATE TRIGGER x AFTER INSERT ON t BEGIN INSERT INTO f (a) SELECT a FROM f; END",
        ] {
            assert_eq!(need("", script), None, "{script}");
        }
    }

    #[test]
    fn only_the_overload_in_use_is_needed() {
        let index = "CREATE INDEX x ON t (f(max(a, b)))";
        assert_eq!((need("f/1", index), need("f", index)), (None, None));
        assert_eq!(need("f/2", index).unwrap(), "index x");
    }
}
