//! SQL over the control socket, for recent clients of the Go daemon. A column's declared type determines how its values
//! are serialized.

mod declared_types;

use axum::response::Response;
use microcluster_client::{Consistency, SqlDump, SqlRequest, SqlResult, SqlResults};

use super::{ABOUT_TIMEOUT, SQL_ERRORS};
use crate::api::core_action::{Chapter, Route, SQL_BODY_MAX, Success, get, post};
use crate::api::envelope::ApiResponse;
use crate::api::extract::{Body, Flags};
use crate::db::{AsInternal, DeclaredTypes, QueryResult, Value, written_rows};
use crate::error::{Error, Result};
use crate::membership::upgrade::Replica;
use crate::modules::sql;
use crate::state::{Need, State};
use declared_types::Declared;

pub(crate) fn routes() -> Vec<Route> {
    Chapter::Database.routes([
        get("/core/control/sql", "Dump the database as SQL over the control socket", control_sql_dump)
            .with_secrets()
            .on_socket()
            .bounded()
            .need(Need::Member(Replica::Repairable))
            .details("Equivalent to `GET /core/internal/sql`, for clients of the Go daemon.")
            .flag("schema", "`1` or `true`: dump only the schema.")
            .returns(Success::of::<SqlDump>())
            .fails(413, "The database is too large for one response."),
        post("/core/control/sql", "Run SQL over the control socket", control_sql_run)
            .keyed_sql()
            .on_socket()
            .bounded()
            .need(Need::Member(Replica::Repairable))
            .body_limit(SQL_BODY_MAX)
            .unlogged()
            .details(
                "For clients of the Go daemon. Values are encoded as the Go daemon encodes them: depending on a \
                 column's declared type, numbers become `true` or `false` and timestamps become RFC 3339. A blob is \
                 returned as a string if it is valid UTF-8. An empty set of rows is `null`.",
            )
            .query("timeout_ms", ABOUT_TIMEOUT)
            .fails_with(SQL_ERRORS),
    ])
}

/// All statements of a request are one transaction.
async fn control_sql_run(
    state: State,
    key: Option<sql::IdempotencyKey>,
    flags: Flags,
    Body(request): Body<SqlRequest>,
) -> Result<ApiResponse<SqlResults>> {
    // Any other result is the same on all members.
    if request.consistency == Consistency::Local
        && let Some(target) = flags.text("target")
        && state.name().is_none_or(|name| name.as_str() != target)
    {
        return Err(Error::bad_request("this route does not forward a local read to a target; use /core/internal/sql"));
    }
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

/// The database as SQL, or with `schema=1` only its schema.
async fn control_sql_dump(state: State, flags: Flags) -> Result<Response> {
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
