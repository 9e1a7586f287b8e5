//! Decides with which permissions a caller's SQL runs.

use std::sync::Arc;

use axum::extract::FromRequestParts;
use http::request::Parts;
use microcluster_client::SqlPermissions;

use super::caller::Caller;
use super::context::RequestContext;
use super::openapi::Describe;
use super::revocation::{RECHECK_INTERVAL, Revocation};
use crate::cluster::{ModuleTables, User, includes};
use crate::db::Database;
use crate::db::methods::*;
use crate::error::Error;
use crate::state::State;

/// An extractor for the SQL routes: the handle with the caller's permissions. It also works while the member waits for
/// an upgrade.
pub(super) struct CallerDatabase(pub Database);

impl Caller {
    /// Returns a database handle for SQL that this caller has written.
    ///
    /// Members, the control socket and admins get the same handle as from [`State::database`]. For other users, every
    /// statement is limited to the SQL permissions that their groups have at the time of this call, also in a
    /// transaction. A statement that exceeds them fails with [`db::Error::Forbidden`](crate::db::Error::Forbidden),
    /// which a handler turns into a 403. [`Database::read`] is not available on such a handle. If the user loses one
    /// of the permissions, the request is [revoked](Revocation).
    ///
    /// ```
    /// use microcluster::{Caller, Json, Result, State};
    ///
    /// async fn sql_run(state: State, caller: Caller, Json(statements): Json<Vec<String>>) -> Result<Json<u64>> {
    ///     let transaction = caller.database(&state).await?.begin().await?;
    ///     let mut changed = 0;
    ///     for sql in &statements {
    ///         changed += transaction.execute(sql, ()).await?;
    ///     }
    ///     transaction.commit().await?;
    ///     Ok(Json(changed))
    /// }
    /// ```
    ///
    /// # Errors
    /// 403 if the caller has no SQL permissions; otherwise as [`State::database`].
    pub async fn database(&self, state: &State) -> Result<Database, Error> {
        self.restrict(state, state.database()?).await
    }

    async fn restrict(&self, state: &State, database: Database) -> Result<Database, Error> {
        match self {
            Caller::Socket | Caller::Member(_) => Ok(database),
            Caller::User(user) => restrict(state, user, database).await,
            Caller::Certificate(_) | Caller::Anonymous => Err(Error::forbidden("SQL requires an authenticated user")),
        }
    }
}

async fn restrict(state: &State, user: &User, database: Database) -> Result<Database, Error> {
    if user.is_admin() {
        return Ok(database);
    }
    let permissions = Box::pin(granted(state, user)).await?;
    if let Some(revocation) = Revocation::on_first_use(&permissions) {
        revocation.revoke_when(narrowed(state.clone(), user.clone(), permissions.clone()));
    }
    Ok(database.restricted(module_tables(state)?.restrict(&permissions)))
}

/// Completes when the user has lost one of these permissions.
async fn narrowed(state: State, user: User, admitted: SqlPermissions) {
    loop {
        tokio::time::sleep(RECHECK_INTERVAL).await;
        if let Ok(node) = state.joined_node()
            && node.users.sql_permissions(&user).await.is_ok_and(|current| !includes(&current, &admitted))
        {
            return;
        }
    }
}

/// The SQL permissions of a user who is not an admin; an error if there are none.
pub(super) async fn granted(state: &State, user: &User) -> Result<SqlPermissions, Error> {
    let permissions = state.joined_node()?.users.sql_permissions(user).await?;
    if permissions.is_empty() {
        return Err(Error::forbidden(
            "this is for users in admins, or in a group with SQL permissions; an admin grants them with `microctl \
             users sql grant`",
        ));
    }
    Ok(permissions)
}

pub(super) fn module_tables(state: &State) -> Result<Arc<ModuleTables>, Error> {
    state.shared().ok_or_else(|| Error::internal("the daemon does not know the tables of its modules"))
}

impl Describe for CallerDatabase {}

impl<S: Sync> FromRequestParts<S> for CallerDatabase {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Error> {
        let RequestContext { state, caller, user, .. } = RequestContext::of(&parts.extensions)?;
        let database = state.node()?.app_db.clone();
        Ok(CallerDatabase(match (caller, user) {
            (Some(caller), _) => caller.restrict(state, database).await?,
            (None, Some(credential)) => restrict(state, &credential.user, database).await?,
            // The access check has admitted a member or a client of the control socket.
            (None, None) => database,
        }))
    }
}
