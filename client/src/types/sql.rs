//! Requests and results of the SQL endpoint.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::lenient;

/// Statements to run as one atomic transaction. [`SqlBatch`] is for statements that each have their own parameters.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SqlRequest {
    /// One or more statements.
    pub query: String,
    /// Values for `?1`, `?2`, …: null, a boolean, a number or a string. Pass a blob as `{"blob": "…"}` with hexadecimal
    /// digits. A string of the form `x'…'` is rejected as ambiguous; `{"text": "…"}` passes any string.
    #[serde(default, skip_serializing_if = "Vec::is_empty", deserialize_with = "lenient::null_default")]
    pub parameters: Vec<Value>,
    /// The read consistency level.
    #[serde(default, deserialize_with = "lenient::null_default")]
    #[serde(skip_serializing_if = "Consistency::is_default")]
    pub consistency: Consistency,
}

impl SqlRequest {
    /// Creates a request with no parameters and linearizable reads.
    pub fn new(query: impl Into<String>) -> Self {
        SqlRequest { query: query.into(), ..SqlRequest::default() }
    }

    /// Sets the parameter values.
    #[must_use]
    pub fn with_parameters(mut self, parameters: Vec<Value>) -> Self {
        self.parameters = parameters;
        self
    }

    /// Sets the read consistency level.
    #[must_use]
    pub fn with_consistency(mut self, consistency: Consistency) -> Self {
        self.consistency = consistency;
        self
    }
}

/// Several statements, each with its own parameters, to run as one atomic transaction.
///
/// ```
/// use microcluster_client::{SqlBatch, SqlStatement};
/// use serde_json::json;
///
/// let add = SqlStatement::new("UPDATE account SET balance = balance + ?1 WHERE id = ?2");
/// let batch = SqlBatch::new(vec![
///     add.clone().with_parameters(vec![json!(-5), json!(1)]),
///     add.with_parameters(vec![json!(5), json!(2)]),
/// ]);
/// assert_eq!(batch.statements.len(), 2);
/// ```
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct SqlBatch {
    /// The statements, in execution order.
    pub statements: Vec<SqlStatement>,
    /// Marks the statements as one chunk of a longer script. A `BEGIN` or `PRAGMA foreign_keys=OFF` may
    /// then be closed in a later chunk, and the daemon skips the foreign key check if foreign keys are
    /// off at the end of the chunk.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub piece: bool,
}

/// One statement of a [`SqlBatch`].
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct SqlStatement {
    /// The statement. Without parameters, it may be a script of any number of statements.
    pub query: String,
    /// Values for `?1`, `?2`, …, as in a [`SqlRequest`].
    #[serde(default, skip_serializing_if = "Vec::is_empty", deserialize_with = "lenient::null_default")]
    pub parameters: Vec<Value>,
}

impl SqlBatch {
    /// Creates a batch that runs these statements in order.
    pub fn new(statements: Vec<SqlStatement>) -> Self {
        SqlBatch { statements, piece: false }
    }
}

impl SqlStatement {
    /// Creates a statement without parameters.
    pub fn new(query: impl Into<String>) -> Self {
        SqlStatement { query: query.into(), parameters: Vec::new() }
    }

    /// Sets the parameter values.
    #[must_use]
    pub fn with_parameters(mut self, parameters: Vec<Value>) -> Self {
        self.parameters = parameters;
        self
    }
}

/// The consistency level of a read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum Consistency {
    /// The read sees every write that any member acknowledged before the request.
    #[default]
    Linearizable,
    /// The read uses this member's copy without contacting other members, so it may be stale.
    Local,
}

impl Consistency {
    /// Whether this is the default, which may be omitted on the wire.
    fn is_default(&self) -> bool {
        *self == Consistency::default()
    }
}

/// The results of a request, one for each statement.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct SqlResults {
    /// The results; `null` for a request without statements.
    #[serde(rename = "Results")]
    pub results: Option<Vec<SqlResult>>,
}

impl SqlResults {
    /// Replaces each `{"text": "…"}` with its string. Use this for columns that hold neither blobs nor infinite
    /// numbers, which then look the same as such strings.
    #[must_use]
    pub fn untagged(mut self) -> SqlResults {
        let rows = self.results.iter_mut().flatten().filter_map(|result| result.rows.as_mut());
        for value in rows.flatten().flatten() {
            if let Some(text) = value.get_mut("text") {
                *value = text.take();
            }
        }
        self
    }
}

impl From<Vec<SqlResult>> for SqlResults {
    fn from(results: Vec<SqlResult>) -> Self {
        SqlResults { results: (!results.is_empty()).then_some(results) }
    }
}

impl IntoIterator for SqlResults {
    type Item = SqlResult;
    type IntoIter = std::vec::IntoIter<SqlResult>;

    fn into_iter(self) -> Self::IntoIter {
        self.results.unwrap_or_default().into_iter()
    }
}

/// The result of one statement.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct SqlResult {
    /// Whether the statement returns rows.
    #[serde(rename = "type")]
    pub kind: SqlResultType,
    /// The names of the columns; `null` without rows.
    pub columns: Option<Vec<String>>,
    /// The rows, or `null` without rows. Integers are exact to 64 bits, and a blob is the string `x'…'`. A string that
    /// looks like a blob, `Inf` or `-Inf` is `{"text": "…"}`.
    pub rows: Option<Vec<Vec<Value>>>,
    /// The number of rows that the statement wrote, including with `RETURNING`.
    pub rows_affected: u64,
}

/// Whether a statement returned rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum SqlResultType {
    /// The statement returns rows.
    Select,
    /// The statement returns no rows.
    Exec,
}

impl SqlResult {
    /// Creates a result with rows.
    #[must_use]
    pub fn select(columns: Vec<String>, rows: Vec<Vec<Value>>) -> Self {
        let (columns, rows) = (Some(columns), Some(rows));
        SqlResult { kind: SqlResultType::Select, columns, rows, rows_affected: 0 }
    }

    /// Creates a result without rows.
    #[must_use]
    pub fn exec(rows_affected: u64) -> Self {
        SqlResult { kind: SqlResultType::Exec, columns: None, rows: None, rows_affected }
    }
}

/// An SQL dump of the database.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct SqlDump {
    /// The statements that recreate the database.
    pub text: String,
}

/// A running statement or transaction, from `GET /core/1.0/database/activity`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct RunningStatement {
    /// Identifies it, for cancellation.
    pub id: String,
    /// The member that runs it.
    pub member: String,
    /// What it is.
    pub kind: StatementKind,
    /// The request or job that started it. Empty if unknown.
    pub client: String,
    /// How long it has been running, in milliseconds.
    pub elapsed_ms: u64,
    /// The start of the current SQL statement, without string and blob literals.
    pub sql: String,
}

/// The kind of a [`RunningStatement`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum StatementKind {
    /// A query. It delays no write.
    Read,
    /// A write that the leader executes. It holds the cluster's write lock.
    Write,
    /// A transaction that holds the cluster's write lock.
    Transaction,
    /// A committed write that the member applies. It cannot be cancelled.
    Apply,
    /// A kind from a later version.
    #[default]
    #[serde(other)]
    Unknown,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_have_the_recorded_shape() {
        let text = r#"{"Results":[{"type":"exec","columns":null,"rows":null,"rows_affected":1}]}"#;
        let results: SqlResults = serde_json::from_str(text).unwrap();
        assert_eq!(results, SqlResults { results: Some(vec![SqlResult::exec(1)]) });
        assert_eq!(serde_json::to_string(&results).unwrap(), text);
        assert_eq!(serde_json::to_string(&SqlResults::default()).unwrap(), r#"{"Results":null}"#);
    }

    #[test]
    fn integers_stay_exact() {
        let text = r#"{"type":"select","columns":["n"],"rows":[[9223372036854775807],[-9223372036854775808]],"rows_affected":0}"#;
        let result: SqlResult = serde_json::from_str(text).unwrap();
        let rows = result.rows.as_ref().unwrap();
        assert_eq!((rows[0][0].as_i64(), rows[1][0].as_i64()), (Some(i64::MAX), Some(i64::MIN)));
        assert_eq!(serde_json::to_string(&result).unwrap(), text);
    }

    #[test]
    fn a_batch_leaves_out_default_values() {
        let statements =
            vec![SqlStatement::new("SELECT 1"), SqlStatement::new("SELECT ?1").with_parameters(vec![true.into()])];
        let mut batch = SqlBatch::new(statements);
        let text = r#"{"statements":[{"query":"SELECT 1"},{"query":"SELECT ?1","parameters":[true]}]}"#;
        assert_eq!(serde_json::to_string(&batch).unwrap(), text);
        assert_eq!(serde_json::from_str::<SqlBatch>(text).unwrap(), batch);
        batch.piece = true;
        assert!(serde_json::to_string(&batch).unwrap().ends_with(r#"],"piece":true}"#));
    }

    #[test]
    fn a_plain_request_is_the_query_alone() {
        let request = SqlRequest::new("SELECT 1");
        assert_eq!(serde_json::to_string(&request).unwrap(), r#"{"query":"SELECT 1"}"#);
        let text = r#"{"query":"SELECT ?1","parameters":[1],"consistency":"local"}"#;
        let request: SqlRequest = serde_json::from_str(text).unwrap();
        assert_eq!(request.consistency, Consistency::Local);
        assert_eq!(serde_json::to_string(&request).unwrap(), text);
        assert!(serde_json::from_str::<SqlRequest>("{}").is_err());
    }
}
