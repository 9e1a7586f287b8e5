//! Finds the tables and rows on which a statement's result depends, where its text and the schema make that certain.

use std::collections::HashMap;
use std::sync::Arc;

use rusqlite::{Connection, OptionalExtension, params_from_iter};

use super::{Analysis, TransactionExecutor};
use crate::entry::Value;
use crate::sql::{Shape, Verb, identifier, listed_rows, listed_tables, words};
use crate::state::execution::authorizer::BOOKKEEPING_PREFIX;

/// How many names a connection remembers.
const KNOWN_MAX: usize = 4_096;

/// The definition of the table `?1`, and whether it has a trigger. No row for a view, a virtual table, or what may be a
/// shadow table of one.
const DEFINITION: &str = "
    SELECT sql, EXISTS (SELECT 1 FROM sqlite_schema WHERE type = 'trigger' AND tbl_name = ?1 COLLATE NOCASE)
    FROM sqlite_schema WHERE type = 'table' AND rootpage > 0 AND name = ?1 COLLATE NOCASE AND NOT EXISTS (
        SELECT 1 FROM sqlite_schema WHERE type = 'table' AND rootpage = 0
            AND substr(?1, 1, length(name) + 1) = name || '_' COLLATE NOCASE)";

/// What is certain about a statement. Names are in lower case.
#[derive(Debug, Clone, Default)]
pub(crate) struct Footprint {
    /// False for the default, which a statement keeps if it is too long or its schema is not committed.
    pub is_analysed: bool,
    /// All tables of a query, if the authorizer reports every write to them.
    pub reads: Option<Vec<String>>,
    /// The only table of the statement, if it is simple enough that the update hook reports each row that it changes.
    pub table: Option<String>,
    /// Finds the rows on which the statement works there. `None` for an `INSERT`.
    pub search: Option<Search>,
    /// The count that tells only that a write has succeeded: all rows that an `INSERT` lists, or one changed row.
    pub success_count: Option<u64>,
}

/// A query for rowids, with the condition of a statement.
#[derive(Debug, Clone)]
pub(crate) struct Search {
    pub sql: String,
    /// The number of the statement's leading parameters that it uses.
    pub parameters: usize,
}

/// The tables of one version of the schema that statements have named. `None` for a name that is no ordinary table.
#[derive(Default)]
pub(crate) struct KnownTables(HashMap<String, Option<Arc<TableFootprint>>>);

struct TableFootprint {
    /// It has rowids, and a write changes only the rows that the statement itself selects.
    is_plain: bool,
    /// Each with whether it is part of the primary key.
    columns: Vec<(String, bool)>,
}

impl Footprint {
    /// Maximum number of rows that a search reads.
    pub const SEARCHED_ROWS_MAX: usize = 64;
}

impl TransactionExecutor {
    /// The footprint of an [ordinary](Analysis::is_ordinary) statement.
    pub fn footprint(&self, sql: &str, analysis: &Analysis, known: &mut KnownTables) -> rusqlite::Result<Footprint> {
        let success_count = match Verb::of(sql) {
            Verb::Insert => listed_rows(sql),
            Verb::Change => Some(1),
            _ => None,
        };
        self.as_engine(|connection| {
            let reads = if analysis.is_reading { known.reads(connection, sql, analysis)? } else { None };
            // Otherwise a foreign key's action writes another table.
            let shape = Shape::of(sql).filter(|_| analysis.touched.writes.len() <= 1);
            let (table, search) = match shape {
                Some(Shape::Insert { table }) if known.get(connection, &table)?.is_some_and(|it| it.is_plain) => {
                    (Some(table), None)
                }
                Some(Shape::Search { table, condition, parameters, columns, assigned })
                    if known.get(connection, &table)?.is_some_and(|it| it.allows(&columns, &assigned)) =>
                {
                    let (name, limit) = (identifier(&table), Footprint::SEARCHED_ROWS_MAX);
                    let sql = format!("SELECT _rowid_ FROM {name} WHERE {condition} LIMIT {limit}");
                    (Some(table), Some(Search { sql, parameters }))
                }
                _ => (None, None),
            };
            Ok(Footprint { is_analysed: true, reads, table, search, success_count })
        })
    }

    /// Runs a search, whatever the client may read.
    pub fn search(&self, search: &Search, parameters: &[Value]) -> rusqlite::Result<Vec<Vec<Value>>> {
        self.as_engine(|connection| {
            let mut query = connection.prepare_cached(&self.privileged(&search.sql))?;
            query.query_map(params_from_iter(parameters), |row| Ok(vec![Value::Integer(row.get(0)?)]))?.collect()
        })
    }
}

impl KnownTables {
    /// The authorizer misses tables that only `USING` or `NATURAL` compares, and views without a used column.
    fn reads(&mut self, db: &Connection, sql: &str, analysis: &Analysis) -> rusqlite::Result<Option<Vec<String>>> {
        let mut names: Vec<String> = analysis.touched.reads.iter().map(|name| name.to_ascii_lowercase()).collect();
        // A schema or a subquery is taken for an unknown table, except in a statement that names only one table.
        match Shape::of(sql) {
            Some(Shape::Search { table, .. }) => names.push(table),
            _ => names.extend(listed_tables(&words(sql)).into_iter().map(str::to_owned)),
        }
        for name in &names {
            if self.get(db, name)?.is_none() {
                return Ok(None);
            }
        }
        Ok(Some(names))
    }

    fn get(&mut self, connection: &Connection, name: &str) -> rusqlite::Result<Option<Arc<TableFootprint>>> {
        if let Some(known) = self.0.get(name) {
            return Ok(known.clone());
        }
        if self.0.len() >= KNOWN_MAX {
            self.0.clear();
        }
        let table = TableFootprint::read(connection, name)?.map(Arc::new);
        self.0.insert(name.to_owned(), table.clone());
        Ok(table)
    }
}

impl TableFootprint {
    fn read(connection: &Connection, name: &str) -> rusqlite::Result<Option<TableFootprint>> {
        if name.starts_with("sqlite_") || name.starts_with(BOOKKEEPING_PREFIX) {
            return Ok(None);
        }
        let found: Option<(String, bool)> =
            connection.query_row(DEFINITION, [name], |row| row.try_into()).optional()?;
        let Some((sql, has_trigger)) = found else { return Ok(None) };
        let mut query = connection.prepare("SELECT lower(name), pk > 0 FROM pragma_table_xinfo(?1)")?;
        let columns: Vec<(String, bool)> = query.query_map([name], |row| row.try_into())?.collect::<Result<_, _>>()?;
        let words = words(&sql);
        let has = |keyword: &str| words.iter().any(|word| word.is(keyword));
        let refers_to_itself = words.windows(2).any(|pair| pair[0].is("references") && pair[1].text == name);
        let is_special = has_trigger
            || has("without")
            || has("conflict")
            || refers_to_itself && (has("cascade") || has("set"))
            || columns.iter().any(|(column, _)| column == "_rowid_");
        Ok(Some(TableFootprint { is_plain: !is_special, columns }))
    }

    /// Whether a condition with these names tests only the row's own values, and the `assigned` names leave its rowid.
    /// The update hook would report only the new rowid.
    fn allows(&self, condition: &[String], assigned: &[String]) -> bool {
        let is_rowid = |name: &String| ["rowid", "oid", "_rowid_"].contains(&&**name);
        let is_key = |name: &String| self.columns.iter().any(|(column, is_key)| *is_key && column == name);
        let is_column = |name: &String| self.columns.iter().any(|(column, _)| column == name);
        self.is_plain
            && condition.iter().all(|name| is_column(name) || is_rowid(name))
            && !assigned.iter().any(|name| is_key(name) || is_rowid(name))
    }
}
