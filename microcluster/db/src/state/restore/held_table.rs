//! Carries the rows of an application's table across a restore, as they are when its log entry is applied.
//!
//! The restore file has an empty cluster table whose name says which rows to hold. Each member fills it from the state
//! that it replaces. The rows go back once their table has had the migrations that they have had: in the restore's own
//! entry, or after the file's missing migrations. Those would otherwise change the rows a second time.

use rusqlite::{Connection, ffi};

use crate::entry::Statement;
use crate::sql::{UNCHECKED, identifier};
use crate::state::versions::feature_level::Level;

/// Followed by `KIND/VERSION/TABLE`.
const PREFIX: &str = "core_cluster_held/";

/// The rows of a table at one version of its schema.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeldTable {
    /// The table of the application.
    pub table: String,
    /// The row of `core_schema` that counts the table's migrations.
    pub kind: String,
    /// The number of those migrations that the rows have had.
    pub version: u64,
    /// Quoted names.
    pub columns: Vec<String>,
}

impl HeldTable {
    /// Describes the present rows of a table; `None` if it does not exist.
    pub fn of(db: &Connection, table: &str, kind: &str, level: &Level) -> rusqlite::Result<Option<HeldTable>> {
        let columns = columns(db, table)?;
        let held = HeldTable { table: table.to_owned(), kind: kind.to_owned(), version: 0, columns };
        Ok((!held.columns.is_empty()).then(|| HeldTable { version: held.version_in(level), ..held }))
    }

    /// The tables that a database holds.
    pub fn all(db: &Connection) -> rusqlite::Result<Vec<HeldTable>> {
        let sql = "SELECT name FROM main.sqlite_schema WHERE type = 'table' AND name GLOB ?1 || '*' ORDER BY name";
        let names: Vec<String> = db.prepare(sql)?.query_map([PREFIX], |row| row.get(0))?.collect::<Result<_, _>>()?;
        let mut all = Vec::new();
        for name in names {
            if let Some(held) = HeldTable::named(&name) {
                all.push(HeldTable { columns: columns(db, &name)?, ..held });
            }
        }
        Ok(all)
    }

    /// The version of the table's schema at this level.
    pub fn version_in(&self, level: &Level) -> u64 {
        level.all_kinds().find(|(kind, _)| *kind == self.kind).map_or(0, |(_, version)| version)
    }

    /// Lowers the target of an upgrade, so that the rows miss no migration.
    pub fn limit(&self, to: &mut Level) {
        let version = self.version.min(self.version_in(to));
        match self.kind.as_str() {
            "external" => to.external = version,
            module if version > 0 => to.modules.add_row(module, version),
            _ => {}
        }
    }

    /// Makes a restore of this file hold the rows.
    pub fn request_in(&self, file: &Connection) -> rusqlite::Result<()> {
        file.execute_batch(&self.create())
    }

    /// The statements that replace the table's rows with the held ones, in a database with this schema.
    pub fn put_back(&self, schema: &Connection) -> rusqlite::Result<Vec<Statement>> {
        let (held, table) = (identifier(&self.name()), identifier(&self.table));
        let mut shared = columns(schema, &self.table)?;
        shared.retain(|column| self.columns.contains(column));
        let mut statements = Vec::new();
        if !shared.is_empty() {
            let shared = shared.join(", ");
            statements.extend([
                // The rows that refer to the table must not cascade.
                format!("PRAGMA foreign_keys = {UNCHECKED}"),
                format!("DELETE FROM {table}"),
                // A constraint can fail only if the table has not reached the rows' version.
                format!("INSERT OR IGNORE INTO {table} ({shared}) SELECT {shared} FROM {held}"),
                "PRAGMA foreign_keys = ON".to_owned(),
            ]);
        }
        statements.push(format!("DROP TABLE {held}"));
        Ok(statements.into_iter().map(Statement::new).collect())
    }

    /// Whether a table with this name holds rows.
    pub(super) fn is_one(name: &str) -> bool {
        HeldTable::named(name).is_some()
    }

    /// Creates and fills the table in `new`, which has attached the replaced state as `present`.
    pub(super) fn fill(&self, new: &Connection) -> rusqlite::Result<()> {
        let name = self.name();
        let sql = "SELECT EXISTS (SELECT 1 FROM present.sqlite_schema WHERE name = ?1), \
                   (SELECT ifnull(max(version), 0) FROM present.core_schema WHERE kind = ?2)";
        let (is_held, version): (bool, i64) = new.query_row(sql, [&name, &self.kind], |row| row.try_into())?;
        if !is_held && version.cast_unsigned() != self.version {
            let message = "the cluster's schema has changed during the restore; try again".to_owned();
            return Err(rusqlite::Error::SqliteFailure(ffi::Error::new(ffi::SQLITE_ERROR), Some(message)));
        }
        // An earlier restore may still wait for its migrations.
        let source = identifier(if is_held { &name } else { &self.table });
        let columns: Vec<String> = self.columns.iter().map(|column| format!("source.{column}")).collect();
        new.execute_batch(&format!(
            "{}; INSERT INTO main.{} SELECT {} FROM present.{source} AS source NOT INDEXED",
            self.create(),
            identifier(&name),
            columns.join(", ")
        ))
    }

    /// Without types, so that no value is converted.
    fn create(&self) -> String {
        format!("CREATE TABLE main.{} ({})", identifier(&self.name()), self.columns.join(", "))
    }

    fn name(&self) -> String {
        format!("{PREFIX}{}/{}/{}", self.kind, self.version, self.table)
    }

    fn named(name: &str) -> Option<HeldTable> {
        let (kind, rest) = name.strip_prefix(PREFIX)?.split_once('/')?;
        let (version, table) = rest.split_once('/')?;
        let version = version.parse().ok()?;
        Some(HeldTable { table: table.to_owned(), kind: kind.to_owned(), version, columns: Vec::new() })
    }
}

fn columns(db: &Connection, table: &str) -> rusqlite::Result<Vec<String>> {
    let mut names = db.prepare("SELECT name FROM pragma_table_info(?1, 'main')")?;
    names.query_map([table], |row| Ok(identifier(&row.get::<_, String>(0)?)))?.collect()
}
