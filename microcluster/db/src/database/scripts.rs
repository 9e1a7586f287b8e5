//! Executes SQL scripts from the CLI and REST clients as one transaction.

use std::sync::Arc;

use microcluster_client::sql::statements;

use super::submit::check_effect;
use super::{Consistency, Database, WriteForm, WriteOptions};
use crate::entry::{Body, Error, QueryResult, REQUEST_BYTES_MAX, Statement, Value, places};
use crate::sql::{Verb, contains, tokens};
use crate::state::Read;
use crate::state::reads::local_queries;
use crate::support::internal_handle::{AsInternal, Internal};

impl Database {
    /// Executes a script of statements without parameters, in one transaction.
    ///
    /// # Errors
    /// Same as [`Database::sql`].
    pub async fn execute_batch(&self, sql: &str) -> Result<(), Error> {
        self.sql(sql, Vec::new(), Consistency::Linearizable).await.map(drop)
    }

    /// Executes an SQL script in one transaction, as the REST API does. `consistency` applies if the script is
    /// read-only. Numbered `parameters` (`?1`) are shared by all statements; each unnumbered parameter binds the next
    /// value.
    ///
    /// # Errors
    /// Any [`Error`]. If the script has several statements or lines, the message starts with the position of the error.
    pub async fn sql(
        &self,
        sql: &str,
        parameters: Vec<Value>,
        consistency: Consistency,
    ) -> Result<Vec<QueryResult>, Error> {
        self.internal().run(Statement::with(sql, parameters)?, consistency).await
    }

    /// Executes a script that is known to write, in one transaction.
    pub(crate) async fn script(&self, script: String) -> Result<Vec<QueryResult>, Error> {
        let options = WriteOptions { is_checked: true, ..WriteForm::Script.into() };
        self.internal().write(vec![Statement::new(script)], options).await
    }
}

impl Internal<Database> {
    /// [`Database::sql`], for a caller that owns the text.
    ///
    /// # Errors
    /// As for that method.
    pub async fn run(&self, mut text: Statement, consistency: Consistency) -> Result<Vec<QueryResult>, Error> {
        text.sql.truncate(without_end(&text.sql)?.len());
        let (sql, has_parameters) = (text.sql.as_str(), !text.parameters.is_empty());
        self.note_tables([sql]);
        let verb = Verb::of(sql);
        // One statement that changes rows needs neither the checks nor the splitting below.
        if verb.changes_rows() && has_parameters && is_single(sql) && !self.is_read_only() {
            return Ok(self.submit(Body::Statements([text].into()), None).await?.1);
        }
        check_effect(std::iter::once(sql))?;
        if has_parameters && let Some(parts) = parts(sql, &text.parameters)? {
            return self.write(parts, WriteForm::Parts.into()).await;
        }
        if !verb.writes() {
            self.reach(consistency).await?;
            let shared = Arc::new(text);
            let read = if self.caller.permissions.is_some() {
                Box::pin(self.read_restricted(&shared)).await
            } else {
                let text = Arc::clone(&shared);
                self.read_sql(&shared.sql, move |readers, work_unit| {
                    local_queries::read(readers, &text.sql, &text.parameters, work_unit)
                })
                .await
            };
            if let Read::Results(results) = read? {
                return Ok(results);
            }
            text = Arc::unwrap_or_clone(shared);
        }
        // Boxed, so that the future of a read stays small.
        if has_parameters { Box::pin(self.batch(vec![text])).await } else { Box::pin(self.script(text.sql)).await }
    }
}

/// The text without the NULs that some programs append. Any other NUL is an error, because SQLite ignores the text
/// after it.
pub(super) fn without_end(sql: &str) -> Result<&str, Error> {
    let sql = sql.trim_end_matches('\0');
    let Some(at) = sql.find('\0') else { return Ok(sql) };
    let line = 1 + sql[..at].matches('\n').count();
    let message = format!(
        "line {line}: the text contains a NUL character, which would truncate the SQL; write char(0) instead, or \
         remove it"
    );
    Err(Error::Sql { message })
}

/// For each statement of these texts, whether it writes. Empty if no statement returns rows that it has written.
pub fn written_rows<'a>(texts: impl IntoIterator<Item = &'a str> + Clone) -> Vec<bool> {
    if !texts.clone().into_iter().any(|text| contains(text, "RETURNING")) {
        return Vec::new();
    }
    texts.into_iter().flat_map(statements).map(|statement| Verb::of(statement.text).changes_rows()).collect()
}

/// Whether all statements of the text are queries, so that it has no effect and may run twice.
pub fn has_only_queries(sql: &str) -> bool {
    Verb::is_query(sql) && (is_single(sql) || statements(sql).all(|statement| Verb::is_query(statement.text)))
}

/// Whether the text is a single query.
pub fn is_one_query(sql: &str) -> bool {
    Verb::is_query(sql) && statements(sql).nth(1).is_none()
}

/// Whether the text certainly has at most one statement.
fn is_single(sql: &str) -> bool {
    !sql.trim_end_matches([';', ' ', '\n']).contains(';')
}

/// The statements of a text, each with its values; `None` for a single statement.
pub(super) fn parts(sql: &str, values: &[Value]) -> Result<Option<Vec<Statement>>, Error> {
    if is_single(sql) {
        return Ok(None);
    }
    let mut parts = Vec::new();
    let (mut used, mut highest, mut size) = (0, 0, 0);
    for text in statements(sql).map(|statement| statement.text) {
        let count = places(text).len();
        let is_numbered = tokens(text).any(|(_, token)| token.len() > 1 && token.starts_with('?'));
        let first = if is_numbered { 0 } else { used };
        used += if is_numbered { 0 } else { count };
        highest = highest.max(first + count);
        let bound = values.get(first..first + count).unwrap_or_default();
        // Before the copy, because each of many statements can name the same large value.
        size += bound.iter().map(|value| value.internal().size()).sum::<usize>();
        if size > REQUEST_BYTES_MAX && !parts.is_empty() {
            return Err(Error::TooLarge { what: "the request", size, limit: REQUEST_BYTES_MAX });
        }
        parts.push(Statement { sql: text.to_owned(), parameters: bound.to_vec() });
    }
    let (count, given) = (parts.len(), values.len());
    if count > 1 && highest != given {
        let message =
            format!("the {count} statements have {highest} parameters in total, but {given} values were given");
        return Err(Error::Sql { message });
    }
    Ok((count > 1).then_some(parts))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn shared(sql: &str, count: i64) -> Vec<Vec<i64>> {
        let values: Vec<Value> = (1..=count).map(Value::Integer).collect();
        let integer = |value: Value| if let Value::Integer(integer) = value { integer } else { 0 };
        let parts = parts(sql, &values).unwrap().unwrap_or_default();
        parts.into_iter().map(|part| part.parameters.into_iter().map(integer).collect()).collect()
    }

    #[test]
    fn statements_share_values_by_number_or_take_them_in_turn() {
        assert_eq!(shared("INSERT INTO t VALUES (?1, 5); INSERT INTO t VALUES (?2, 6);", 2), [vec![1], vec![1, 2]]);
        assert_eq!(
            shared("INSERT INTO t VALUES (?, ';'); -- ;\nSELECT 1; INSERT INTO t VALUES (?, ?)", 3),
            [vec![1], vec![], vec![2, 3]]
        );
        assert!(shared("SELECT ?1, ';' ;; -- one", 1).is_empty());
        let trigger = "CREATE TRIGGER r AFTER INSERT ON t BEGIN SELECT 1; END; INSERT INTO t VALUES (?1)";
        assert_eq!(shared(trigger, 1), [vec![], vec![1]]);
        let error = parts("SELECT ?; SELECT ?", &[Value::Null]).unwrap_err().to_string();
        assert!(error.contains("2 parameters"), "{error}");
        let copies = parts(&"SELECT ?1;".repeat(17), &[Value::Blob(vec![0; 1 << 20])]);
        assert_matches!(copies, Err(Error::TooLarge { .. }));
    }

    #[test]
    fn written_rows_are_distinguished_from_read_rows() {
        let trigger = "CREATE TRIGGER r AFTER INSERT ON t BEGIN SELECT 1; DELETE FROM u; END";
        let text = format!(
            "INSERT INTO t VALUES (1) RETURNING a; ;{trigger};\nWITH x AS (SELECT 1) DELETE FROM t RETURNING a"
        );
        assert_eq!(
            written_rows([text.as_str(), "WITH x AS (SELECT ';') SELECT * FROM x;"]),
            [true, false, true, false]
        );
        assert_eq!(written_rows(["CREATE TABLE trigger (a); DELETE FROM trigger RETURNING a"]), [false, true]);
        assert!(written_rows(["DELETE FROM t"]).is_empty());
    }

    #[test]
    fn a_text_with_any_other_statement_is_not_only_queries() {
        for (sql, has_only, is_one) in [
            ("select ';'; -- the end", true, true),
            ("WITH x AS (SELECT 1) SELECT * FROM x", true, true),
            ("VALUES (1); SELECT 2", true, false),
            ("SELECT 1; DELETE FROM t", false, false),
            ("WITH x AS (SELECT 1) DELETE FROM t RETURNING a", false, false),
            ("SELECT 1; PRAGMA user_version = 2", false, false),
            ("BEGIN", false, false),
            ("", false, false),
        ] {
            assert_eq!((has_only_queries(sql), is_one_query(sql)), (has_only, is_one), "{sql}");
        }
    }

    #[test]
    fn a_nul_in_the_text_is_an_error_with_its_line() {
        assert_eq!(without_end("SELECT 1;\0\0").unwrap(), "SELECT 1;");
        let error = without_end("SELECT 1;\n\0\nSELECT 2").unwrap_err().to_string();
        assert!(error.starts_with("line 2: "), "{error}");
    }
}
