//! RBAC checks for application routes that do not serve objects.

use std::sync::Arc;

use microcluster::db::Consistency;
use microcluster::{Error, Result, State};

use crate::auth::rbac::{Action, KINDS, Roles};
use crate::auth::requester::Requester;
use crate::server::auth_filter::AuthFilter;

/// A snapshot of the RBAC roles and bindings. Use it in application routes to enforce the same permissions as the API
/// server.
///
/// ```
/// use microcluster::{Result, State};
/// use microcluster_apiserver::{Permissions, Requester};
///
/// async fn may_read(state: &State, user: &str, namespace: &str) -> Result<bool> {
///     let permissions = Permissions::read(state).await?;
///     Ok(permissions.allow(&Requester::new(user, []), "get", "namespaces", Some(namespace)))
/// }
/// ```
#[doc(alias = "rbac")]
#[derive(Clone, Debug)]
pub struct Permissions(Arc<Roles>);

impl Permissions {
    /// Reads the roles and bindings, including every change that this member has acknowledged.
    ///
    /// # Errors
    /// Fails if the daemon has no API server or the database cannot be read.
    pub async fn read(state: &State) -> Result<Permissions> {
        let auth_filter = state.shared::<AuthFilter>();
        let auth_filter =
            auth_filter.ok_or_else(|| Error::internal("this daemon has no API server: add the ApiServer module"))?;
        auth_filter.kinds(state);
        let roles = auth_filter.rbac.roles(&state.database()?).await;
        roles.map(Permissions).map_err(|failure| Error::unavailable(failure.to_string()))
    }

    /// Returns whether `user` may perform `verb` on the named cluster-scoped object or, without a name, on all objects
    /// of the kind. `resource` is the plural name with subresource and group, such as `hosts/status.fleet.example`.
    /// Always `false` for a [user of a host cluster](Requester::is_from_host).
    #[must_use]
    pub fn allow(&self, user: &Requester, verb: &str, resource: &str, name: Option<&str>) -> bool {
        let (plural, group) = resource.split_once('.').unwrap_or((resource, ""));
        // A role in a namespace can allow to read the namespace itself.
        let namespace = name.filter(|_| resource == "namespaces");
        self.0.allow(user, &Action::on_resource(verb, group, plural, namespace, name))
    }

    /// Returns whether `user` may impersonate `other`, including all of that user's groups.
    #[doc(alias = "impersonate")]
    #[must_use]
    pub fn allow_acting_for(&self, user: &Requester, other: &Requester) -> bool {
        Action::to_act_for(other).iter().all(|action| self.0.allow(user, action))
    }

    /// Returns whether both snapshots come from the same roles and bindings.
    #[must_use]
    pub fn is_same(&self, other: &Permissions) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// Returns whether a role or binding was changed or deleted after the given `resourceVersion`.
    ///
    /// # Errors
    /// Fails if the database cannot be read.
    pub async fn changed_after(state: &State, version: i64) -> Result<bool> {
        let [first, second, third, fourth] = KINDS;
        let sql = "SELECT 1 FROM apiserver_changes WHERE version > ?1 AND resource IN (?2, ?3, ?4, ?5) LIMIT 1";
        let parameters = (version, first, second, third, fourth);
        let revision: Option<i64> = state.database()?.query_row_as(Consistency::Local, sql, parameters).await?;
        Ok(revision.is_some())
    }
}
