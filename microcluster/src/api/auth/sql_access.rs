//! Decides with which permissions a caller's SQL runs.

use std::sync::Arc;

use axum::extract::FromRequestParts;
use futures_util::future::BoxFuture;
use http::request::Parts;
use microcluster_client::SqlPermissions;

use super::revocation::{RECHECK_INTERVAL, Revocation};
use crate::api::caller::Caller;
use crate::api::context::RequestContext;
use crate::api::openapi::Describe;
use crate::db::{self, AsInternal, Consistency, Database, Denial, Premise, Requirement, Review};
use crate::error::Error;
use crate::state::State;
use crate::users::{GrantTable, User, includes};

/// An extractor for the SQL routes: the handle with the caller's permissions. It also works while the member waits for
/// an upgrade.
pub(crate) struct CallerDatabase(pub Database);

/// The SQL permissions with which a request runs.
struct UsedPermissions {
    state: State,
    user: User,
    permissions: Arc<SqlPermissions>,
}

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
    let grants = Box::pin(granted(state, user)).await?;
    let union = grants.union(user);
    let permissions = Arc::clone(&union.permissions);
    let database = database.internal().restricted(union.enforced(&state.components().module_tables));
    if let Some(revocation) = Revocation::on_first_use(&permissions) {
        let used = Arc::new(UsedPermissions { state: state.clone(), user: user.clone(), permissions });
        for premise in grants.premises(user) {
            let review = Some(Arc::clone(&used) as _);
            revocation.authorization().require(Requirement {
                premise,
                review,
                denial: Denial::Permission,
                is_initial: false,
            });
        }
        revocation.revoke_when(used.narrowed());
    }
    Ok(database)
}

impl UsedPermissions {
    /// Completes when the user has lost one of the permissions.
    async fn narrowed(self: Arc<Self>) {
        loop {
            tokio::time::sleep(RECHECK_INTERVAL).await;
            // A member that is being rebuilt may not have the grants yet.
            if let Ok(node) = self.state.node()
                && node.users.sql_permissions(&self.user).await.is_ok_and(|now| !includes(&now, &self.permissions))
            {
                return;
            }
        }
    }
}

impl Review for UsedPermissions {
    fn review(&self) -> BoxFuture<'_, Result<Option<Arc<Premise>>, db::Error>> {
        Box::pin(async move {
            let node = self.state.joined_node().map_err(|_| db::Error::ShuttingDown)?;
            let grants = node.users.stored_grants(&self.user, Consistency::Local).await?;
            Ok(includes(&grants.permissions(&self.user), &self.permissions).then(|| grants.premise(&self.user)))
        })
    }
}

/// The grants for a user who is not an admin; an error if there are none.
pub(crate) async fn granted(state: &State, user: &User) -> Result<Arc<GrantTable>, Error> {
    let node = state.joined_node()?;
    let cached = node.users.cached_grants().await?;
    if cached.admits(user) {
        return Ok(cached);
    }
    // Clients treat a rejection as final, so it must not be based on stale state.
    let stored = Box::pin(node.users.stored_grants(user, Consistency::Linearizable)).await?;
    if !stored.admits(user) {
        return Err(Error::forbidden(
            "this is for users in admins, or in a group with SQL permissions; an admin grants them with `microctl \
             users sql grant`",
        ));
    }
    Ok(stored)
}

impl Describe for CallerDatabase {}

impl<S: Sync> FromRequestParts<S> for CallerDatabase {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Error> {
        let RequestContext { state, caller, user, .. } = RequestContext::of(&parts.extensions)?;
        let database = state.node()?.upgrades.database_for_sql();
        Ok(CallerDatabase(match (caller, user) {
            (Some(caller), _) => caller.restrict(state, database).await?,
            (None, Some(credential)) => restrict(state, &credential.user, database).await?,
            // The access check has admitted a member or a client of the control socket.
            (None, None) => database,
        }))
    }
}
