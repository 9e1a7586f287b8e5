//! Inspects a table for a feed: its columns, its key, and which rows a `REPLACE` can delete.

use microcluster_client::sql::tokens::{statement_tokens, unquoted};

use super::schema_index::{SchemaIndex, TableListRow};
use crate::db::{identifier, tokens};

/// SQLite's functions take that many arguments, two for each column.
const COLUMNS_MAX: usize = 500;
const ROWID_NAMES: [&str; 3] = ["rowid", "_rowid_", "oid"];

/// Why a feed cannot follow a table.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum TableError {
    #[error("there is no such table: create it with a schema migration")]
    Missing,
    #[error("it is a {kind}, which has no triggers: list the underlying tables instead")]
    NoTable { kind: String },
    #[error("it has {count} columns, but a feed supports at most {COLUMNS_MAX}")]
    Columns { count: usize },
    #[error(
        "REPLACE can delete rows through the unique index {index}, which is on an expression: move the expression \
         into a generated column, and index that column"
    )]
    Expression { index: String },
    #[error("its columns shadow all three names of the rowid: rename one, or declare a primary key")]
    Rowid,
    #[error("its structure cannot be read: {message}")]
    Sql { message: String },
}

impl From<rusqlite::Error> for TableError {
    fn from(error: rusqlite::Error) -> Self {
        TableError::Sql { message: error.to_string() }
    }
}

/// A table as its triggers see it.
#[derive(Debug)]
pub(super) struct FeedTable {
    pub name: String,
    pub columns: Vec<FeedColumn>,
    /// The columns that tell a row from all others.
    pub key: Vec<FeedColumn>,
    /// Conditions that match the rows conflicting with `NEW`, which a `REPLACE` of `NEW` deletes. Rows with the same
    /// key are excluded, because the change to `NEW` already covers them.
    pub conflicts: Vec<String>,
    /// Some of them belong to a unique index, and not only to the rowid.
    pub has_unique_conflicts: bool,
    /// An `UPDATE` changes a key or conflicts with another row only if it sets one of these. `None` if a unique index
    /// uses a generated column, which may depend on any other.
    pub identifying_columns: Option<Vec<String>>,
    /// The table has triggers of the application, which may write to it in the middle of a statement.
    pub has_triggers: bool,
}

/// One column, or the rowid.
#[derive(Clone, Debug)]
pub(super) struct FeedColumn {
    pub name: String,
    /// Whether it can hold blobs.
    pub blobs: bool,
    /// Whether it can hold reals.
    pub reals: bool,
    /// Whether it can hold long values.
    pub is_long: bool,
    /// Whether values that are equal for SQLite are the same in JSON too.
    is_exact: bool,
    is_generated: bool,
}

impl FeedTable {
    pub fn read(schema: &SchemaIndex<'_>, name: &str) -> Result<FeedTable, TableError> {
        let listed = schema.tables.get(&name.to_ascii_lowercase()).ok_or(TableError::Missing)?;
        let TableListRow { name, kind, without_rowid, is_strict } = listed.clone();
        if kind != "table" {
            let kind = if kind == "view" { "view".to_owned() } else { format!("{kind} table") };
            return Err(TableError::NoTable { kind });
        }
        let indexes = unique_indexes(schema, &name)?;
        let has_key_index = indexes.iter().any(|index| index.is_key);
        let sql = "SELECT name, type, pk, hidden > 1 FROM pragma_table_xinfo(?1) WHERE hidden <> 1";
        let mut statement = schema.connection.prepare(sql)?;
        let read = |row: &rusqlite::Row<'_>| {
            let (name, declared, place): (String, String, i64) = (row.get(0)?, row.get(1)?, row.get(2)?);
            // An INTEGER PRIMARY KEY without an index is another name of the rowid.
            let is_rowid = place > 0 && !without_rowid && !has_key_index;
            let column = if is_rowid { FeedColumn::rowid(&name) } else { FeedColumn::new(name, &declared, is_strict) };
            Ok((place, FeedColumn { is_generated: row.get(3)?, ..column }))
        };
        let columns: Vec<(i64, FeedColumn)> = statement.query_map([&name], read)?.collect::<rusqlite::Result<_>>()?;
        if columns.len() > COLUMNS_MAX {
            return Err(TableError::Columns { count: columns.len() });
        }
        let mut key: Vec<(i64, FeedColumn)> = columns.iter().filter(|(place, _)| *place > 0).cloned().collect();
        key.sort_by_key(|(place, _)| *place);
        let mut key: Vec<FeedColumn> = key.into_iter().map(|(_, column)| column).collect();
        let columns: Vec<FeedColumn> = columns.into_iter().map(|(_, column)| column).collect();
        let mut conflicts = Vec::new();
        if !without_rowid && (key.is_empty() || has_key_index) {
            let rowid = rowid_name(&columns)?;
            if key.is_empty() {
                key.push(FeedColumn::rowid(rowid));
            } else {
                conflicts.push(format!("{}.{rowid} = NEW.{rowid}", identifier(&name)));
            }
        }
        let identifying_columns = identifying_columns(&columns, &key, &indexes);
        let mut has_unique_conflicts = false;
        for index in indexes {
            let is_detectable = index.is_key && key.iter().all(|column| column.is_exact) && index.is_binary();
            if !is_detectable {
                conflicts.push(index.conflict(&name)?);
                has_unique_conflicts = true;
            }
        }
        let has_triggers = schema.triggered.contains(&name);
        Ok(FeedTable { name, columns, key, conflicts, has_unique_conflicts, identifying_columns, has_triggers })
    }
}

impl FeedColumn {
    /// The declared type decides what a column can hold: section 3 of SQLite's "Datatypes", and "STRICT Tables".
    fn new(name: String, declared: &str, is_strict: bool) -> FeedColumn {
        let declared = declared.to_ascii_uppercase();
        let has = |words: &[&str]| words.iter().any(|word| declared.contains(word));
        let (is_integer, is_text) = (has(&["INT"]), has(&["CHAR", "CLOB", "TEXT"]));
        let is_free = declared.is_empty() || has(&["BLOB"]) || (is_strict && declared == "ANY");
        FeedColumn {
            name,
            blobs: !is_strict || is_free,
            reals: if is_strict { !is_integer && !is_text && declared != "BLOB" } else { is_integer || !is_text },
            is_long: !is_strict || is_text || is_free,
            is_exact: is_integer || is_text || !is_free,
            is_generated: false,
        }
    }

    fn rowid(name: &str) -> FeedColumn {
        let name = name.to_owned();
        FeedColumn { name, blobs: false, reals: false, is_long: false, is_exact: true, is_generated: false }
    }
}

/// A unique index, also of a constraint.
struct Index {
    name: String,
    /// It belongs to the primary key.
    is_key: bool,
    /// The names of its columns, none for an expression, with their collations.
    columns: Vec<(Option<String>, String)>,
    /// The condition of a partial index.
    condition: Option<String>,
}

impl Index {
    fn is_binary(&self) -> bool {
        self.columns.iter().all(|(_, collation)| collation.eq_ignore_ascii_case("BINARY"))
    }

    /// Whether the index has this column, or its condition may name it.
    fn uses(&self, column: &str) -> bool {
        let indexed = self.columns.iter().filter_map(|(name, _)| name.clone());
        let named = self.condition.iter().flat_map(|condition| statement_tokens(condition)).filter_map(unquoted);
        indexed.chain(named).any(|name| name.eq_ignore_ascii_case(column))
    }

    /// NULL is equal to nothing, in a unique index as in this condition.
    fn conflict(&self, table: &str) -> Result<String, TableError> {
        let table = identifier(table);
        let mut parts = Vec::new();
        for (column, collation) in &self.columns {
            let column = column.as_ref().ok_or_else(|| TableError::Expression { index: self.name.clone() })?;
            let column = identifier(column);
            parts.push(format!("{table}.{column} = NEW.{column} COLLATE {}", identifier(collation)));
        }
        parts.extend(self.condition.as_ref().map(|condition| format!("({condition})")));
        Ok(parts.join(" AND "))
    }
}

fn identifying_columns(columns: &[FeedColumn], key: &[FeedColumn], indexes: &[Index]) -> Option<Vec<String>> {
    let identifies = |column: &&FeedColumn| {
        key.iter().any(|part| part.name == column.name) || indexes.iter().any(|index| index.uses(&column.name))
    };
    let names = columns.iter().filter(identifies).map(|column| (!column.is_generated).then(|| column.name.clone()));
    names.chain(ROWID_NAMES.map(|name| Some(name.to_owned()))).collect()
}

fn unique_indexes(schema: &SchemaIndex<'_>, table: &str) -> rusqlite::Result<Vec<Index>> {
    let sql = "SELECT name, origin = 'pk', partial FROM pragma_index_list(?1) WHERE \"unique\" ORDER BY name";
    let mut lists = schema.connection.prepare(sql)?;
    let mut columns =
        schema.connection.prepare("SELECT name, coll FROM pragma_index_xinfo(?1) WHERE key ORDER BY seqno")?;
    let index = |row: &rusqlite::Row<'_>| {
        let name: String = row.get(0)?;
        let is_partial: bool = row.get(2)?;
        let condition = schema.indexes.get(&name).filter(|_| is_partial).and_then(|sql| condition(sql));
        let columns =
            columns.query_map([&name], |row| Ok((row.get(0)?, row.get(1)?)))?.collect::<rusqlite::Result<_>>()?;
        Ok(Index { name, is_key: row.get(1)?, columns, condition })
    };
    lists.query_map([table], index)?.collect()
}

/// What follows `WHERE` in the text of a partial index. The columns before it are in brackets.
fn condition(sql: &str) -> Option<String> {
    let mut depth = 0_usize;
    for (at, token) in tokens(sql) {
        match token {
            "(" => depth += 1,
            ")" => depth = depth.saturating_sub(1),
            _ if depth == 0 && token.eq_ignore_ascii_case("WHERE") => {
                return Some(sql[at + token.len()..].trim().to_owned());
            }
            _ => {}
        }
    }
    None
}

/// The name of the rowid that no column has.
fn rowid_name(columns: &[FeedColumn]) -> Result<&'static str, TableError> {
    let is_free = |name: &&&str| !columns.iter().any(|column| column.name.eq_ignore_ascii_case(name));
    ROWID_NAMES.iter().find(is_free).copied().ok_or(TableError::Rowid)
}

/// A text as SQL has it.
pub(super) fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}
