//! A snapshot of all RBAC roles and bindings, and the decisions that follow from it.

use std::collections::HashMap;
use std::sync::LazyLock;

use serde::Deserialize;

use super::Rule;
use super::attributes::Action;
use super::built_in_roles::{CLUSTER_ROLES, CustomKinds, READ, ROLES};
use super::role_aggregation::{ClusterRoles, Outdated};
use crate::auth::requester::Requester;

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
static EVERYTHING: LazyLock<Vec<Rule>> = LazyLock::new(Rule::everything);

/// What the group `viewers` may do.
static VIEW: LazyLock<Vec<Rule>> = LazyLock::new(|| {
    let objects = Rule::on_resources(READ, &["*"], &["*"]).except(&["secrets"]);
    vec![objects, Rule::on_paths(&["get", "head"], &["*"])]
});

/// All roles and bindings.
#[derive(Debug, Default)]
pub(crate) struct Roles {
    cluster: HashMap<String, Vec<Rule>>,
    /// By namespace and name.
    local: HashMap<(String, String), Vec<Rule>>,
    /// By namespace; an empty one for the whole cluster.
    bindings: HashMap<String, Bound>,
    pub outdated: Vec<Outdated>,
}

/// Collects stored objects for a [`Roles`].
#[derive(Default)]
pub(super) struct RolesBuilder {
    roles: Roles,
    cluster: ClusterRoles,
}

/// The roles of each subject, by its name. A service account counts as a user.
#[derive(Debug, Default)]
struct Bound {
    users: HashMap<String, Vec<RoleRef>>,
    groups: HashMap<String, Vec<RoleRef>>,
}

#[derive(Deserialize)]
struct Role {
    rules: Option<Vec<Rule>>,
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

impl RolesBuilder {
    /// Adds a stored object of one of the RBAC kinds.
    pub fn add(&mut self, resource: &str, namespace: String, name: &str, version: u64, body: &str) {
        let added = match resource {
            CLUSTER_ROLES => self.cluster.add(name.to_owned(), version, body),
            ROLES => serde_json::from_str(body).map(|role: Role| {
                self.roles.local.insert((namespace, name.to_owned()), role.rules.unwrap_or_default());
            }),
            _ => serde_json::from_str(body).map(|binding| self.bind(&namespace, binding)),
        };
        if let Err(error) = added {
            tracing::error!(resource, name, %error, "a stored role or binding is invalid and grants no permissions");
        }
    }

    /// `custom_kinds` is `None` as long as the stored roles are not migrated.
    pub fn finish(self, custom_kinds: Option<&CustomKinds>) -> Roles {
        let (cluster, outdated) = match custom_kinds {
            Some(kinds) => self.cluster.resolve(kinds),
            None => (self.cluster.resolve_unmigrated(), Vec::new()),
        };
        Roles { cluster, outdated, ..self.roles }
    }

    fn bind(&mut self, own_namespace: &str, binding: Binding) {
        let bound = self.roles.bindings.entry(own_namespace.to_owned()).or_default();
        for Subject { kind, name, namespace } in binding.subjects.into_iter().flatten() {
            let roles = match kind.as_str() {
                "User" => bound.users.entry(name),
                "Group" => bound.groups.entry(name),
                "ServiceAccount" => {
                    let namespace = if namespace.is_empty() { own_namespace } else { &namespace };
                    bound.users.entry(format!("system:serviceaccount:{namespace}:{name}"))
                }
                _ => continue,
            };
            roles.or_default().push(binding.role_ref.clone());
        }
    }
}

impl Roles {
    /// Whether the user may do this. Only the host cluster can allow its users anything.
    pub fn allow(&self, user: &Requester, action: &Action) -> bool {
        if user.is_from_host {
            return false;
        }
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
        rules.iter().filter(|rule| !held_rules.contains(rule)).find_map(missing)
    }

    /// What the user may do in a namespace, as far as rules can say it.
    pub fn list(&self, user: &Requester, namespace: Option<&str>) -> Vec<Rule> {
        by_group(user).chain(self.rules(user, namespace)).cloned().collect()
    }

    /// The rules of a role; `None` if there is no such role. A binding in a namespace can name a role of it.
    pub fn role(&self, namespace: &str, role: &RoleRef) -> Option<&[Rule]> {
        match role.kind.as_str() {
            "ClusterRole" => self.cluster_role(&role.name),
            _ => self.local.get(&(namespace.to_owned(), role.name.clone())).map(Vec::as_slice),
        }
    }

    /// The effective rules of a cluster role.
    pub fn cluster_role(&self, name: &str) -> Option<&[Rule]> {
        self.cluster.get(name).map(Vec::as_slice)
    }

    /// The rules that the bindings give to the user, in the whole cluster and in the namespace.
    fn rules<'a>(&'a self, user: &'a Requester, namespace: Option<&'a str>) -> impl Iterator<Item = &'a Rule> {
        let namespaces = [Some(""), namespace.filter(|namespace| !namespace.is_empty())];
        namespaces.into_iter().flatten().flat_map(move |namespace| {
            let roles = self.bindings.get(namespace).into_iter().flat_map(move |bound| {
                let of_groups = user.groups.iter().filter_map(move |group| bound.groups.get(group));
                bound.users.get(&user.name).into_iter().chain(of_groups).flatten()
            });
            roles.flat_map(move |role| self.role(namespace, role).unwrap_or_default())
        })
    }
}

/// What the user may do without a binding.
fn by_group(user: &Requester) -> impl Iterator<Item = &Rule> {
    let everything = user.may_everything().then_some(&*EVERYTHING);
    let view = user.may_read().then_some(&*VIEW);
    everything.into_iter().chain(view).chain([&*BASIC]).flatten()
}
