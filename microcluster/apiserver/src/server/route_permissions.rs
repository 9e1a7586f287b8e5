//! RBAC checks for application routes that do not serve objects.

use std::panic::RefUnwindSafe;
use std::sync::{Arc, Weak};

use futures_util::future::BoxFuture;
use microcluster::db::{self, Consistency};
use microcluster::{Error, Result, State};
use microcluster_db::internal::{Authorization, Denial, Premise, Requirement, Review};
use parking_lot::Mutex;

use crate::auth::rbac::{Action, KINDS, Rbac, Roles, roles_unchanged};
use crate::auth::requester::Requester;
use crate::server::auth_chain::CheckedAt;
use crate::server::auth_filter::AuthFilter;

/// A snapshot of the RBAC roles and bindings. Use it in application routes to enforce the same permissions as the API
/// server.
///
/// In a handler, the request's reads and its first write confirm what the snapshot has allowed. If the snapshot turns
/// out to be outdated, they fail, and the client gets a 503.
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
pub struct Permissions(Arc<Roles>, Option<Arc<Allowed>>);

/// What a snapshot has allowed during a request.
#[derive(Debug)]
struct Allowed {
    state: State,
    rbac: Arc<Rbac>,
    request: Weak<Authorization>,
    checked_at: CheckedAt,
    /// The batch that the last action was added to.
    batch: Mutex<Weak<Batch>>,
}

// What the lock guards is valid at every moment.
impl RefUnwindSafe for Allowed {}

/// Allowed actions that share one requirement.
struct Batch {
    allowed: Arc<Allowed>,
    actions: Mutex<Vec<(Requester, Action)>>,
}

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
        let rbac = &auth_filter.rbac;
        let allowed = Authorization::current().map(|request| Allowed {
            state: state.clone(),
            rbac: rbac.clone(),
            request: Arc::downgrade(&request),
            checked_at: CheckedAt::recently(state, rbac),
            batch: Mutex::default(),
        });
        let roles = rbac.roles(&state.database()?).await;
        roles
            .map(|roles| Permissions(roles, allowed.map(Arc::new)))
            .map_err(|failure| Error::unavailable(failure.to_string()))
    }

    /// Returns whether `user` may perform `verb` on the named cluster-scoped object or, without a name, on all objects
    /// of the kind. `resource` is the plural name with subresource and group, such as `hosts/status.fleet.example`.
    /// Always `false` for a [user of a host cluster](Requester::is_from_host).
    #[must_use]
    pub fn allow(&self, user: &Requester, verb: &str, resource: &str, name: Option<&str>) -> bool {
        let (plural, group) = resource.split_once('.').unwrap_or((resource, ""));
        // A role in a namespace can allow to read the namespace itself.
        let namespace = name.filter(|_| resource == "namespaces");
        self.allows(user, Action::on_resource(verb, group, plural, namespace, name))
    }

    /// Returns whether `user` may impersonate `other`, including all of that user's groups.
    #[doc(alias = "impersonate")]
    #[must_use]
    pub fn allow_acting_for(&self, user: &Requester, other: &Requester) -> bool {
        Action::to_act_for(other).into_iter().all(|action| self.allows(user, action))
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

    fn allows(&self, user: &Requester, action: Action) -> bool {
        let is_allowed = self.0.allow(user, &action);
        if let Some(allowed) = self.1.as_ref().filter(|_| is_allowed && !user.may_everything()) {
            allowed.note(user, action);
        }
        is_allowed
    }
}

impl Allowed {
    fn note(self: &Arc<Self>, user: &Requester, action: Action) {
        let Some(request) = self.request.upgrade().filter(|request| !request.has_passed_barrier()) else { return };
        let mut last = self.batch.lock();
        if let Some(batch) = last.upgrade() {
            return batch.actions.lock().push((user.clone(), action));
        }
        let batch = Arc::new(Batch { allowed: self.clone(), actions: Mutex::new(vec![(user.clone(), action)]) });
        *last = Arc::downgrade(&batch);
        // The handler may only have filtered a list, so it has to decide again itself.
        let (premise, denial) = (premise(self.checked_at), Denial::Unconfirmed);
        request.require(Requirement { premise, review: Some(batch), denial, is_initial: true });
    }
}

impl Review for Batch {
    fn review(&self) -> BoxFuture<'_, Result<Option<Arc<Premise>>, db::Error>> {
        Box::pin(async move {
            let Allowed { state, rbac, batch, .. } = &*self.allowed;
            // The new premise does not cover what the old snapshot allows from now on.
            *batch.lock() = Weak::new();
            let checked_at = CheckedAt::now(state, rbac).await?;
            let database = state.database().map_err(|_| db::Error::ShuttingDown)?;
            let roles = rbac.roles(&database).await.map_err(CheckedAt::unknown)?;
            Ok(self.actions.lock().iter().all(|(user, action)| roles.allow(user, action)).then(|| premise(checked_at)))
        })
    }
}

fn premise(checked_at: CheckedAt) -> Arc<Premise> {
    Premise::new(roles_unchanged(checked_at.version, None), checked_at.index)
}
