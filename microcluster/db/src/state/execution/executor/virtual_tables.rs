//! Loads virtual tables from a `.dump` of `sqlite3`: the definition is a row of the schema, and the tables with the
//! content are dumped like ordinary tables.
//!
//! The row is added to the schema after the last statement, because from then on only the virtual table may write to
//! its content. SQLite cannot open a database with a wrong definition in its schema, so it compiles each definition
//! first.

use rusqlite::config::DbConfig;

use super::{Executor, Stop};
use crate::sql::{Script, Verb, tokens};

/// The start of the statement that adds the row, in newer and in older versions of `sqlite3`.
const BEGINNINGS: [&str; 2] = [
    "INSERT INTO sqlite_schema(type,name,tbl_name,rootpage,sql)VALUES(",
    "INSERT INTO sqlite_master(type,name,tbl_name,rootpage,sql)VALUES(",
];

/// A virtual table to add to the schema.
#[derive(Debug)]
pub(super) struct VirtualTable {
    name: String,
    definition: String,
}

/// The values that a statement adds to the schema; `None` for other statements.
pub(super) fn schema_row(text: &str) -> Option<&str> {
    let text = text.trim_start();
    BEGINNINGS.iter().find_map(|beginning| {
        let (begin, _) = text.split_at_checked(beginning.len())?;
        // With `VALUES(`, so that SQLite can compile them.
        begin.eq_ignore_ascii_case(beginning).then(|| &text[beginning.len() - "VALUES(".len()..])
    })
}

impl Executor {
    /// Reads the row of the schema in `values`, and compiles its definition with the permissions of the request.
    pub(super) fn take_virtual_table(&self, values: &str) -> Result<(), Stop> {
        let row = |row: &rusqlite::Row<'_>| Ok((row.get(0)?, row.get(1)?, row.get(2)?, row.get(3)?, row.get(4)?));
        let (kind, name, table, root, definition): (String, String, String, i64, String) =
            match Script::new(values).next(&self.connection)? {
                Some(mut row_of_values) => row_of_values.query_row([], row)?,
                None => return Err(Stop::sql("a row of the schema has no values")),
            };
        self.note_hazard(values);
        let words: Vec<&str> = tokens(&definition).map(|(_, token)| token).take(5).collect();
        let is_definition = matches!(words[..], [create, is_virtual, table, _, using]
            if [(create, "CREATE"), (is_virtual, "VIRTUAL"), (table, "TABLE"), (using, "USING")]
                .iter().all(|(word, expected)| word.eq_ignore_ascii_case(expected)));
        let is_one = tokens(&definition).all(|(_, token)| token != ";") && !definition.contains('\0');
        if (kind.as_str(), root, &name) != ("table", 0, &table) || !is_definition || !is_one {
            return Err(Stop::refused(
                "only virtual tables can be put into the schema, as the .dump of sqlite3 writes them: \
                 make others with CREATE",
            ));
        }
        self.guard.take_virtual_table();
        Script::new(&definition).next(&self.connection)?;
        self.note_hazard(&definition);
        let is_named = self.guard.take_virtual_table().is_some_and(|made| made == name);
        let mut request_state = self.request_state.borrow_mut();
        if !is_named || request_state.virtual_tables.iter().any(|other| other.name.eq_ignore_ascii_case(&name)) {
            return Err(Stop::sql(format!("the schema cannot have the table {name} like this")));
        }
        request_state.virtual_tables.push(VirtualTable { name, definition });
        Ok(())
    }

    /// Adds the virtual tables to the schema, and opens each of them.
    pub(super) fn put_virtual_tables(&self) -> Result<(), Stop> {
        let tables = std::mem::take(&mut self.request_state.borrow_mut().virtual_tables);
        if tables.is_empty() {
            return Ok(());
        }
        for VirtualTable { name, .. } in &tables {
            let sql = "SELECT EXISTS (SELECT 1 FROM sqlite_schema WHERE lower(name) = lower(?1))";
            if self.as_engine(|connection| connection.query_row(sql, [name], |row| row.get::<_, bool>(0)))? {
                return Err(Stop::sql(format!("there is already another table or index with this name: {name}")));
            }
        }
        self.set_writable_schema(true)?;
        let written = self.as_engine(|connection| {
            let sql = "INSERT INTO sqlite_schema(type, name, tbl_name, rootpage, sql) VALUES ('table', ?1, ?1, 0, ?2)";
            tables.iter().try_for_each(|table| connection.execute(sql, (&table.name, &table.definition)).map(drop))
        });
        self.set_writable_schema(false)?;
        written?;
        self.schema_changed.set(true);
        self.notes.note_schema_change();
        self.make_all_reload_schema()?;
        for VirtualTable { name, definition } in &tables {
            let sql = format!("SELECT * FROM \"{}\" LIMIT 0", name.replace('"', "\"\""));
            // Any error fails the request, which rolls back its changes.
            let opened = self.as_engine(|connection| connection.prepare(&sql).map(drop));
            opened.map_err(|error| Stop::sql(format!("the table {name} cannot be opened: {error}")))?;
            self.check_new_vocabulary_keys(definition, Verb::Define)?;
        }
        Ok(())
    }

    fn set_writable_schema(&self, is_writable: bool) -> rusqlite::Result<()> {
        self.connection.set_db_config(DbConfig::SQLITE_DBCONFIG_DEFENSIVE, !is_writable)?;
        self.connection.set_db_config(DbConfig::SQLITE_DBCONFIG_WRITABLE_SCHEMA, is_writable).map(drop)
    }
}
