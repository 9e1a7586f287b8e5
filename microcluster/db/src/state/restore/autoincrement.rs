//! Advances the `AUTOINCREMENT` counters of the application's tables after a restore or a recovery.

use rusqlite::Connection;

use super::kept_cluster_tables::is_reserved;
use crate::entry::{Counter, Statement};
use crate::sql::identifier;
use crate::state::dump::autoincrement_key;

/// A table of the application with `AUTOINCREMENT`.
#[derive(Clone, Debug)]
pub struct Autoincrement {
    table: String,
    key: String,
}

impl Autoincrement {
    /// The step of a jump. It is less than that of other counters, because applications display these numbers.
    pub const FAR: i64 = 1_000_000;

    /// Lists the tables.
    pub fn all(db: &Connection) -> rusqlite::Result<Vec<Autoincrement>> {
        let sql = "SELECT name FROM sqlite_schema
                   WHERE type = 'table' AND sql LIKE '%autoincrement%' AND sql NOT LIKE 'CREATE VIRTUAL %'";
        let tables: Vec<String> = db.prepare(sql)?.query_map([], |row| row.get(0))?.collect::<Result<_, _>>()?;
        let mut all = Vec::new();
        for table in tables.into_iter().filter(|table| !is_reserved(table)) {
            all.extend(autoincrement_key(db, &table)?.map(|key| Autoincrement { table, key }));
        }
        Ok(all)
    }

    /// The statements that make all tables skip `step` numbers, including those that have never had a row.
    pub fn jumps(db: &Connection, step: i64) -> rusqlite::Result<Vec<Statement>> {
        let jump = |Autoincrement { table, key }| {
            let newest = format!("max(seq, (SELECT ifnull(max({}), 0) FROM {}))", identifier(&key), identifier(&table));
            let add = "INSERT INTO sqlite_sequence (name, seq) SELECT ?1, 0 \
                       WHERE NOT EXISTS (SELECT 1 FROM sqlite_sequence WHERE name = ?1)";
            let advance = format!("UPDATE sqlite_sequence SET seq = {newest} + ?2 WHERE name = ?1 AND {newest} < ?3");
            [
                Statement::new(add).bind(table.clone()),
                Statement::new(advance).bind(table).bind(step).bind(i64::MAX - step),
            ]
        };
        Ok(Autoincrement::all(db)?.into_iter().flat_map(jump).collect())
    }

    /// Runs [`Autoincrement::jumps`] on a file.
    pub fn jump_in(file: &Connection, step: i64) -> rusqlite::Result<()> {
        let run = |jump: Statement| file.execute(&jump.sql, rusqlite::params_from_iter(jump.parameters)).map(drop);
        Autoincrement::jumps(file, step)?.into_iter().try_for_each(run)
    }

    /// The query for the highest number that a table of this name has issued.
    pub fn newest_query(&self) -> String {
        format!("SELECT max(seq) FROM sqlite_sequence WHERE name = {} COLLATE NOCASE", self.name())
    }

    /// A counter for a jump after the migrations, which may create or rebuild the table. The jump never lowers the
    /// number, and does nothing without the table.
    pub fn counter(&self) -> Counter {
        let name = self.name();
        let add = format!(
            "INSERT INTO sqlite_sequence (name, seq) SELECT name, ?1 - 1 FROM sqlite_schema WHERE type = 'table' \
             AND name = {name} AND NOT EXISTS (SELECT 1 FROM sqlite_sequence WHERE name = {name})"
        );
        let advance = format!("UPDATE sqlite_sequence SET seq = max(seq, ?1 - 1) WHERE name = {name}");
        Counter::new("SELECT 0", [add, advance])
    }

    /// The table's name as an SQL literal.
    fn name(&self) -> String {
        format!("'{}'", self.table.replace('\'', "''"))
    }
}
