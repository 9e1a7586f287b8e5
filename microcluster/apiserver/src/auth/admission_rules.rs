//! Application admission rules: defaulting and validation in Rust, before an object is stored.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use microcluster::State;
use parking_lot::Mutex;
use serde_json::Value;

use crate::auth::object_action::ObjectAction;
use crate::auth::rbac::{self, Action, On, Rbac, check_grant};
use crate::auth::requester::Requester;
use crate::wire::admission_error::Refused;
use crate::wire::api_error::{ApiError, Result, Subject};
use crate::wire::object::{copy, map};

/// How long one rule can take. A client waits for it.
const RULE_TIME: Duration = Duration::from_secs(10);
/// Fields of the metadata that belong to the server or to the path.
const FIXED: [&str; 9] = [
    "name",
    "namespace",
    "uid",
    "resourceVersion",
    "generation",
    "creationTimestamp",
    "deletionTimestamp",
    "deletionGracePeriodSeconds",
    "managedFields",
];

/// A pending write to an object. An admission rule receives it, may modify [`Change::new`], and returns it.
#[doc(alias = "AdmissionRequest")]
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Change<K> {
    /// The plural name and group of the kind, such as `hosts.fleet.example`.
    pub resource: String,
    /// The subresource of the request, such as `status`.
    pub subresource: Option<String>,
    /// The stored object, or `None` on create.
    pub old: Option<K>,
    /// The object to store, or `None` on delete. A rule cannot change its name or the fields that the server sets.
    pub new: Option<K>,
    /// The user who made the request.
    pub user: Requester,
    /// Whether the request is a dry run.
    pub is_dry_run: bool,
    /// The daemon's state.
    pub state: State,
}

impl Change<Value> {
    /// The same with objects of a type. An old object that does not fit the type is left out, so that it can be
    /// deleted.
    pub(crate) fn typed<K: serde::de::DeserializeOwned>(self) -> Result<Change<K>, Refused> {
        let Change { resource, subresource, old, new, user, is_dry_run, state } = self;
        let new = new.map(K::deserialize).transpose().map_err(Refused::unreadable)?;
        let old = old.and_then(|old| K::deserialize(old).ok());
        Ok(Change { resource, subresource, old, new, user, is_dry_run, state })
    }
}

/// An admission rule, which validates or mutates a write. Implemented for async functions and closures that take a
/// [`Change`] and return it.
pub trait Admit<K>: Fn(Change<K>) -> Self::Answer + Send + Sync + 'static {
    /// The future that the function returns.
    type Answer: Future<Output = Result<Change<K>, Refused>> + Send + 'static;
}

impl<K, F, R> Admit<K> for F
where
    F: Fn(Change<K>) -> R + Send + Sync + 'static,
    R: Future<Output = Result<Change<K>, Refused>> + Send + 'static,
{
    type Answer = R;
}

type Work = dyn Fn(Change<Value>) -> BoxFuture<'static, Result<Change<Value>, Refused>> + Send + Sync;

/// A rule of the application.
#[derive(Clone)]
pub(crate) struct Rule {
    /// The kind that the rule is for; `None` for all kinds.
    resource: Option<String>,
    work: Arc<Work>,
}

impl fmt::Debug for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rule").field("resource", &self.resource).finish_non_exhaustive()
    }
}

impl Rule {
    /// A rule for the objects of all kinds, as JSON.
    pub fn for_all(work: impl Admit<Value>) -> Rule {
        Rule { resource: None, work: Arc::new(move |change| Box::pin(work(change))) }
    }

    /// The same rule for one kind alone.
    pub fn only_for(self, resource: &str) -> Rule {
        Rule { resource: Some(resource.to_owned()), ..self }
    }

    /// A rule for the objects of one kind, as values of a type.
    #[cfg(feature = "kube")]
    pub fn for_kind<K>(resource: String, work: impl Admit<K>) -> Rule
    where
        K: serde::Serialize + serde::de::DeserializeOwned + Send + 'static,
    {
        let work = Arc::new(work);
        let typed = move |mut change: Change<Value>| {
            let work = work.clone();
            async move {
                let typed = change.clone().typed::<K>()?;
                let before = serde_json::to_value(&typed.new).map_err(Refused::unreadable)?;
                let done = work(typed).await?;
                let after = serde_json::to_value(&done.new).map_err(Refused::unreadable)?;
                // The difference alone, so that fields stay that the type does not have.
                if let (Some(object), true) = (&mut change.new, done.new.is_some()) {
                    crate::wire::json_diff::transfer(&before, &after, object);
                }
                Ok(change)
            }
        };
        Rule { resource: Some(resource), work: Arc::new(move |change| Box::pin(typed(change))) }
    }
}

/// The rules for one request, and the user who sent it.
#[derive(Clone, Debug)]
pub(crate) struct Admission {
    pub state: State,
    pub user: Requester,
    /// What the request asks for.
    pub action: Action,
    pub subresource: Option<String>,
    pub rules: Arc<[Rule]>,
    pub actions: Arc<[ObjectAction]>,
    pub rbac: Arc<Rbac>,
    pub remarks: Arc<Mutex<Remarks>>,
}

/// What webhooks and policies say about a request, whether it succeeds or not. Also in the extensions of the response.
#[derive(Clone, Debug, Default)]
pub(crate) struct Remarks {
    /// For the client.
    pub warnings: Vec<String>,
    /// For the audit log.
    pub annotations: BTreeMap<String, String>,
}

/// The object that a request is about to change.
pub(crate) struct Candidate<'a> {
    pub resource: &'a str,
    pub namespace: &'a str,
    pub old: Option<&'a Value>,
    /// `None` for a deletion.
    pub new: Option<&'a mut Value>,
    /// Whether the kind has a status that only its own path changes.
    pub has_status: bool,
    pub is_dry_run: bool,
}

impl Admission {
    /// Checks a new object's namespace in the host cluster, and the right to create if a patch or an update makes it.
    pub async fn check_creation(&self) -> Result<()> {
        self.rbac.check_host_namespace(&self.action).await?;
        match self.action.verb.as_str() {
            "patch" | "update" => {
                let create = Action { verb: "create".into(), ..self.action.clone() };
                self.rbac.check(&self.state, &self.user, &create).await
            }
            _ => Ok(()),
        }
    }

    /// Checks the permission for the request's verb on all objects of the kind.
    pub async fn check_without_name(&self) -> Result<()> {
        let mut action = self.action.clone();
        if let On::Resource { name, .. } = &mut action.on {
            *name = None;
        }
        self.rbac.check(&self.state, &self.user, &action).await
    }

    /// Whether there are rules for this kind. Those for roles are always there.
    pub fn concerns(&self, resource: &str) -> bool {
        rbac::KINDS.contains(&resource) || self.rules_for(resource).next().is_some()
    }

    /// Runs the rules for the object. They can change the new object, or reject the request.
    pub async fn admit(&self, candidate: Candidate<'_>, subject: Subject) -> Result<()> {
        let Candidate { resource, namespace, old, mut new, has_status, is_dry_run } = candidate;
        for rule in self.rules_for(resource) {
            let change = Change {
                resource: resource.to_owned(),
                subresource: self.subresource.clone(),
                old: old.cloned(),
                new: new.as_deref().cloned(),
                user: self.user.clone(),
                is_dry_run,
                state: self.state.clone(),
            };
            let done = tokio::time::timeout(RULE_TIME, (rule.work)(change)).await;
            let done = done.map_err(|_| {
                ApiError::internal(format!("an admission rule for {resource} timed out after {RULE_TIME:?}"))
            })?;
            let done = done.map_err(|rejected| rejected.into_failure(subject.clone()))?;
            if let (Some(new), Some(changed)) = (new.as_deref_mut(), done.new) {
                self.take_over(changed, new, has_status);
            }
        }
        if let (rbac::CLUSTER_ROLES, Some(old), Some(new)) = (resource, old, new.as_deref()) {
            self.remarks.lock().warnings.extend(rbac::overwrite_warning(old, new));
        }
        if let (rbac::BINDINGS | rbac::CLUSTER_BINDINGS, Some(new)) = (resource, new.as_deref()) {
            let warning = rbac::missing_role_warning(&self.rbac, &self.state, namespace, new).await?;
            let warnings = &mut self.remarks.lock().warnings;
            // An earlier attempt may have added it.
            let warning = warning.filter(|warning| !warnings.contains(warning));
            warnings.extend(warning);
        }
        match new {
            Some(new) => check_grant(&self.rbac, &self.state, &self.user, (resource, namespace), old, new).await,
            None => Ok(()),
        }
    }

    fn rules_for<'a>(&'a self, resource: &'a str) -> impl Iterator<Item = &'a Rule> {
        self.rules.iter().filter(move |rule| rule.resource.as_deref().is_none_or(|ruled| ruled == resource))
    }

    /// Takes over what a rule has changed, except for fields that belong to the server or to another path.
    fn take_over(&self, mut changed: Value, new: &mut Value, has_status: bool) {
        if self.subresource.as_deref() == Some("status") {
            return copy("status", &changed, new);
        }
        for field in ["apiVersion", "kind"].into_iter().chain(has_status.then_some("status")) {
            copy(field, new, &mut changed);
        }
        map(&mut changed, "metadata");
        for field in FIXED {
            copy(field, &new["metadata"], &mut changed["metadata"]);
        }
        *new = changed;
    }
}
