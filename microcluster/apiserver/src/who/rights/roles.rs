//! Loads RBAC roles and bindings from their objects.

use std::collections::{BTreeMap, HashMap};
use std::sync::LazyLock;

use serde::Deserialize;

use super::Rule;
use super::action::Action;
use crate::kind::definition::DEFINITIONS;
use crate::who::caller::Requester;

/// The group of the kinds for roles and bindings.
pub(crate) const GROUP: &str = "rbac.authorization.k8s.io";
/// The kinds whose objects decide about rights.
pub(crate) const KINDS: [&str; 4] = [
    "clusterrolebindings.rbac.authorization.k8s.io",
    "clusterroles.rbac.authorization.k8s.io",
    "rolebindings.rbac.authorization.k8s.io",
    "roles.rbac.authorization.k8s.io",
];

/// What every user may do: find out what there is, and what the user may do.
static BASIC: LazyLock<Vec<Rule>> = LazyLock::new(|| {
    let paths = ["/", "/api", "/api/*", "/apis", "/apis/*", "/openapi", "/openapi/*", "/version", "/version/"];
    vec![
        Rule::on_paths(&["get", "head"], &paths),
        Rule::on_resources(
            &["create"],
            &["authorization.k8s.io"],
            &["selfsubjectaccessreviews", "selfsubjectrulesreviews"],
        ),
        Rule::on_resources(&["create"], &["authentication.k8s.io"], &["selfsubjectreviews"]),
    ]
});
static EVERYTHING: LazyLock<Vec<Rule>> =
    LazyLock::new(|| vec![Rule::on_resources(&["*"], &["*"], &["*"]), Rule::on_paths(&["*"], &["*"])]);

/// What the group `viewers` may do.
static VIEW: LazyLock<Vec<Rule>> = LazyLock::new(|| {
    let objects = Rule::on_resources(&["get", "list", "watch"], &["*"], &["*"]).except(&["secrets"]);
    vec![objects, Rule::on_paths(&["get", "head"], &["*"])]
});

/// The cluster roles that bindings can name from the start. Clients see them as objects.
static ROLES_OF_SERVER: LazyLock<HashMap<&str, Vec<Rule>>> = LazyLock::new(|| {
    let names = ["cluster-admin", "admin", "edit", "view"];
    names.into_iter().filter_map(|name| Some((name, role_of_server(name)?))).collect()
});

fn role_of_server(name: &str) -> Option<Vec<Rule>> {
    const READ: [&str; 3] = ["get", "list", "watch"];
    const WRITE: [&str; 8] = ["get", "list", "watch", "create", "update", "patch", "delete", "deletecollection"];
    // Whoever may delete a namespace deletes the roles and bindings in it.
    let own_namespace = || Rule::on_resources(&READ, &[""], &["namespaces"]);
    match name {
        "cluster-admin" => Some(EVERYTHING.clone()),
        "admin" => {
            Some(vec![Rule::on_resources(&WRITE, &["*"], &["*"]).except(&[DEFINITIONS, "namespaces"]), own_namespace()])
        }
        "edit" => {
            let [cluster_bindings, cluster_roles, bindings, roles] = KINDS;
            let except = [DEFINITIONS, "namespaces", cluster_bindings, cluster_roles, bindings, roles];
            Some(vec![Rule::on_resources(&WRITE, &["*"], &["*"]).except(&except), own_namespace()])
        }
        "view" => Some(vec![Rule::on_resources(&READ, &["*"], &["*"]).except(&["secrets", DEFINITIONS])]),
        _ => None,
    }
}

/// All roles and bindings.
#[derive(Debug, Default)]
pub(crate) struct Roles {
    cluster: HashMap<String, ClusterRole>,
    /// By namespace and name.
    local: HashMap<(String, String), Vec<Rule>>,
    /// By namespace; an empty one for the whole cluster.
    bindings: HashMap<String, Vec<Binding>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ClusterRole {
    metadata: Metadata,
    rules: Option<Vec<Rule>>,
    aggregation_rule: Option<Aggregation>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Metadata {
    labels: BTreeMap<String, String>,
}

/// Takes the rules of all roles with certain labels.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Aggregation {
    cluster_role_selectors: Vec<LabelSelector>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct LabelSelector {
    match_labels: BTreeMap<String, String>,
}

/// Gives the rights of a role to subjects.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Binding {
    subjects: Option<Vec<Subject>>,
    pub role_ref: RoleRef,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct Subject {
    kind: String,
    name: String,
    namespace: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct RoleRef {
    pub kind: String,
    pub name: String,
}

impl Roles {
    /// Adds a stored object of one of the [`KINDS`].
    pub fn add(&mut self, resource: &str, namespace: String, name: String, body: &str) {
        let unreadable = |error: serde_json::Error| {
            tracing::error!(resource, name, %error, "a stored role or binding is invalid and grants no permissions");
        };
        match resource.split('.').next() {
            Some("clusterroles") => match serde_json::from_str::<ClusterRole>(body) {
                Ok(mut role) => {
                    if let Some(rules) = ROLES_OF_SERVER.get(name.as_str()).filter(|rules| shows(&role, rules)) {
                        role.rules = Some(rules.clone());
                    }
                    self.cluster.insert(name, role);
                }
                Err(error) => unreadable(error),
            },
            Some("roles") => match serde_json::from_str::<ClusterRole>(body) {
                Ok(role) => drop(self.local.insert((namespace, name), role.rules.unwrap_or_default())),
                Err(error) => unreadable(error),
            },
            _ => match serde_json::from_str::<Binding>(body) {
                Ok(binding) => self.bindings.entry(namespace).or_default().push(binding),
                Err(error) => unreadable(error),
            },
        }
    }

    /// Gives the roles with a selector the rules of the roles that it selects.
    pub fn aggregate(&mut self) {
        let has = |role: &ClusterRole, selector: &LabelSelector| {
            selector.match_labels.iter().all(|(key, value)| role.metadata.labels.get(key) == Some(value))
        };
        let mut gathered = Vec::new();
        for (name, role) in &self.cluster {
            let Some(aggregation) = &role.aggregation_rule else { continue };
            let is_selected = |(other, role): &(&String, &ClusterRole)| {
                *other != name && aggregation.cluster_role_selectors.iter().any(|selector| has(role, selector))
            };
            let selected = self.cluster.iter().filter(is_selected);
            let rules: Vec<Rule> = selected.flat_map(|(_, role)| role.rules.iter().flatten().cloned()).collect();
            gathered.push((name.clone(), rules));
        }
        for (name, rules) in gathered {
            if let Some(role) = self.cluster.get_mut(&name) {
                role.rules = Some(rules);
            }
        }
    }

    /// Whether the user may do this.
    pub fn allow(&self, user: &Requester, action: &Action) -> bool {
        by_group(user).any(|rule| rule.allows(action))
            || self.rules(user, action.namespace()).any(|rule| rule.allows(action))
    }

    /// The first action of the rules that the user may not do.
    pub fn missing(&self, user: &Requester, rules: &[Rule], namespace: Option<&str>) -> Option<Action> {
        let held_rules: Vec<&Rule> = by_group(user).chain(self.rules(user, namespace)).collect();
        let missing = |rule: &Rule| {
            let is_missing =
                |action: &Action| !held_rules.iter().any(|held_rules| held_rules.covers(action, &rule.except));
            rule.actions(namespace).into_iter().find(is_missing)
        };
        rules.iter().find_map(missing)
    }

    /// What the user may do in a namespace, as far as rules can say it.
    pub fn list(&self, user: &Requester, namespace: Option<&str>) -> Vec<Rule> {
        by_group(user).chain(self.rules(user, namespace)).cloned().collect()
    }

    /// The rules of a role; `None` if there is no such role. A binding in a namespace can name a role of it.
    pub fn role(&self, namespace: &str, role: &RoleRef) -> Option<&[Rule]> {
        match role.kind.as_str() {
            "ClusterRole" => match self.cluster.get(&role.name) {
                Some(role) => Some(role.rules.as_deref().unwrap_or_default()),
                None => ROLES_OF_SERVER.get(role.name.as_str()).map(Vec::as_slice),
            },
            _ => self.local.get(&(namespace.to_owned(), role.name.clone())).map(Vec::as_slice),
        }
    }

    /// The rules that the bindings give to the user, in the whole cluster and in the namespace.
    fn rules<'a>(&'a self, user: &'a Requester, namespace: Option<&'a str>) -> impl Iterator<Item = &'a Rule> {
        let namespaces = [Some(""), namespace.filter(|namespace| !namespace.is_empty())];
        namespaces.into_iter().flatten().flat_map(move |namespace| {
            let bindings = self.bindings.get(namespace).into_iter().flatten();
            let bound = bindings.filter(move |binding| binding.binds(user, namespace));
            bound.flat_map(move |binding| self.role(namespace, &binding.role_ref).unwrap_or_default())
        })
    }
}

/// Whether an object has the rules of the server as far as clients can read them: they leave out more than that.
fn shows(role: &ClusterRole, rules: &[Rule]) -> bool {
    let readable = rules.iter().map(|rule| Rule { except: Vec::new(), ..rule.clone() });
    readable.eq(role.rules.iter().flatten().cloned())
}

impl Binding {
    fn binds(&self, user: &Requester, own_namespace: &str) -> bool {
        self.subjects.iter().flatten().any(|subject| match subject.kind.as_str() {
            "User" => subject.name == user.name,
            "Group" => user.is_in(&subject.name),
            "ServiceAccount" => {
                let namespace = if subject.namespace.is_empty() { own_namespace } else { &subject.namespace };
                user.name == format!("system:serviceaccount:{namespace}:{}", subject.name)
            }
            _ => false,
        })
    }
}

/// What the user may do without a binding.
fn by_group(user: &Requester) -> impl Iterator<Item = &Rule> {
    let everything = user.may_everything().then_some(&*EVERYTHING);
    let view = user.may_read().then_some(&*VIEW);
    everything.into_iter().chain(view).chain([&*BASIC]).flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The objects of the first start.
    #[test]
    fn roles_of_the_server_leave_out_more_than_their_objects_say() {
        let rules = |name: &str| ROLES_OF_SERVER[name].iter().map(|rule| serde_json::json!(rule)).collect::<Vec<_>>();
        let mut roles = Roles::default();
        for name in ["edit", "own"] {
            let body = serde_json::json!({"metadata": {"name": name}, "rules": rules("edit")});
            roles.add(KINDS[1], String::new(), name.into(), &body.to_string());
        }
        let create = Action::on_resource("create", "apiextensions.k8s.io", "customresourcedefinitions", None, None);
        let allows = |name: &str| {
            let role = RoleRef { kind: "ClusterRole".into(), name: name.into() };
            roles.role("", &role).is_some_and(|rules| rules.iter().any(|rule| rule.allows(&create)))
        };
        assert_eq!((allows("edit"), allows("own")), (false, true));
    }

    #[test]
    fn who_edits_a_namespace_cannot_delete_it() {
        let allows = |role: &str, verb: &str, resource: &str| {
            let action = Action::on_resource(verb, "", resource, Some("team"), Some("team"));
            ROLES_OF_SERVER[role].iter().any(|rule| rule.allows(&action))
        };
        for role in ["admin", "edit"] {
            assert!(allows(role, "get", "namespaces") && allows(role, "delete", "configmaps"));
            assert!(!allows(role, "delete", "namespaces") && !allows(role, "patch", "namespaces"));
        }
        assert!(allows("cluster-admin", "delete", "namespaces"));
    }
}
