//! The controller that creates the namespaces of approved claims. Each step is idempotent, so a new leader finishes the
//! work after a crash.

use std::collections::BTreeMap;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use k8s_openapi::api::core::v1::{Namespace, ResourceQuota};
use k8s_openapi::api::rbac::v1::{ClusterRole, PolicyRule, RoleBinding, RoleRef, Subject};
use kube::api::{ObjectMeta, Patch, PatchParams, PostParams};
use kube::runtime::controller::{Action, Controller};
use kube::runtime::reflector::ObjectRef;
use kube::runtime::watcher;
use kube::{Api, Client, ResourceExt};
use microcluster::{Result, State};
use microcluster_apiserver::Kube as _;
use serde_json::json;

use super::kind::{ClaimPhase, ClaimStatus, FROM_CLAIM, NamespaceClaim, OWNER};
use super::quota;
use crate::response::of_kube;
use crate::trials;

/// The role of owners in their namespaces.
const OWNER_ROLE: &str = "namespace-owner";
/// The role of new users: they make claims.
const NEW_USER_ROLE: &str = "clusterrole-new-user";
const RBAC: &str = "rbac.authorization.k8s.io";
const ALL_VERBS: &[&str] = &["get", "list", "watch", "create", "update", "patch", "delete", "deletecollection"];
const RETRY_AFTER: Duration = Duration::from_secs(5);

/// Installs this release's roles on the leader, and again after each restore, which brings back those of its backup.
pub(crate) async fn install_roles(state: State) -> Result<()> {
    let client = state.kube();
    let mut restores = state.database()?.watch_rows(["core_cluster_restores"]);
    loop {
        for role in [owner_role(), new_user_role()] {
            provide(&Api::all(client.clone()), &role).await.map_err(of_kube)?;
        }
        upgrade_owner_role(&client).await.map_err(of_kube)?;
        tokio::select! {
            changed = restores.changed() => drop(changed?),
            () = state.cancelled() => return Ok(()),
        }
    }
}

/// The task on the leader.
pub(crate) async fn control(state: State) -> Result<()> {
    let client = state.kube();
    let claims: Api<NamespaceClaim> = Api::all(client.clone());
    Controller::new(claims, watcher::Config::default())
        .watches(Api::<Namespace>::all(client.clone()), watcher::Config::default(), claim_of)
        .watches(Api::<ResourceQuota>::all(client.clone()), watcher::Config::default(), claim_of)
        .graceful_shutdown_on(async move { state.cancelled().await })
        .run(reconcile, retry, Arc::new(client))
        .for_each(|_| ready(()))
        .await;
    Ok(())
}

fn claim_of(object: impl ResourceExt) -> Option<ObjectRef<NamespaceClaim>> {
    object.labels().get(FROM_CLAIM).map(|claim| ObjectRef::new(claim))
}

async fn reconcile(claim: Arc<NamespaceClaim>, client: Arc<Client>) -> kube::Result<Action> {
    let client = (*client).clone();
    match (&claim.status, claim.phase()) {
        (None, _) => set_status(&client, &claim, ClaimPhase::Awaiting, "an operator has to approve it", None).await?,
        (Some(status), ClaimPhase::Approved) => fulfil(&client, &claim, status).await?,
        _ => {}
    }
    Ok(Action::await_change())
}

fn retry(claim: Arc<NamespaceClaim>, error: &kube::Error, _: Arc<Client>) -> Action {
    match error {
        // The claim was newer than what the controller had seen. It sees the new version as well.
        kube::Error::Api(status) if status.is_conflict() => {}
        error => tracing::warn!(claim = claim.name_any(), %error, "failed to reconcile a claim; will retry"),
    }
    Action::requeue(RETRY_AFTER)
}

/// Creates the namespace of an approved claim, its quota, and then the binding of its owner. Afterwards it maintains
/// the quota, until the namespace is deleted.
async fn fulfil(client: &Client, claim: &NamespaceClaim, status: &ClaimStatus) -> kube::Result<()> {
    let namespaces: Api<Namespace> = Api::all(client.clone());
    // Read the quota before the namespace, so that a quota that was deleted with its namespace is not created again.
    let stored_quota = quota::stored(client, claim).await?;
    let existing = namespaces.get_opt(&claim.resource_name).await?;
    let made = status.namespace_uid.clone();
    if made.is_some() {
        match existing.as_ref().filter(|namespace| namespace.uid() == made) {
            None => {
                return set_status(client, claim, ClaimPhase::NamespaceDeleted, "the namespace was deleted", made)
                    .await;
            }
            Some(namespace) if namespace.metadata.deletion_timestamp.is_some() => return Ok(()),
            Some(_) => {}
        }
    }
    // An earlier release has accepted any limits.
    if let Some(fault) = quota::fault(client, claim).await? {
        let reason = format!("correct spec.hard, and approve the claim again: {fault}");
        return set_status(client, claim, ClaimPhase::Error, &reason, made).await;
    }
    if made.is_some() {
        return quota::update(client, claim, stored_quota).await;
    }
    let namespace = match existing {
        Some(namespace) if namespace.labels().get(FROM_CLAIM) == Some(&claim.name_any()) => namespace,
        Some(_) => {
            let reason = format!("there is another namespace {} already", claim.resource_name);
            return set_status(client, claim, ClaimPhase::Error, &reason, None).await;
        }
        None => match namespaces.create(&PostParams::default(), &namespace_of(claim)).await {
            // A name that the API server rejects does not get better.
            Err(kube::Error::Api(refused)) if refused.code == 422 => {
                return set_status(client, claim, ClaimPhase::Error, &refused.message, None).await;
            }
            created => created?,
        },
    };
    quota::update(client, claim, stored_quota).await?;
    let bindings = Api::namespaced(client.clone(), &claim.resource_name);
    provide(&bindings, &binding_of(claim)).await?;
    set_status(client, claim, ClaimPhase::Approved, &status.reason, namespace.uid()).await
}

/// The namespace of a claim: a trial if the claim has the label `trial=t`.
fn namespace_of(claim: &NamespaceClaim) -> Namespace {
    let mut labels = BTreeMap::from([(FROM_CLAIM.to_owned(), claim.name_any())]);
    if claim.labels().get(trials::TRIAL).is_some_and(|value| value == "t") {
        let period = claim.labels().get(trials::PERIOD).cloned().unwrap_or_else(|| "1".into());
        labels.extend([(trials::TRIAL.to_owned(), "t".to_owned()), (trials::PERIOD.to_owned(), period)]);
    }
    let metadata = ObjectMeta {
        name: Some(claim.resource_name.clone()),
        labels: Some(labels),
        annotations: Some(BTreeMap::from([(OWNER.to_owned(), claim.owner().to_owned())])),
        ..ObjectMeta::default()
    };
    Namespace { metadata, ..Namespace::default() }
}

fn binding_of(claim: &NamespaceClaim) -> RoleBinding {
    RoleBinding {
        metadata: named(&format!("{}-owner", claim.resource_name)),
        role_ref: role_ref(OWNER_ROLE),
        subjects: Some(vec![user(claim.owner())]),
    }
}

/// A user as the subject of a binding.
pub(crate) fn user(name: &str) -> Subject {
    Subject { api_group: Some(RBAC.into()), kind: "User".into(), name: name.into(), namespace: None }
}

/// A role of the whole cluster, as a binding names it.
pub(crate) fn role_ref(name: &str) -> RoleRef {
    RoleRef { api_group: Some(RBAC.into()), kind: "ClusterRole".into(), name: name.into() }
}

/// What owners may do in their namespaces. They may see the namespace and its quota, but change neither.
fn owner_role() -> ClusterRole {
    let mut rules = rules_without_limit_ranges();
    // `kubectl describe namespace` lists them.
    rules.push(rule(&["get", "list", "watch"], "", &["limitranges"]));
    ClusterRole { metadata: named(OWNER_ROLE), rules: Some(rules), ..ClusterRole::default() }
}

fn rules_without_limit_ranges() -> Vec<PolicyRule> {
    let apps = ["deployments", "replicasets", "statefulsets", "daemonsets"];
    let mut rules = rules_without_workloads();
    rules.extend([
        rule(ALL_VERBS, "", &["pods", "services", "persistentvolumeclaims", "replicationcontrollers"]),
        rule(ALL_VERBS, "apps", &apps),
        rule(&["get", "update", "patch"], "apps", &["deployments/scale", "replicasets/scale", "statefulsets/scale"]),
        rule(ALL_VERBS, "autoscaling", &["horizontalpodautoscalers"]),
        rule(ALL_VERBS, "batch", &["jobs", "cronjobs"]),
        rule(ALL_VERBS, "networking.k8s.io", &["ingresses", "networkpolicies"]),
        rule(ALL_VERBS, "policy", &["poddisruptionbudgets"]),
        rule(&["get", "list", "watch"], "", &["resourcequotas"]),
    ]);
    rules
}

fn rules_without_workloads() -> Vec<PolicyRule> {
    vec![
        rule(&["get"], "", &["namespaces"]),
        rule(ALL_VERBS, "", &["configmaps", "secrets", "serviceaccounts", "events"]),
        rule(ALL_VERBS, "coordination.k8s.io", &["leases"]),
        rule(ALL_VERBS, RBAC, &["roles", "rolebindings"]),
        rule(&["get", "list", "watch"], "metering.hypercloud", &["usages"]),
    ]
}

/// Adds the new rules to the role that an earlier version has created, unless an operator has edited it. This happens
/// only once for each version, so an operator can remove them again.
async fn upgrade_owner_role(client: &Client) -> kube::Result<()> {
    let roles: Api<ClusterRole> = Api::all(client.clone());
    let mut role = roles.get(OWNER_ROLE).await?;
    let unedited = match role.annotations_mut().insert("claim.tmax.io/role-version".into(), "3".into()).as_deref() {
        None => rules_without_workloads(),
        Some("2") => rules_without_limit_ranges(),
        Some(_) => return Ok(()),
    };
    if role.rules == Some(unedited) {
        role.rules = owner_role().rules;
    }
    roles.replace(OWNER_ROLE, &PostParams::default(), &role).await.map(drop)
}

/// What new users may do: make claims, and see their own.
pub(crate) fn new_user_role() -> ClusterRole {
    let rules = vec![rule(&["create", "get"], "claim.tmax.io", &["namespaceclaims"])];
    ClusterRole { metadata: named(NEW_USER_ROLE), rules: Some(rules), ..ClusterRole::default() }
}

fn rule(verbs: &[&str], group: &str, resources: &[&str]) -> PolicyRule {
    let owned = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect();
    PolicyRule {
        api_groups: Some(vec![group.into()]),
        resources: Some(owned(resources)),
        verbs: owned(verbs),
        ..PolicyRule::default()
    }
}

fn named(name: &str) -> ObjectMeta {
    ObjectMeta { name: Some(name.into()), ..ObjectMeta::default() }
}

/// Creates an object, unless there is one of its name: operators may have changed that.
async fn provide<K>(api: &Api<K>, object: &K) -> kube::Result<()>
where
    K: kube::Resource + Clone + std::fmt::Debug + serde::Serialize + serde::de::DeserializeOwned,
{
    match api.create(&PostParams::default(), object).await {
        Err(kube::Error::Api(status)) if status.is_already_exists() => Ok(()),
        created => created.map(drop),
    }
}

/// Writes the status, unless the claim has changed meanwhile: then the controller sees it again.
pub(super) async fn set_status(
    client: &Client,
    claim: &NamespaceClaim,
    phase: ClaimPhase,
    reason: &str,
    namespace_uid: Option<String>,
) -> kube::Result<()> {
    let status = ClaimStatus {
        status: phase,
        reason: reason.into(),
        last_transition_time: Some(jiff::Timestamp::now().strftime("%FT%TZ").to_string()),
        namespace_uid,
    };
    let patch = json!({"metadata": {"resourceVersion": claim.resource_version()}, "status": status});
    let claims: Api<NamespaceClaim> = Api::all(client.clone());
    claims.patch_status(&claim.name_any(), &PatchParams::default(), &Patch::Merge(patch)).await.map(drop)
}
