//! What a [`Session`](crate::Session) reports about a statement.

use std::sync::Arc;

use super::parameters::spellings;
use super::spool::Spool;
use super::statement::QueryResult;
use super::value::Value;
use crate::sql::tokens;
use crate::support::internal_handle::AsInternal;

/// The result of one statement of a [`Session`](crate::Session).
#[derive(Debug, Clone, Default, PartialEq)]
#[non_exhaustive]
pub struct StatementResult {
    /// The result columns. Empty if the statement does not return rows.
    pub columns: Vec<Column>,
    /// The rows, each with one value for each column.
    pub rows: Vec<Vec<Value>>,
    /// How many rows the statement inserted, updated or deleted, not counting those of triggers.
    pub rows_affected: u64,
    /// The rowid of the row that the session inserted last, or 0.
    pub last_insert_rowid: i64,
    /// Further rows. The session takes them out before it returns the result.
    pub(crate) spool: Option<Arc<Spool>>,
}

/// A result column.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Column {
    /// The column's name or alias.
    pub name: String,
    /// The type in the table's definition, such as `DATETIME`. `None` for an expression.
    pub declared_type: Option<String>,
}

/// What SQLite knows about a statement before it runs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Description {
    /// The name of each parameter with its prefix, such as `:id` or `?3`. `None` for `?`.
    pub parameters: Vec<Option<String>>,
    /// The result columns.
    pub columns: Vec<Column>,
    /// Whether the statement leaves the database unchanged.
    pub is_read_only: bool,
    /// Whether it is `EXPLAIN` or `EXPLAIN QUERY PLAN`.
    pub is_explain: bool,
}

impl StatementResult {
    /// The result of a write. `declared` are its columns, as far as they are known.
    pub(crate) fn of_write(result: QueryResult, declared: &[Column]) -> StatementResult {
        match result {
            QueryResult::Changed { rows_affected } => StatementResult { rows_affected, ..StatementResult::default() },
            QueryResult::Rows { columns, rows } => {
                let column = |(index, name): (usize, String)| {
                    let declared = declared.get(index).filter(|column| column.name == name);
                    Column { declared_type: declared.and_then(|column| column.declared_type.clone()), name }
                };
                let columns = columns.into_iter().enumerate().map(column).collect();
                StatementResult { columns, rows_affected: rows.len() as u64, rows, ..StatementResult::default() }
            }
        }
    }

    /// The size of the values, as the limit on results counts it.
    pub(crate) fn size(&self) -> usize {
        self.rows.iter().flatten().map(|value| value.internal().size()).sum::<usize>()
            + self.spool.as_ref().map_or(0, |spool| spool.size)
    }
}

impl Column {
    pub(crate) fn all_of(statement: &rusqlite::Statement<'_>) -> Vec<Column> {
        let mut columns = Vec::with_capacity(statement.column_count());
        for column in statement.columns() {
            let declared_type = column.decl_type().map(str::to_owned);
            columns.push(Column { name: column.name().to_owned(), declared_type });
        }
        columns
    }
}

impl Description {
    /// Describes the statement that was compiled from `sql`.
    pub(crate) fn of(statement: &rusqlite::Statement<'_>, sql: &str) -> Description {
        Description {
            parameters: parameter_names(statement, sql).into_iter().map(|name| name.map(str::to_owned)).collect(),
            columns: Column::all_of(statement),
            is_read_only: statement.readonly(),
            is_explain: statement.is_explain() != 0,
        }
    }
}

/// Takes the names from the text, because SQLite searches all of them for each one, and may not have got them.
fn parameter_names<'a>(statement: &'a rusqlite::Statement<'_>, sql: &'a str) -> Vec<Option<&'a str>> {
    let count = statement.parameter_count();
    // The tokenizer does not know SQLite's undocumented `#name`.
    if count == 0 || sql.contains('#') && tokens(sql).any(|(_, token)| token == "#") {
        return (1..=count).map(|place| statement.parameter_name(place)).collect();
    }
    let mut names = spellings(sql);
    names.resize(count, None);
    names
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sql::prepare_one;

    #[test]
    fn a_description_has_the_parameter_names_that_sqlite_gives_the_original_text() {
        let connection = rusqlite::Connection::open_in_memory().unwrap();
        let many: String = (0..1_000).map(|number| format!(", (:p{number})")).collect();
        for sql in [
            "SELECT ':a'",
            "SELECT :a, ?1, ?, ?2, ?05, ?5, ?4, @größe, :a, $b::c(d), '#'",
            "SELECT #a, ?3, :b",
            &format!("VALUES (?2){many}"),
        ] {
            let plain = connection.prepare(sql).unwrap();
            let name = |place| plain.parameter_name(place).map(str::to_owned);
            let expected: Vec<_> = (1..=plain.parameter_count()).map(name).collect();
            assert_eq!(Description::of(&prepare_one(&connection, sql).unwrap(), sql).parameters, expected, "{sql}");
        }
    }
}
