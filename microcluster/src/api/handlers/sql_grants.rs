//! Handlers that list, grant and revoke the SQL permissions of groups.

use axum::extract::Path;
use microcluster_client::{Empty, SqlGrant, SqlPermissions, TablePattern};
use schemars::JsonSchema;
use serde::Deserialize;

use crate::api::envelope::{ApiResponse, EMPTY};
use crate::api::extract::StrictBody;
use crate::error::Result;
use crate::state::State;

/// The new SQL permissions of a group. Each permission includes those before it.
#[derive(Deserialize, JsonSchema)]
pub(in crate::api) struct SqlGrantRequest {
    /// The tables and views that may be read.
    read: Option<Vec<TablePattern>>,
    /// The tables that may also be written.
    write: Option<Vec<TablePattern>>,
    /// The tables and views that may also be created, altered and dropped.
    schema: Option<Vec<TablePattern>>,
}

/// GET `/core/1.0/sql-grants`
pub async fn sql_grants_list(state: State) -> Result<ApiResponse<Vec<SqlGrant>>> {
    Ok(ApiResponse(state.node()?.users.sql_grants().await?))
}

/// PUT `/core/1.0/sql-grants/{group}`
pub async fn sql_grant_set(
    state: State,
    Path(group): Path<String>,
    StrictBody(request): StrictBody<SqlGrantRequest>,
) -> Result<ApiResponse<Empty>> {
    let permissions = SqlPermissions::default()
        .read(request.read.unwrap_or_default())
        .write(request.write.unwrap_or_default())
        .schema(request.schema.unwrap_or_default());
    let modules = &state.components().module_tables;
    state.node()?.users.grant_sql(SqlGrant::new(group, permissions), modules).await?;
    Ok(EMPTY)
}

/// DELETE `/core/1.0/sql-grants/{group}`
pub async fn sql_grant_revoke(state: State, Path(group): Path<String>) -> Result<ApiResponse<Empty>> {
    state.node()?.users.revoke_sql(group).await?;
    Ok(EMPTY)
}
