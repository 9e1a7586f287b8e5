//! The built-in cluster roles. For the kinds of Kubernetes, `view`, `edit` and `admin` allow what they allow there.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::Rule;

/// The group of the kinds for roles and bindings.
pub(crate) const GROUP: &str = "rbac.authorization.k8s.io";
pub(crate) const CLUSTER_BINDINGS: &str = "clusterrolebindings.rbac.authorization.k8s.io";
pub(crate) const CLUSTER_ROLES: &str = "clusterroles.rbac.authorization.k8s.io";
pub(crate) const BINDINGS: &str = "rolebindings.rbac.authorization.k8s.io";
pub(crate) const ROLES: &str = "roles.rbac.authorization.k8s.io";
/// The kinds whose objects decide about permissions.
pub(crate) const KINDS: [&str; 4] = [CLUSTER_BINDINGS, CLUSTER_ROLES, BINDINGS, ROLES];

pub(super) const READ: &[&str] = &["get", "list", "watch"];
const WRITE: &[&str] = &["create", "update", "patch", "delete", "deletecollection"];
pub(super) const READ_WRITE: &[&str] =
    &["get", "list", "watch", "create", "update", "patch", "delete", "deletecollection"];

/// Each of these roles aggregates the rules for itself and for the roles before it.
const LEVELS: [&str; 3] = ["view", "edit", "admin"];
/// The generated roles for the namespaced custom kinds that a cluster had before 0.2.0: the name, the role that
/// aggregates it, and the verbs.
const GENERATED: [(&str, &str, &[&str]); 2] =
    [("system:aggregate-to-view:custom-kinds", "view", READ), ("system:aggregate-to-edit:custom-kinds", "edit", WRITE)];

/// Verbs, a group, and its resources separated by spaces.
type Row = (&'static [&'static str], &'static str, &'static str);

const VIEW: &[Row] = &[
    (
        READ,
        "",
        "bindings configmaps endpoints events limitranges namespaces namespaces/status persistentvolumeclaims \
         persistentvolumeclaims/status pods pods/log pods/status replicationcontrollers replicationcontrollers/scale \
         replicationcontrollers/status resourcequotas resourcequotas/status serviceaccounts services services/status",
    ),
    (
        READ,
        "apps",
        "controllerrevisions daemonsets daemonsets/status deployments deployments/scale deployments/status replicasets \
         replicasets/scale replicasets/status statefulsets statefulsets/scale statefulsets/status",
    ),
    (READ, "autoscaling", "horizontalpodautoscalers horizontalpodautoscalers/status"),
    (READ, "batch", "cronjobs cronjobs/status jobs jobs/status"),
    (READ, "discovery.k8s.io", "endpointslices"),
    (
        READ,
        "extensions",
        "daemonsets daemonsets/status deployments deployments/scale deployments/status ingresses ingresses/status \
         networkpolicies replicasets replicasets/scale replicasets/status replicationcontrollers/scale",
    ),
    (READ, "networking.k8s.io", "ingresses ingresses/status networkpolicies"),
    (READ, "policy", "poddisruptionbudgets poddisruptionbudgets/status"),
    (READ, "resource.k8s.io", "resourceclaims resourceclaims/status resourceclaimtemplates"),
];

const EDIT: &[Row] = &[
    (READ_WRITE, "", "pods/attach pods/exec pods/portforward pods/proxy secrets services/proxy"),
    (
        WRITE,
        "",
        "configmaps events persistentvolumeclaims pods replicationcontrollers replicationcontrollers/scale \
         serviceaccounts services",
    ),
    (&["create"], "", "pods/eviction serviceaccounts/token"),
    (&["impersonate"], "", "serviceaccounts"),
    (
        WRITE,
        "apps",
        "daemonsets deployments deployments/rollback deployments/scale replicasets replicasets/scale statefulsets \
         statefulsets/scale",
    ),
    (WRITE, "autoscaling", "horizontalpodautoscalers"),
    (WRITE, "batch", "cronjobs jobs"),
    (READ_WRITE, "coordination.k8s.io", "leases"),
    (
        WRITE,
        "extensions",
        "daemonsets deployments deployments/rollback deployments/scale ingresses networkpolicies replicasets \
         replicasets/scale replicationcontrollers/scale",
    ),
    (WRITE, "networking.k8s.io", "ingresses networkpolicies"),
    (WRITE, "policy", "poddisruptionbudgets"),
    (WRITE, "resource.k8s.io", "resourceclaims resourceclaimtemplates"),
];

const ADMIN: &[Row] =
    &[(&["create"], "authorization.k8s.io", "localsubjectaccessreviews"), (READ_WRITE, GROUP, "rolebindings roles")];

/// The namespaced custom kinds, by the names of their CRDs, each with the names of its actions.
pub(crate) type CustomKinds = BTreeMap<String, Vec<String>>;

/// The objects of all built-in roles, without uid and creation time, for a cluster without custom kinds.
pub(crate) fn built_in_roles() -> Vec<Value> {
    let reviews = [
        Rule::on_resources(&["create"], &["authentication.k8s.io"], &["tokenreviews"]),
        Rule::on_resources(&["create"], &["authorization.k8s.io"], &["subjectaccessreviews"]),
    ];
    let mut roles = migrated_roles();
    roles.push(object("system:auth-delegator", None, &reviews));
    roles
}

/// The roles in the text of a released migration, which must not change. The role controller stores the others.
pub(crate) fn migrated_roles() -> Vec<Value> {
    let mut roles = vec![object("cluster-admin", None, &Rule::everything())];
    let (mut selectors, mut aggregated) = (Vec::new(), Vec::new());
    for (level, rows) in LEVELS.into_iter().zip([VIEW, EDIT, ADMIN]) {
        let rule = |(verbs, group, resources): &Row| {
            Rule::on_resources(verbs, &[group], &resources.split(' ').collect::<Vec<_>>())
        };
        let rules: Vec<Rule> = rows.iter().map(rule).collect();
        roles.push(object(&format!("system:aggregate-to-{level}"), Some(level), &rules));
        // The roles do not select each other, so replacing one of them changes no other.
        selectors.push(json!({"matchLabels": {label(level): "true"}}));
        aggregated.splice(..0, rules);
        let mut role = object(level, None, &aggregated);
        role["aggregationRule"] = json!({"clusterRoleSelectors": selectors});
        roles.push(role);
    }
    roles.extend(GENERATED.map(|(name, level, _)| object(name, Some(level), &[])));
    roles
}

/// The rules of a generated role, one for each group. `None` for the name of any other role.
pub(super) fn generated_rules(role: &str, kinds: &CustomKinds) -> Option<Vec<Rule>> {
    let (_, _, verbs) = GENERATED.iter().find(|(name, ..)| *name == role)?;
    let mut groups: BTreeMap<&str, BTreeSet<String>> = BTreeMap::new();
    for (definition, actions) in kinds {
        let Some((plural, group)) = definition.split_once('.') else { continue };
        let subresources = ["scale", "status"].into_iter().chain(actions.iter().map(String::as_str));
        let resources = subresources.map(|subresource| format!("{plural}/{subresource}")).chain([plural.to_owned()]);
        groups.entry(group).or_default().extend(resources);
    }
    let rule = |(group, resources): (&str, BTreeSet<String>)| Rule {
        resources: resources.into_iter().collect(),
        ..Rule::on_resources(verbs, &[group], &[])
    };
    Some(groups.into_iter().map(rule).collect())
}

fn label(level: &str) -> String {
    format!("{GROUP}/aggregate-to-{level}")
}

fn object(name: &str, aggregated_to: Option<&str>, rules: &[Rule]) -> Value {
    let mut role = json!({
        "apiVersion": format!("{GROUP}/v1"), "kind": "ClusterRole",
        "metadata": {"name": name, "labels": {"kubernetes.io/bootstrapping": "rbac-defaults"}},
    });
    if let Some(level) = aggregated_to {
        role["metadata"]["labels"][label(level)] = "true".into();
    }
    if !rules.is_empty() {
        role["rules"] = json!(rules);
    }
    role
}
