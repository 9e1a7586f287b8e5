//! Handlers that list, grant and revoke the SQL permissions of groups.

use axum::extract::Path;
use microcluster_client::{Empty, SqlGrant, SqlPermissions};

use crate::api::envelope::{Answer, EMPTY};
use crate::api::extract::Body;
use crate::api::sql_access::module_tables;
use crate::error::Error;
use crate::state::State;

/// GET `/core/1.0/sql-grants`
pub(in crate::api) async fn sql_grants_list(state: State) -> Result<Answer<Vec<SqlGrant>>, Error> {
    Ok(Answer(state.node()?.sql_grants().await?))
}

/// PUT `/core/1.0/sql-grants/{group}`
pub(in crate::api) async fn sql_grant_set(
    state: State,
    Path(group): Path<String>,
    Body(permissions): Body<SqlPermissions>,
) -> Result<Answer<Empty>, Error> {
    let modules = module_tables(&state)?;
    state.node()?.grant_sql(SqlGrant::new(group, permissions), &modules).await?;
    Ok(EMPTY)
}

/// DELETE `/core/1.0/sql-grants/{group}`
pub(in crate::api) async fn sql_grant_revoke(state: State, Path(group): Path<String>) -> Result<Answer<Empty>, Error> {
    state.node()?.revoke_sql(group).await?;
    Ok(EMPTY)
}
