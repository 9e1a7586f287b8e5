//! SQL over the control socket, for recent clients of the Go daemon. A column's declared type determines how its values
//! are serialized.

mod declared_types;

use axum::response::Response;
use microcluster_client::{SqlRequest, SqlResult, SqlResults};

use super::sql;
use crate::api::envelope::ApiResponse;
use crate::api::extract::{Body, Flags};
use crate::db::{AsInternal, DeclaredTypes, QueryResult, Value, written_rows};
use crate::error::Result;
use crate::state::State;
use declared_types::Declared;

/// POST `/core/control/sql`: all statements of a request are one transaction.
pub async fn control_sql_run(
    state: State,
    key: Option<sql::IdempotencyKey>,
    flags: Flags,
    Body(request): Body<SqlRequest>,
) -> Result<ApiResponse<SqlResults>> {
    let text = request.query.clone();
    let parameters = request.parameters.into_iter().map(sql::Parameter::from).collect();
    let script = sql::Script { query: request.query, parameters, consistency: request.consistency };
    let results = sql::run(state.node()?.upgrades.database_for_sql(), key, &flags, script).await?;
    // The rows become a tree of JSON values, and then a string.
    let sizes = sql::sizes(&results);
    let _memory = sql::reserve(&results, &written_rows([text.as_str()]), sizes.rows + 2 * sizes.json)?;
    let mut types = declared_types(&state, &text, &results).await.into_iter();
    let typed = |result| match result {
        QueryResult::Changed { rows_affected } => SqlResult::exec(rows_affected),
        QueryResult::Rows { columns, rows } => select(columns, rows, &types.next().unwrap_or_default()),
    };
    let results: Vec<_> = results.into_iter().map(typed).collect();
    Ok(ApiResponse(SqlResults::from(results)))
}

/// GET `/core/control/sql`: the database as SQL, or with `schema=1` only its schema.
pub async fn control_sql_dump(state: State, flags: Flags) -> Result<Response> {
    sql::dump(&state.node()?.app_db, flags.has("schema")).await
}

/// The declared types of the columns of each result with rows. Returns an empty list instead of an error, because an
/// error would tell the caller that the statements did not run.
async fn declared_types(state: &State, text: &str, results: &[QueryResult]) -> Vec<DeclaredTypes> {
    let columns = |result: &QueryResult| match result {
        QueryResult::Rows { columns, .. } => Some(columns.clone()),
        QueryResult::Changed { .. } => None,
    };
    let columns: Vec<_> = results.iter().filter_map(columns).collect();
    let Ok(node) = state.node() else { return Vec::new() };
    if columns.is_empty() {
        return Vec::new();
    }
    node.upgrades.database_for_sql().internal().declared_types(text, columns).await.unwrap_or_else(|e| {
        tracing::warn!(
            error = %e,
            "cannot read the declared column types of a result; returning its values as stored"
        );
        Vec::new()
    })
}

/// The result of a statement with rows. Columns without a declared type are written as they are stored.
fn select(columns: Vec<String>, rows: Vec<Vec<Value>>, types: &[Option<String>]) -> SqlResult {
    let declared: Vec<_> = types.iter().map(|declared| Declared::of(declared.as_deref())).collect();
    let row = |row: Vec<_>| {
        let declared = declared.iter().copied().chain(std::iter::repeat(Declared::Other));
        row.into_iter().zip(declared).map(|(value, declared)| declared.json(value)).collect()
    };
    let rows: Vec<_> = rows.into_iter().map(row).collect();
    let mut result = SqlResult::select(columns, rows);
    result.rows.take_if(|rows| rows.is_empty());
    result
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn rows_of_an_empty_result_are_null() {
        let empty = select(vec!["a".into()], vec![], &[]);
        assert_eq!((empty.columns, empty.rows), (Some(vec!["a".to_owned()]), None));
        let one = select(vec!["a".into(), "b".into()], vec![vec![Value::Integer(1); 2]], &[Some("BOOLEAN".into())]);
        assert_eq!(one.rows, Some(vec![vec![json!(true), json!(1)]]));
    }
}
