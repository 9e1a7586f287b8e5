//! Authorization, based on the `admins` and `viewers` groups and on RBAC roles and bindings.

mod access_reviews;
mod attributes;
mod built_in_roles;
mod escalation;
mod loader;
mod premise;
mod role_aggregation;
mod role_evaluation;
mod rule;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Shared};
use microcluster::State;
use microcluster::db::{Consistency, Database};
use microcluster_db::internal::PerDatabase;
use parking_lot::Mutex;
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::auth::custom_auth::{Authorize, Verdict};
use crate::auth::host_cluster::{Host, is_delegated};
use crate::auth::requester::Requester;
use crate::kind::crd::Builtin;
use crate::wire::api_error::{ApiError, Result, Subject};
use attributes::Details;
use loader::{LastLoad, Loader};

pub(crate) use access_reviews::{REVIEWS, Review, ReviewKind, complete_review, user_info};
pub(crate) use attributes::{Action, On};
pub(crate) use built_in_roles::{
    BINDINGS, CLUSTER_BINDINGS, CLUSTER_ROLES, CustomKinds, KINDS, ROLES, built_in_roles, migrated_roles,
};
pub(crate) use escalation::{check_grant, missing_role_warning};
pub(crate) use premise::roles_unchanged;
pub(crate) use role_aggregation::{Outdated, check_selectors, overwrite_warning};
pub(crate) use role_evaluation::Roles;
pub(crate) use rule::Rule;

/// The version of the last change of a role, a binding or a CRD. After a restore, the roles can be others although none
/// has changed since, so the jump of the versions counts too. Then the newest version of all.
const VERSION: &str = "SELECT max(version, \
                       ifnull((SELECT version FROM apiserver_changes_lost WHERE resource = ''), 0)), \
                       (SELECT max(version) FROM apiserver_changes) \
                       FROM apiserver_newest WHERE kinds = 'rights'";

/// Decides with the roles of the cluster, as this member has read them last.
#[derive(Debug)]
pub(crate) struct Rbac {
    cache: PerDatabase<Cache>,
    loader: Arc<Loader>,
    /// Whether the loader has the application's kinds.
    is_described: AtomicBool,
    /// The application's own check, which comes first.
    own: Option<Authorize>,
    /// In aggregated mode, decides for its own users.
    pub host: Option<Arc<Host>>,
}

#[derive(Debug, Default)]
struct Cache {
    known: Mutex<Option<Known>>,
    last_load: Arc<LastLoad>,
    seen_version: AtomicI64,
}

#[derive(Debug)]
struct Known {
    /// Whether the roles were read with the application's kinds.
    is_described: bool,
    /// The roles have at least this version.
    version: i64,
    /// All requests that find a new version share one read.
    roles: Shared<BoxFuture<'static, Result<Arc<Roles>>>>,
    /// The roles have all changes that this member had applied by then.
    checked_at: Instant,
}

impl Rbac {
    pub fn new(builtin: Builtin, own: Option<Authorize>, host: Option<Arc<Host>>) -> Rbac {
        Rbac {
            own,
            host,
            loader: Arc::new(Loader::new(builtin)),
            cache: PerDatabase::default(),
            is_described: AtomicBool::new(false),
        }
    }

    /// Sets the application's namespaced kinds, before the first request.
    pub fn describe(&self, kinds: CustomKinds) {
        self.loader.describe(kinds);
        self.is_described.store(true, Ordering::Release);
    }

    /// Whether the responses can change although the roles do not.
    pub fn has_own(&self) -> bool {
        self.own.is_some()
    }

    /// A recent resource version. All checks that start after this call see at least the roles of that version.
    pub fn seen_version(&self, database: &Database) -> i64 {
        self.cache.of(database).seen_version.load(Ordering::Acquire)
    }

    /// Notes a resource version that the local replica has.
    pub fn note_version(&self, database: &Database, version: i64) {
        self.cache.of(database).seen_version.store(version, Ordering::Release);
    }

    /// Lets the action through, or says who lacks which right.
    pub async fn check(&self, state: &State, user: &Requester, action: &Action) -> Result<()> {
        self.check_as_of(state, user, action, None).await
    }

    /// The same, but roles that were up to date at the given time are good enough. That saves the query when thousands
    /// of streams are checked after one change.
    pub async fn check_as_of(
        &self,
        state: &State,
        user: &Requester,
        action: &Action,
        time: Option<Instant>,
    ) -> Result<()> {
        let recent = time.filter(|_| !self.has_own()).and_then(|time| self.roles_as_of(state, time));
        if recent.is_some_and(|roles| roles.allow(user, action)) || self.allows(state, user, action).await? {
            return Ok(());
        }
        Err(action.reject(user))
    }

    pub async fn allows(&self, state: &State, user: &Requester, action: &Action) -> Result<bool> {
        if let Some(decided) = self.ask_application(state, user, action).await? {
            return Ok(decided);
        }
        if user.is_from_host {
            return Box::pin(self.ask_host(user, action)).await;
        }
        // Most callers need no roles, so no query either.
        let database = state.database()?;
        if Roles::default().allow(user, action) || self.roles(&database).await?.allow(user, action) {
            return Ok(true);
        }
        // Another member may have given the right a moment ago.
        database.linearize().await?;
        Ok(self.roles(&database).await?.allow(user, action) || is_needed_by_node(&database, user, action).await?)
    }

    /// The response of the application, unless it leaves that to the roles. Members need no permission.
    async fn ask_application(&self, state: &State, user: &Requester, action: &Action) -> Result<Option<bool>> {
        let Some(own) = self.own.as_ref().filter(|_| !user.is_member()) else { return Ok(None) };
        Ok(match own.ask(action.question(user, state)).await? {
            Verdict::Allow => Some(true),
            Verdict::Deny => Some(false),
            Verdict::AskRoles => None,
        })
    }

    /// The roles and bindings, with all writes that this member has acknowledged.
    pub async fn roles(&self, database: &Database) -> Result<Arc<Roles>> {
        let (consistency, checked_at) = (Consistency::AtLeast(database.seen_index()), Instant::now());
        let version: Option<(i64, i64)> = database.query_row(consistency, VERSION, (), |row| row.try_into()).await?;
        // Without a version, no later change of the roles would be noticed.
        let (version, newest) =
            version.ok_or_else(|| ApiError::internal("the version of the roles is missing from the database"))?;
        let roles = {
            let cache = self.cache.of(database);
            cache.seen_version.store(newest, Ordering::Release);
            let is_described = self.is_described.load(Ordering::Acquire);
            let mut known = cache.known.lock();
            known.take_if(|known| {
                (known.version, known.is_described) != (version, is_described)
                    || matches!(known.roles.peek(), Some(Err(_)))
            });
            let read = || self.read(database, &cache).shared();
            let known = known.get_or_insert_with(|| Known { is_described, version, roles: read(), checked_at });
            known.checked_at = known.checked_at.max(checked_at);
            known.roles.clone()
        };
        roles.await
    }

    fn roles_as_of(&self, state: &State, time: Instant) -> Option<Arc<Roles>> {
        let cache = self.cache.of(&state.database().ok()?);
        cache.known.lock().as_ref().filter(|known| known.checked_at >= time)?.roles.peek()?.as_ref().ok().cloned()
    }

    fn read(&self, database: &Database, cache: &Cache) -> BoxFuture<'static, Result<Arc<Roles>>> {
        let load = self.loader.clone().load(database.clone(), cache.last_load.clone());
        Box::pin(async move {
            // In a task of its own, because all requests wait for it: it must not queue behind one client's reads.
            match JoinSet::from_iter([load]).join_next().await {
                Some(Ok(roles)) => roles,
                _ => Err(ApiError::internal("the task that reads the roles failed")),
            }
        })
    }
}

/// Translates an action into the requests by which the host cluster decides on it.
impl Rbac {
    /// Decides for a user of the host. This server's roles and groups never apply to such a user.
    async fn ask_host(&self, user: &Requester, action: &Action) -> Result<bool> {
        let Some(host) = &self.host else { return Ok(false) };
        let verb = &action.verb;
        let spec = match &action.on {
            On::Path(path) => json!({"nonResourceAttributes": {"verb": verb, "path": path}}),
            On::Resource { group, resource, namespace, name } => {
                let (resource, subresource) = resource.split_once('/').unwrap_or((resource, ""));
                let [namespace, name] = [namespace, name].map(|text| text.as_deref().unwrap_or_default());
                let Details { version, label_selector, field_selector } = &action.details;
                let mut attributes = json!({
                    "verb": verb, "group": group, "version": version, "resource": resource, "subresource": subresource,
                    "namespace": namespace, "name": name,
                });
                // This server trims the terms of a field selector, and the host does not. Without the selector, the
                // host decides on all objects rather than on the wrong ones.
                let fields = field_selector.as_ref().filter(|text| text.split(',').all(|term| term == term.trim()));
                for (key, selector) in [("labelSelector", label_selector.as_ref()), ("fieldSelector", fields)] {
                    if let Some(selector) = selector {
                        attributes[key] = json!({"rawSelector": selector});
                    }
                }
                json!({"resourceAttributes": attributes})
            }
        };
        host.allows(user, spec).await
    }

    /// In aggregated mode, rejects a new object of a delegated kind unless its namespace is active in the host.
    pub async fn check_host_namespace(&self, action: &Action) -> Result<()> {
        match (&self.host, &action.on) {
            (Some(host), On::Resource { group, resource, namespace: Some(namespace), name }) if is_delegated(group) => {
                let name = name.clone().unwrap_or_default();
                let object = Subject { group: group.clone(), kind: resource.clone(), name };
                Box::pin(host.check_namespace(namespace, object)).await
            }
            _ => Ok(()),
        }
    }
}

/// The fields of a pod that name a secret, as patterns for `GLOB` in a list of JSON.
const OF_SECRETS: &str = r#"["*.secret.secretName", "*.secret.name", "*.secretKeyRef.name", "*.secretRef.name",
    "*.nodePublishSecretRef.name", "$.spec.imagePullSecrets[[]*].name"]"#;
const OF_CONFIG_MAPS: &str = r#"["*.configMap.name", "*.configMapKeyRef.name", "*.configMapRef.name"]"#;

/// Whether the user is a node, and one of its pods needs the object.
async fn is_needed_by_node(database: &Database, user: &Requester, action: &Action) -> Result<bool> {
    let node = user.name.strip_prefix("system:node:").filter(|_| user.is_in("system:nodes"));
    let (Some(node), On::Resource { group, resource, namespace: Some(namespace), name: Some(name) }) =
        (node, &action.on)
    else {
        return Ok(false);
    };
    let fields = match (action.verb.as_str(), group.as_str(), resource.as_str()) {
        ("get", "", "secrets") => OF_SECRETS,
        ("get", "", "configmaps") => OF_CONFIG_MAPS,
        _ => return Ok(false),
    };
    let sql = "SELECT true FROM apiserver_objects AS pod, json_tree(pod.body, '$.spec') AS field \
               WHERE pod.resource = 'pods' AND pod.namespace = ?1 AND pod.body ->> '$.spec.nodeName' = ?2 \
               AND field.atom = ?3 AND EXISTS (SELECT 1 FROM json_each(?4) WHERE field.fullkey GLOB value) LIMIT 1";
    let parameters = [namespace.as_str(), node, name.as_str(), fields];
    Ok(database.query_row(Consistency::Local, sql, parameters, |row| row.get(0)).await?.unwrap_or(false))
}
