//! Gives a foreign file the application's definitions. The file supplies only the rows.
//!
//! Each table whose definition differs is created again, and its rows are copied by column name, so that SQLite
//! enforces all constraints. No trigger runs. Tables, indexes, views and triggers that the application does not know
//! stay. This happens before the file is distributed, so the log entry does not depend on it.

use std::collections::{BTreeSet, HashMap};
use std::path::Path;

use rusqlite::Connection;

use super::connection::{self, outcome};
use super::file_error::ApplicationFileError;
use super::kept_cluster_tables::is_reserved;
use crate::sql::{begins_with, identifier, tokens, virtual_table_sources, words};
use crate::state::dump::{autoincrement_key, columns, is_without_rowid, rowid_name};
use crate::state::execution::authorizer::{feed_of, readable_tables};
use crate::state::execution::determinism::with_clock_in_checks;
use crate::state::snapshot::check_space;
use crate::state::state_file;

/// The name of a file's table while its rows are copied.
const SOURCE: &str = "microcluster_source";

/// A table, an index, a view or a trigger.
#[derive(Clone, Debug)]
pub struct Definition {
    /// The name of the table or view that it belongs to, in lower case.
    pub table: String,
    /// As in `sqlite_schema`.
    kind: String,
    name: String,
    sql: String,
    /// The statements that set the stored options of a full-text table, such as `secure-delete`.
    options: Vec<String>,
}

/// Where a table has its rows.
#[derive(PartialEq, Eq)]
enum Storage {
    Ordinary,
    /// A full-text table with its own content.
    FullText,
    /// A full-text index of the table with this name, in lower case.
    External(String),
    /// A full-text index whose text is stored nowhere.
    Contentless,
    /// A vocabulary, which has no rows of its own.
    Derived,
}

impl Definition {
    /// The application's definitions in a database, without those that the cluster, its feeds and FTS5 create.
    pub fn all(db: &Connection) -> rusqlite::Result<Vec<Definition>> {
        let sql = "SELECT type, name, lower(tbl_name), sql FROM sqlite_schema
            WHERE sql NOT NULL AND name NOT LIKE 'sqlite\\_%' ESCAPE '\\' AND NOT (sql GLOB 'CREATE TABLE ''*'
                AND name IN (SELECT name FROM pragma_table_list WHERE type = 'shadow'))
            ORDER BY rowid";
        let read = |row: &rusqlite::Row<'_>| {
            let (kind, name, table, sql) = row.try_into()?;
            Ok(Definition { table, kind, name, sql, options: Vec::new() })
        };
        let mut all: Vec<Definition> = db.prepare(sql)?.query_map([], read)?.collect::<Result<_, _>>()?;
        let (without_feeds, _) = readable_tables(db, None)?;
        all.retain(|it| without_feeds.contains(&it.table) && !is_reserved(&it.table) && feed_of(&it.name).is_none());
        for table in all.iter_mut().filter(|it| !matches!(it.storage(), Storage::Ordinary | Storage::Derived)) {
            let (name, config) = (identifier(&table.name), identifier(&format!("{}_config", table.name)));
            let sql = format!("SELECT quote(k), quote(v) FROM {config} WHERE k <> 'version'");
            let statement = |row: &rusqlite::Row<'_>| {
                let (option, value): (String, String) = row.try_into()?;
                Ok(format!("INSERT INTO {name} ({name}, rank) VALUES ({option}, {value})"))
            };
            let options = db.prepare(&sql).and_then(|mut options| options.query_map([], statement)?.collect());
            // A broken full-text table must not prevent a restore.
            table.options = outcome(options)?.unwrap_or_default();
        }
        Ok(all)
    }

    pub(crate) fn is_table(&self) -> bool {
        self.kind == "table"
    }

    pub(crate) fn is_virtual(&self) -> bool {
        begins_with(&self.sql, &["CREATE", "VIRTUAL"])
    }

    /// The type and the name, in lower case.
    fn key(&self) -> String {
        format!("{} {}", self.kind, self.name.to_ascii_lowercase())
    }

    /// Whether both differ at most in white space and comments.
    fn equals(&self, other: &Definition) -> bool {
        let (own, other) = (with_clock_in_checks(&self.sql), with_clock_in_checks(&other.sql));
        tokens(&own).map(|(_, token)| token).eq(tokens(&other).map(|(_, token)| token))
    }

    fn storage(&self) -> Storage {
        if !self.is_virtual() {
            return Storage::Ordinary;
        }
        let words = words(&self.sql);
        if !words.windows(2).any(|pair| pair[0].is("using") && pair[1].text == "fts5") {
            return Storage::Derived;
        }
        if let Some([content, ..]) = virtual_table_sources(&words).as_deref() {
            return Storage::External((*content).to_owned());
        }
        let mut options = words.windows(3).filter(|option| option[1].is("=") && option[2].text.is_empty());
        match options.any(|option| "content".starts_with(&option[0].text)) {
            true => Storage::Contentless,
            false => Storage::FullText,
        }
    }
}

/// Gives the prepared file at `path` the definitions in `wanted`, and returns whether that has changed it. `migrated`
/// has the `type name`, in lower case, of each index, view and trigger that any of the application's migrations
/// creates. After an error, the file is unusable.
pub fn adopt_definitions(
    path: &Path,
    wanted: &[Definition],
    migrated: &BTreeSet<String>,
) -> Result<bool, ApplicationFileError> {
    if wanted.is_empty() && migrated.is_empty() {
        return Ok(false);
    }
    let file = connection::open(path)?;
    let found = Definition::all(&file)?;
    let by_key = |all: &[Definition]| all.iter().map(|it| (it.key(), it.clone())).collect::<HashMap<_, _>>();
    let (in_file, in_application) = (by_key(&found), by_key(wanted));
    let is_in_file = |wanted: &Definition| in_file.get(&wanted.key()).is_some_and(|found| found.equals(wanted));
    let (of_application, own): (Vec<_>, Vec<_>) = (found.iter().filter(|it| !it.is_table()))
        .partition(|it| in_application.contains_key(&it.key()) || migrated.contains(&it.key()));
    let outdated: Vec<_> =
        of_application.into_iter().filter(|it| !in_application.get(&it.key()).is_some_and(is_in_file)).collect();
    if outdated.is_empty() && wanted.iter().all(is_in_file) {
        return Ok(false);
    }
    check_space(path.parent().unwrap_or(path), state_file::bytes(path))?;
    // With the legacy behaviour, renaming a table leaves the foreign keys, views and triggers that name it alone.
    file.execute_batch("PRAGMA journal_mode = OFF; PRAGMA legacy_alter_table = ON")?;
    for object in outdated {
        file.execute_batch(&format!("DROP {} IF EXISTS {}", object.kind, identifier(&object.name)))?;
    }
    let (ordinary, virtual_ones): (Vec<_>, Vec<_>) =
        wanted.iter().filter(|it| it.is_table()).partition(|it| !it.is_virtual());
    let copied: Vec<_> = ordinary.into_iter().filter(|table| !is_in_file(table)).collect();
    for table in &copied {
        copy(&file, table, in_file.get(&table.key()))?;
    }
    let create_missing = |kind: &str| -> Result<(), ApplicationFileError> {
        let mut names = file.prepare("SELECT type || ' ' || lower(name) FROM sqlite_schema")?;
        let existing: BTreeSet<String> = names.query_map([], |row| row.get(0))?.collect::<Result<_, _>>()?;
        let all = wanted.iter().chain(own.iter().copied());
        all.filter(|it| it.kind == kind && !existing.contains(&it.key())).try_for_each(|it| run(&file, it, &it.sql))
    };
    create_missing("index")?;
    create_missing("view")?;
    for table in virtual_ones {
        let (storage, name) = (table.storage(), identifier(&table.name));
        // A copy can change the rowids, if the application's key is the rowid and the file's was not.
        let is_stale = matches!(&storage, Storage::External(content) if copied.iter().any(|it| it.table == *content));
        match storage {
            _ if is_in_file(table) && !is_stale => {}
            Storage::Ordinary | Storage::FullText => copy(&file, table, in_file.get(&table.key()))?,
            Storage::Contentless => return Err(lacks(format!("the text of the full-text table {}", table.name))),
            Storage::External(_) | Storage::Derived => {
                run(&file, table, &format!("DROP TABLE IF EXISTS {name}"))?;
                create(&file, table)?;
                if storage != Storage::Derived {
                    run(&file, table, &format!("INSERT INTO {name} ({name}) VALUES ('rebuild')"))?;
                }
            }
        }
    }
    create_missing("trigger")?;
    copied.into_iter().try_for_each(|table| check_foreign_keys(&file, table))?;
    Ok(true)
}

/// Replaces the file's table `source` with `table`, and copies its rows.
fn copy(file: &Connection, table: &Definition, source: Option<&Definition>) -> Result<(), ApplicationFileError> {
    let source = source.ok_or_else(|| lacks(format!("the table {}", table.name)))?;
    if source.storage() == Storage::Contentless {
        return Err(lacks(format!("the text of the full-text table {}", table.name)));
    }
    let name = identifier(&table.name);
    run(file, table, &format!("ALTER TABLE {name} RENAME TO {SOURCE}"))?;
    create(file, table)?;
    let (from, to) = (visible_columns(file, SOURCE)?, visible_columns(file, &table.name)?);
    let has = |columns: &[(String, bool)], name: &str| columns.iter().any(|(own, _)| own.eq_ignore_ascii_case(name));
    if let Some((column, _)) = from.iter().find(|(column, _)| !has(&to, column)) {
        let reason = format!("the application has no column {}.{column}", table.name);
        return Err(ApplicationFileError::Definitions { reason });
    }
    let stored: Vec<_> = to.iter().filter(|(_, is_generated)| !is_generated).map(|(column, _)| column).collect();
    if let Some(column) = stored.iter().find(|column| !has(&from, column)) {
        return Err(lacks(format!("the column {}.{column}", table.name)));
    }
    let mut list: Vec<String> = stored.into_iter().map(|column| identifier(column)).collect();
    // Both have the same columns, so the name is free in both.
    if !is_without_rowid(file, SOURCE)? {
        list.extend(rowid_name(file, &table.name, &columns(file, &table.name)?)?.map(str::to_owned));
    }
    let list = list.join(", ");
    // Without `OR ABORT`, a definition with `ON CONFLICT` could drop rows.
    run(file, table, &format!("INSERT OR ABORT INTO {name} ({list}) SELECT {list} FROM {SOURCE}"))?;
    if !table.is_virtual() && autoincrement_key(file, &table.name)?.is_some() {
        let newest = "SELECT max(CAST(seq AS INTEGER)) FROM sqlite_sequence WHERE name IN (?1, ?2)";
        let newest: Option<i64> = file.query_row(newest, [SOURCE, table.name.as_str()], |row| row.get(0))?;
        file.execute("DELETE FROM sqlite_sequence WHERE name = ?1", [&table.name])?;
        file.execute("INSERT INTO sqlite_sequence SELECT ?1, ?2 WHERE ?2 NOT NULL", (&table.name, newest))?;
    }
    if file.table_exists(None, "sqlite_sequence")? {
        file.execute("DELETE FROM sqlite_sequence WHERE name = ?1", [SOURCE])?;
    }
    run(file, table, &format!("DROP TABLE {SOURCE}"))
}

fn create(file: &Connection, table: &Definition) -> Result<(), ApplicationFileError> {
    std::iter::once(&table.sql).chain(&table.options).try_for_each(|sql| run(file, table, sql))
}

/// The names of the columns of `SELECT *`, and whether they are generated.
fn visible_columns(file: &Connection, table: &str) -> rusqlite::Result<Vec<(String, bool)>> {
    let sql = "SELECT name, hidden > 1 FROM pragma_table_xinfo(?1, 'main') WHERE hidden <> 1";
    file.prepare_cached(sql)?.query_map([table], |row| row.try_into())?.collect()
}

fn check_foreign_keys(file: &Connection, table: &Definition) -> Result<(), ApplicationFileError> {
    let sql = "SELECT min(parent), count(*) FROM pragma_foreign_key_check(?1)";
    let orphans = file.query_row(sql, [&table.name], |row| <(Option<String>, i64)>::try_from(row));
    // The preparation warns of a foreign key that SQLite cannot check.
    let Ok((Some(parent), count)) = outcome(orphans)? else { return Ok(()) };
    let reason = format!("{count} of the rows of table {} violate its foreign key to {parent}", table.name);
    Err(ApplicationFileError::Definitions { reason })
}

/// Runs a statement that creates or fills `object`.
fn run(file: &Connection, object: &Definition, sql: &str) -> Result<(), ApplicationFileError> {
    outcome(file.execute_batch(&with_clock_in_checks(sql)))?.map_err(|error| ApplicationFileError::Definitions {
        reason: format!("it does not fit the definition of {} {} ({error})", object.kind, object.name),
    })
}

fn lacks(what: String) -> ApplicationFileError {
    ApplicationFileError::Definitions { reason: format!("it lacks {what}") }
}
