//! Recognises a request that has only added objects to the schema, so that its cost need not grow with the schema.
//!
//! SQLite parses the stored text of a new object, as it does when it loads the schema, and the object is the last one
//! in both cases. The connection thus already has the state of a new one, apart from the exceptions below.

use super::Executor;
use crate::entry::Scope;

/// The newest `?1` objects. SQLite appends a row for each.
const NEWEST: &str = "WITH newest AS (SELECT type, name, tbl_name, sql FROM main.sqlite_schema
    ORDER BY rowid DESC LIMIT ?1)";

impl Executor {
    /// Whether the last request has only added objects, and none of them meets the SQL `condition`.
    pub(super) fn has_only_added(&self, condition: &str) -> rusqlite::Result<bool> {
        let is_plain = self.scope.get() == Scope::User && !self.request_state.borrow().has_temporary;
        let Some(count) = self.guard.additions().filter(|count| *count > 0 && is_plain) else { return Ok(false) };
        let sql = format!("{NEWEST} SELECT NOT EXISTS (SELECT 1 FROM newest WHERE {condition})");
        self.as_engine(|connection| connection.query_row(&sql, [count], |row| row.get(0)))
    }

    /// After a request that has changed the schema, gives all connections the state of one that has just loaded it.
    pub fn reload_schema_if_needed(&self) -> rusqlite::Result<()> {
        // An imported table of statistics may have other columns. A reload is always right.
        let is_current = self.exceptions().and_then(|it| self.has_only_added(&it)).unwrap_or(false);
        self.guard.reset_additions();
        if is_current { Ok(()) } else { self.make_all_reload_schema() }
    }

    /// The condition for a new object after which this connection may differ from a new one.
    fn exceptions(&self) -> rusqlite::Result<String> {
        let mut exceptions = vec![
            // The first table with AUTOINCREMENT is stored before this one, but parsed after it.
            "name = 'sqlite_sequence'".to_owned(),
            // A view keeps the columns of a table-valued function that the new object hides.
            "lower(name) IN (SELECT lower(name) FROM pragma_module_list)".to_owned(),
        ];
        // Only a load reads the statistics, which can be older than their object.
        for table in ["sqlite_stat1", "sqlite_stat4"] {
            if self.as_engine(|connection| connection.table_exists(Some("main"), table))? {
                let names =
                    format!("SELECT lower(tbl) FROM main.{table} UNION ALL SELECT lower(idx) FROM main.{table}");
                exceptions.push(format!("lower(tbl_name) IN ({names}) OR lower(name) IN ({names})"));
            }
        }
        Ok(exceptions.join(" OR "))
    }
}
