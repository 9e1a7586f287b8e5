//! An index of the schema, read once for all feeds. SQLite has none, so each query by name would scan the whole schema.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::ops::Bound;

use rusqlite::{Connection, Row};

pub(super) struct SchemaIndex<'a> {
    pub connection: &'a Connection,
    /// The tables and views, by their names in lower case.
    pub tables: HashMap<String, TableListRow>,
    /// The SQL of each index.
    pub indexes: HashMap<String, String>,
    /// The tables that have triggers of the application.
    pub triggered: HashSet<String>,
    /// The SQL of the tables and of the triggers whose names start with `feed_`.
    feed_tables: HashMap<String, String>,
    feed_triggers: BTreeMap<String, String>,
}

/// A row of `PRAGMA table_list`.
#[derive(Clone)]
pub(super) struct TableListRow {
    pub name: String,
    pub kind: String,
    pub without_rowid: bool,
    pub is_strict: bool,
}

impl<'a> SchemaIndex<'a> {
    pub fn read(connection: &'a Connection) -> rusqlite::Result<SchemaIndex<'a>> {
        let listed = |row: &Row<'_>| {
            let table = TableListRow {
                name: text(row, 0)?,
                kind: row.get(1)?,
                without_rowid: row.get(2)?,
                is_strict: row.get(3)?,
            };
            Ok((table.name.to_ascii_lowercase(), table))
        };
        let sql = "SELECT name, type, wr, strict FROM pragma_table_list WHERE schema = 'main'";
        let tables = connection.prepare(sql)?.query_map([], listed)?.collect::<rusqlite::Result<_>>()?;
        let (indexes, triggered, feed_tables, feed_triggers) = Default::default();
        let mut index = SchemaIndex { connection, tables, indexes, triggered, feed_tables, feed_triggers };
        let sql = "SELECT type, name, sql, tbl_name, name GLOB 'feed_*:*:*' FROM sqlite_schema WHERE sql NOT NULL";
        let mut objects = connection.prepare(sql)?;
        let mut rows = objects.query([])?;
        while let Some(row) = rows.next()? {
            let (kind, name) = (text(row, 0)?, text(row, 1)?);
            if kind == "trigger" && !row.get::<_, bool>(4)? {
                index.triggered.insert(text(row, 3)?);
            }
            match (kind.as_str(), name.starts_with("feed_")) {
                ("index", _) => index.indexes.insert(name, text(row, 2)?),
                ("table", true) => index.feed_tables.insert(name, text(row, 2)?),
                ("trigger", true) => index.feed_triggers.insert(name, text(row, 2)?),
                _ => None,
            };
        }
        Ok(index)
    }

    /// The SQL of a feed's own tables and triggers, by name.
    pub fn objects_of(&self, tables: [&String; 2], trigger_prefix: &str) -> BTreeMap<String, String> {
        let tables = tables.into_iter().filter_map(|name| self.feed_tables.get_key_value(name));
        let triggers = self.feed_triggers.range::<str, _>((Bound::Included(trigger_prefix), Bound::Unbounded));
        let triggers = triggers.take_while(|(name, _)| name.starts_with(trigger_prefix));
        tables.chain(triggers).map(|(name, sql)| (name.clone(), sql.clone())).collect()
    }
}

/// An imported schema can have text that is not UTF-8, which must not stop the feeds of other tables.
fn text(row: &Row<'_>, column: usize) -> rusqlite::Result<String> {
    Ok(String::from_utf8_lossy(row.get_ref(column)?.as_bytes()?).into_owned())
}
