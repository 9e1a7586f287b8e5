//! Dumps the database, except the replication's own tables, as an SQL script for `sqlite3` or another cluster.
//!
//! The script has the format of `.dump` in `sqlite3`: the content of a full-text table is dumped as ordinary tables,
//! and its definition is inserted into `sqlite_schema`.

mod origin;

use std::collections::{BTreeSet, HashSet};
use std::fmt::Write;

use microcluster_client::sql::PARTIAL_DUMP;
use rusqlite::Connection;
use rusqlite::types::ValueRef;

use super::execution::authorizer::{BOOKKEEPING_PREFIX, feed_of, is_cluster_table, readable_tables};
use super::work_unit;
use crate::entry::{Error, Permissions, Value};
use crate::sql::{identifier, tokens};

pub use origin::DumpOrigin;

/// The size limit of a dump in one string. `write_dump` has no limit.
pub const DUMP_BYTES_MAX: usize = 256 << 20;
/// The approximate size of the chunks of a dump or a streamed result.
pub(crate) const CHUNK_BYTES: usize = 64 << 10;
/// Maximum number of chunks in memory: one is written, one waits, and one is sent.
pub(crate) const CHUNKS_MAX: usize = 3;

/// What a dump contains.
#[derive(Debug, Clone, Default)]
pub struct Contents {
    /// The schema alone, without rows.
    pub schema_only: bool,
    /// Without the cluster's own tables. [`Contents::permitted`] then also omits the feeds.
    pub application_only: bool,
    /// Tables whose rows are omitted.
    pub without_rows: Vec<String>,
    /// Only these tables and views, by their names in lower case, and without the triggers of feeds.
    pub only: Option<HashSet<String>>,
    /// The tables and views that the first line names as omitted.
    pub withheld: BTreeSet<String>,
    /// What a comment tells a restore.
    pub origin: Option<DumpOrigin>,
}

impl Contents {
    /// Omits what `permissions` do not allow to read in the state that `connection` sees. It also omits the feeds:
    /// they have deleted rows and hidden columns, and their triggers would keep recording in a plain SQLite file.
    pub fn permitted(self, connection: &Connection, permissions: Option<&Permissions>) -> rusqlite::Result<Contents> {
        if permissions.is_none() && !self.application_only {
            return Ok(self);
        }
        let (readable, withheld) = readable_tables(connection, permissions)?;
        let origin = if self.schema_only { None } else { DumpOrigin::of_cluster(connection)? };
        Ok(Contents { only: Some(readable), withheld, origin, ..self })
    }
}

/// Takes the next chunk of the script out of the string.
pub(crate) type Sink<'a> = &'a mut dyn FnMut(&mut String) -> Result<(), Error>;

/// A table of the schema.
struct DumpedTable {
    name: String,
    kind: String,
    sql: String,
}

impl DumpedTable {
    /// Whether FTS5 has created the table. SQLite also reports an application's table as a shadow table if its name
    /// looks like one.
    fn is_made_by_fts5(&self) -> bool {
        self.kind == "shadow" && self.sql.starts_with("CREATE TABLE '")
    }
}

/// A column of a table that stores rows.
pub(crate) struct DumpedColumn {
    pub name: String,
    pub is_generated: bool,
    /// Whether it is generated on each read, and not stored.
    pub is_virtual: bool,
    /// Whether it is part of the primary key.
    pub is_key: bool,
}

/// The dump of what `connection` sees, in one string.
pub(crate) fn dump(connection: &Connection, contents: Contents) -> Result<String, Error> {
    let mut whole = String::new();
    write_dump(connection, contents, &mut |text| {
        work_unit::reserve(text.len())?;
        whole.push_str(text);
        text.clear();
        if whole.len() > DUMP_BYTES_MAX {
            return Err(Error::TooLarge { what: "the dump", size: whole.len(), limit: DUMP_BYTES_MAX });
        }
        Ok(())
    })?;
    Ok(whole)
}

/// Passes the dump of what `connection` sees to `sink`, in chunks.
pub(crate) fn write_dump(connection: &Connection, contents: Contents, sink: Sink<'_>) -> Result<(), Error> {
    let (contents, mut text) = (&contents, String::new());
    let tables = tables(connection, contents)?;
    if !contents.withheld.is_empty() {
        // Escaped, because a line break would end the comment.
        let names: Vec<String> = contents.withheld.iter().map(|name| format!("{name:?}")).collect();
        let _ = writeln!(text, "-- {PARTIAL_DUMP} {}", names.join(", "));
    }
    if contents.schema_only {
        for table in tables.iter().filter(|table| !table.is_made_by_fts5()) {
            write_definition(&table.sql, &mut text);
        }
        write_others(connection, contents, &mut text)?;
        return sink(&mut text);
    }
    text.push_str("PRAGMA foreign_keys=OFF;\nBEGIN TRANSACTION;\n");
    text.extend(contents.origin.as_ref().map(DumpOrigin::comment));
    for number in ["application_id", "user_version"] {
        let value: i64 = connection.query_row(&format!("PRAGMA {number}"), [], |row| row.get(0))?;
        if value != 0 {
            let _ = writeln!(text, "PRAGMA {number}={value};");
        }
    }
    let has_virtual_ones = tables.iter().any(|table| table.kind == "virtual");
    if has_virtual_ones {
        text.push_str("PRAGMA writable_schema=ON;\n");
    }
    for table in &tables {
        if table.kind == "virtual" {
            let (name, sql) = (quoted(&table.name), quoted(&table.sql));
            let _ = writeln!(
                text,
                "INSERT INTO sqlite_schema(type,name,tbl_name,rootpage,sql)VALUES('table',{name},{name},0,{sql});"
            );
            continue;
        }
        match table.sql.strip_prefix("CREATE TABLE ") {
            Some(rest) if table.kind == "shadow" => {
                write_definition(&format!("CREATE TABLE IF NOT EXISTS {rest}"), &mut text);
            }
            _ => write_definition(&table.sql, &mut text),
        }
        if !contents.without_rows.iter().any(|name| name.eq_ignore_ascii_case(&table.name)) {
            write_rows(connection, &table.name, &mut text, sink)?;
        }
    }
    // Without such a table, the database that loads the dump has no `sqlite_sequence`.
    if has_autoincrement(connection, &tables)? {
        write_sequences(connection, contents, &mut text)?;
    }
    write_others(connection, contents, &mut text)?;
    if has_virtual_ones {
        // `RESET` also makes the loading connection read these tables immediately.
        text.push_str("PRAGMA writable_schema=RESET;\n");
    }
    text.push_str("COMMIT;\n");
    sink(&mut text)
}

fn tables(connection: &Connection, contents: &Contents) -> rusqlite::Result<Vec<DumpedTable>> {
    let sql = "SELECT s.name, l.type, s.sql FROM sqlite_schema s
        JOIN pragma_table_list l ON l.schema = 'main' AND l.name = s.name
        WHERE s.type = 'table' AND s.name NOT LIKE 'sqlite\\_%' ESCAPE '\\' ORDER BY s.rowid";
    let mut tables = connection
        .prepare(sql)?
        .query_map([], |row| Ok(DumpedTable { name: row.get(0)?, kind: row.get(1)?, sql: row.get(2)? }))?
        .collect::<rusqlite::Result<Vec<_>>>()?;
    tables.retain(|table| is_in(&table.name, contents));
    Ok(tables)
}

/// Whether the dump contains the table of that name, and its indexes and triggers.
fn is_in(table: &str, contents: &Contents) -> bool {
    let table = table.to_ascii_lowercase();
    !(table.starts_with(BOOKKEEPING_PREFIX) || contents.application_only && is_cluster_table(&table))
        && contents.only.as_ref().is_none_or(|only| only.contains(&table))
}

/// Indexes, views and triggers.
fn write_others(connection: &Connection, contents: &Contents, text: &mut String) -> Result<(), Error> {
    let mut others = connection.prepare(
        "SELECT tbl_name, sql, name FROM sqlite_schema WHERE type IN ('index', 'trigger', 'view') AND sql NOT NULL
         ORDER BY CASE type WHEN 'index' THEN 1 WHEN 'view' THEN 2 ELSE 3 END, rowid",
    )?;
    let mut rows = others.query([])?;
    while let Some(row) = rows.next()? {
        let is_omitted = contents.only.is_some() && feed_of(row.get_ref(2)?.as_str().unwrap_or_default()).is_some();
        if is_in(row.get_ref(0)?.as_str().unwrap_or_default(), contents) && !is_omitted {
            write_definition(row.get_ref(1)?.as_str().unwrap_or_default(), text);
        }
    }
    Ok(())
}

/// Writes a statement with its semicolon. SQLite stores trailing comments, which must be closed first.
fn write_definition(sql: &str, text: &mut String) {
    let terminated = [";", "\n;", "*/;"].into_iter().map(|ending| format!("{sql}{ending}"));
    let mut complete = terminated.filter(|sql| tokens(sql).last() == Some((sql.len() - 1, ";")));
    let _ = writeln!(text, "{}", complete.next().unwrap_or_else(|| format!("{sql};")));
}

fn has_autoincrement(connection: &Connection, tables: &[DumpedTable]) -> rusqlite::Result<bool> {
    for table in tables.iter().filter(|table| table.kind != "virtual") {
        if autoincrement_key(connection, &table.name)?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The column of a table that has `AUTOINCREMENT`.
pub(super) fn autoincrement_key(connection: &Connection, table: &str) -> rusqlite::Result<Option<String>> {
    let Some(key) = columns(connection, table)?.into_iter().find(|column| column.is_key) else { return Ok(None) };
    let (.., is_autoincrement) = connection.column_metadata(Some("main"), table, key.name.as_str())?;
    Ok(is_autoincrement.then_some(key.name))
}

/// The AUTOINCREMENT counters.
fn write_sequences(connection: &Connection, contents: &Contents, text: &mut String) -> Result<(), Error> {
    let mut statement = connection.prepare("SELECT name, seq FROM sqlite_sequence ORDER BY rowid")?;
    let mut rows = statement.query([])?;
    text.push_str("DELETE FROM sqlite_sequence;\n");
    while let Some(row) = rows.next()? {
        if !is_in(row.get_ref(0)?.as_str().unwrap_or_default(), contents) {
            continue;
        }
        text.push_str("INSERT INTO sqlite_sequence VALUES(");
        literal(row.get_ref(0)?, text);
        text.push(',');
        literal(row.get_ref(1)?, text);
        text.push_str(");\n");
    }
    Ok(())
}

fn write_rows(connection: &Connection, table: &str, text: &mut String, sink: Sink<'_>) -> Result<(), Error> {
    let columns = columns(connection, table)?;
    let names: Vec<String> =
        columns.iter().filter(|column| !column.is_generated).map(|column| identifier(&column.name)).collect();
    let (name, names_joined) = (identifier(table), names.join(","));
    // Generated columns have no values to insert.
    let chosen = if names.len() == columns.len() { String::new() } else { format!("({names_joined})") };
    let rowid = rowid_name(connection, table, &columns)?;
    // NOT INDEXED, because in the order of an index the rows would get other rowids.
    let sql = match rowid {
        Some(rowid) => format!("SELECT {names_joined},{rowid} FROM {name} NOT INDEXED ORDER BY {rowid}"),
        None => format!("SELECT {names_joined} FROM {name} NOT INDEXED"),
    };
    let mut statement = connection.prepare(&sql)?;
    let mut next = 1_i64;
    let mut rows = statement.query([])?;
    let mut reserved = 0;
    while let Some(row) = rows.next()? {
        // A blob has two digits for each byte, and several chunks may wait for a slow reader.
        let bytes = (0..names.len()).map(|index| row.get_ref(index).map(Value::size_of)).sum::<Result<usize, _>>()?;
        work_unit::reserve((bytes * 2 * CHUNKS_MAX).saturating_sub(reserved))?;
        reserved = reserved.max(bytes * 2 * CHUNKS_MAX);
        let number = if rowid.is_some() { row.get::<_, i64>(names.len())? } else { next };
        // The rowid is written only if SQLite itself would choose another one.
        let _ = match rowid.filter(|_| number != next) {
            Some(rowid) => write!(text, "INSERT INTO {name}({rowid},{names_joined}) VALUES({number},"),
            None => write!(text, "INSERT INTO {name}{chosen} VALUES("),
        };
        next = number.wrapping_add(1);
        for index in 0..names.len() {
            if index > 0 {
                text.push(',');
            }
            literal(row.get_ref(index)?, text);
        }
        text.push_str(");\n");
        if text.len() >= CHUNK_BYTES {
            sink(text)?;
        }
    }
    Ok(())
}

/// The columns of a table in the main database, in their order.
pub(crate) fn columns(connection: &Connection, table: &str) -> rusqlite::Result<Vec<DumpedColumn>> {
    let sql = "SELECT name, hidden <> 0, hidden = 2, pk > 0 FROM pragma_table_xinfo(?1, 'main') ORDER BY cid";
    let column = |row: &rusqlite::Row<'_>| {
        let (name, is_generated, is_virtual, is_key) = row.try_into()?;
        Ok(DumpedColumn { name, is_generated, is_virtual, is_key })
    };
    connection.prepare(sql)?.query_map([table], column)?.collect()
}

/// The name of the rowid in a query; `None` if the table has no rowid, or if one of its columns is the rowid.
pub(crate) fn rowid_name(
    connection: &Connection,
    table: &str,
    columns: &[DumpedColumn],
) -> rusqlite::Result<Option<&'static str>> {
    // The primary key is the rowid if it has no index.
    let has_alias = "SELECT EXISTS (SELECT 1 FROM pragma_table_xinfo(?1) WHERE pk > 0)
        AND NOT EXISTS (SELECT 1 FROM pragma_index_list(?1) WHERE origin = 'pk')";
    if is_without_rowid(connection, table)? || connection.query_row(has_alias, [table], |row| row.get(0))? {
        return Ok(None);
    }
    let is_free = |name: &&str| !columns.iter().any(|column| column.name.eq_ignore_ascii_case(name));
    Ok(["rowid", "_rowid_", "oid"].into_iter().find(is_free))
}

/// Whether a table of the main database is WITHOUT ROWID. Only such a table is also an index. `PRAGMA table_list` would
/// visit all tables for each one.
pub(super) fn is_without_rowid(connection: &Connection, table: &str) -> rusqlite::Result<bool> {
    connection.prepare(&format!("PRAGMA main.index_info({})", identifier(table)))?.exists([])
}

fn quoted(text: &str) -> String {
    let mut quoted = String::with_capacity(text.len() + 2);
    literal(ValueRef::Text(text.as_bytes()), &mut quoted);
    quoted
}

fn literal(value: ValueRef<'_>, text: &mut String) {
    let _ = match value {
        ValueRef::Null => write!(text, "NULL"),
        ValueRef::Integer(value) => write!(text, "{value}"),
        ValueRef::Real(value) if value.is_infinite() => write!(text, "{}9e999", if value < 0.0 { "-" } else { "" }),
        // The shortest form that reads back as the same double.
        ValueRef::Real(value) => write!(text, "{value:?}"),
        ValueRef::Text(value) => match std::str::from_utf8(value) {
            Ok(value) if value.contains('\0') => write!(text, "CAST(X'{}' AS TEXT)", Hex(value.as_bytes())),
            Ok(value) if value.contains('\r') => with_carriage_returns(value, text),
            Ok(value) => write!(text, "'{}'", Escaped(value)),
            Err(_) => write!(text, "CAST(X'{}' AS TEXT)", Hex(value)),
        },
        ValueRef::Blob(value) => write!(text, "X'{}'", Hex(value)),
    };
}

/// `sqlite3` drops a carriage return at the end of a line, so a placeholder stands in for it.
fn with_carriage_returns(value: &str, text: &mut String) -> std::fmt::Result {
    let mut mark = "\\r".to_owned();
    while value.contains(&mark) {
        mark.push('r');
    }
    write!(text, "replace('{}','{mark}',char(13))", Escaped(&value.replace('\r', &mark)))
}

/// The content of a string literal.
struct Escaped<'a>(&'a str);

impl std::fmt::Display for Escaped<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut parts = self.0.split('\'');
        f.write_str(parts.next().unwrap_or_default())?;
        parts.try_for_each(|part| f.write_str("''").and_then(|()| f.write_str(part)))
    }
}

/// Bytes as hexadecimal digits.
struct Hex<'a>(&'a [u8]);

impl std::fmt::Display for Hex<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        const DIGITS: &[u8; 16] = b"0123456789abcdef";
        self.0.iter().try_for_each(|byte| {
            f.write_char(DIGITS[usize::from(byte >> 4)].into())?;
            f.write_char(DIGITS[usize::from(byte & 15)].into())
        })
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    /// A database that has loaded the text.
    fn restored(text: &str) -> Connection {
        let restored = Connection::open_in_memory().unwrap();
        restored.execute_batch(text).unwrap();
        restored
    }

    #[test]
    fn a_dump_restores_the_same_database() {
        let original = Connection::open_in_memory().unwrap();
        original
            .execute_batch(
                "CREATE TABLE microcluster_x(a); INSERT INTO microcluster_x VALUES (1);
                 CREATE TABLE t(id INTEGER PRIMARY KEY AUTOINCREMENT, a, \"odd \"\"name\" TEXT, g AS (a || 'x') STORED);
                 INSERT INTO t(a, \"odd \"\"name\") VALUES (NULL, 'it''s'), (-9223372036854775808, 'é'),
                     (0.1, CAST(x'610062' AS TEXT)),
                     (1e300, ''), (9e999, '-'), (-9e999, '-'), (x'00ff', '\u{1F600}'), (3.0, '3');
                 DELETE FROM t WHERE id = 8;
                 INSERT INTO t(a) VALUES ('one' || char(13, 10) || 'two\\r'), (CAST(x'ff' AS TEXT));
                 CREATE TABLE plain(rowid, b); INSERT INTO plain VALUES ('x', 1), ('y', 2), ('z', 3);
                 CREATE INDEX plain_b ON plain(b DESC, rowid); DELETE FROM plain WHERE b = 2;
                 CREATE INDEX i ON t(a); CREATE VIEW v AS SELECT a FROM t;
                 CREATE TRIGGER tr AFTER INSERT ON t BEGIN UPDATE t SET a = 'triggered' WHERE id = new.id; END;
                 CREATE VIRTUAL TABLE f USING fts5(body); INSERT INTO f VALUES ('hello world');
                 CREATE VIRTUAL TABLE words USING fts5vocab(f, row);
                 CREATE VIRTUAL TABLE bare USING fts5(body, content='');
                 INSERT INTO bare(rowid, body) VALUES (7, 'gone');
                 CREATE TABLE post_content(id INTEGER PRIMARY KEY, text);
                 INSERT INTO post_content VALUES (5, 'a product''s own');
                 CREATE VIRTUAL TABLE post USING fts5(text, content='post_content', content_rowid='id');
                 INSERT INTO post(post) VALUES ('rebuild');
                 CREATE TABLE w(k TEXT PRIMARY KEY, v) WITHOUT ROWID; INSERT INTO w VALUES ('k', 1);
                 PRAGMA user_version = 7",
            )
            .unwrap();
        let text = dump(&original, Contents::default()).unwrap();
        assert!(!text.contains("microcluster_") && !text.contains('\r'), "{text}");
        let restored = restored(&text);
        assert_eq!(dump(&restored, Contents::default()).unwrap(), text);
        let number = |sql: &str| -> i64 { restored.query_row(sql, [], |row| row.get(0)).unwrap() };
        assert_eq!(number("SELECT count(*) FROM f WHERE f MATCH 'hello'"), 1);
        assert_eq!(number("SELECT rowid FROM bare WHERE bare MATCH 'gone'"), 7);
        assert_eq!(number("SELECT rowid FROM post WHERE post MATCH 'own'"), 5);
        assert_eq!(number("SELECT _rowid_ FROM plain WHERE b = 3"), 3);
        assert_eq!(number("PRAGMA user_version"), 7);
        assert_eq!(number("INSERT INTO t(a) VALUES (1) RETURNING id"), 11);
    }

    #[test]
    fn reals_come_back_bit_by_bit() {
        let mut rng = StdRng::seed_from_u64(7);
        let connection = Connection::open_in_memory().unwrap();
        for _ in 0..20_000 {
            let real = f64::from_bits(rng.random());
            let mut text = String::new();
            literal(ValueRef::Real(real), &mut text);
            if real.is_finite() {
                let read: f64 = connection.query_row(&format!("SELECT {text}"), [], |row| row.get(0)).unwrap();
                assert_eq!(read.to_bits(), real.to_bits(), "{text}");
            }
        }
    }

    #[test]
    fn the_schema_alone_has_no_rows() {
        let connection = Connection::open_in_memory().unwrap();
        let schema = "CREATE TABLE t(a);\nCREATE TABLE f_content(a);\n\
            CREATE VIRTUAL TABLE f USING fts5(a, content=f_content);\n";
        connection.execute_batch(schema).unwrap();
        connection.execute_batch("INSERT INTO t VALUES (1)").unwrap();
        assert_eq!(dump(&connection, Contents { schema_only: true, ..Contents::default() }).unwrap(), schema);
    }

    #[test]
    fn a_dump_can_leave_out_the_clusters_tables() {
        let connection = Connection::open_in_memory().unwrap();
        let schema = "CREATE TABLE core_schema(a); 
            CREATE TABLE core_cluster_members(id INTEGER PRIMARY KEY AUTOINCREMENT);
            CREATE INDEX i ON core_cluster_members(id); INSERT INTO core_cluster_members VALUES (3);
            CREATE TABLE core_post(a)";
        connection.execute_batch(schema).unwrap();
        let text = dump(&connection, Contents { application_only: true, ..Contents::default() }).unwrap();
        assert_eq!(text, "PRAGMA foreign_keys=OFF;\nBEGIN TRANSACTION;\nCREATE TABLE core_post(a);\nCOMMIT;\n");
    }
}
