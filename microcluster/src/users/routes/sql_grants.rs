//! Handlers that list, grant and revoke the SQL permissions of groups.

use axum::extract::Path;
use microcluster_client::{Empty, SqlGrant, SqlPermissions, TablePattern};
use schemars::JsonSchema;
use serde::Deserialize;

use crate::api::core_action::{CONTROL_BODY_MAX, Chapter, Route, delete, get, put};
use crate::api::envelope::{ApiResponse, EMPTY};
use crate::api::extract::StrictBody;
use crate::error::Result;
use crate::state::State;

pub(crate) fn routes() -> Vec<Route> {
    Chapter::Users.routes([
        get("/core/1.0/sql-grants", "List the SQL permissions of groups", sql_grants_list).details("Sorted by group."),
        put("/core/1.0/sql-grants/{group}", "Set the SQL permissions of a group", sql_grant_set)
            .body_limit(CONTROL_BODY_MAX)
            .details("Replaces the group's current permissions. An OIDC group is written as `ISSUER:GROUP`.")
            .fails(400, "The group is invalid, the permissions are empty, or a table is not the application's.")
            .fails(409, "Too many groups have SQL permissions."),
        delete("/core/1.0/sql-grants/{group}", "Revoke the SQL permissions of a group", sql_grant_revoke)
            .details("Applies to all later requests of the group's users.")
            .fails(400, "The group is invalid.")
            .fails(404, "The group has no SQL permissions."),
    ])
}

/// The new SQL permissions of a group. Each permission includes those before it.
#[derive(Deserialize, JsonSchema)]
pub(super) struct SqlGrantRequest {
    /// The tables and views that may be read.
    read: Option<Vec<TablePattern>>,
    /// The tables that may also be written.
    write: Option<Vec<TablePattern>>,
    /// The tables and views that may also be created, altered and dropped.
    schema: Option<Vec<TablePattern>>,
}

async fn sql_grants_list(state: State) -> Result<ApiResponse<Vec<SqlGrant>>> {
    Ok(ApiResponse(state.node()?.users.sql_grants().await?))
}

async fn sql_grant_set(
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

async fn sql_grant_revoke(state: State, Path(group): Path<String>) -> Result<ApiResponse<Empty>> {
    state.node()?.users.revoke_sql(group).await?;
    Ok(EMPTY)
}
