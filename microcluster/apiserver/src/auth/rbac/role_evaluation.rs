//! A snapshot of all RBAC roles and bindings, and the decisions that follow from it.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, Hash, RandomState};
use std::sync::{Arc, LazyLock};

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

/// A namespace, which is empty for the whole cluster, and a name.
type Key = (String, String);

/// All roles and bindings. A clone is cheap, and shares what neither changes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Roles {
    stored_cluster: Arc<ClusterRoles>,
    /// The effective rules of the cluster roles.
    cluster: Arc<HashMap<String, Vec<Rule>>>,
    local: ShardedMap<Key, Arc<[Rule]>>,
    /// The subjects of each binding.
    bindings: ShardedMap<Key, Arc<[Grantee]>>,
    /// The grants of each subject, ordered by the name of their binding.
    grants: ShardedMap<Grantee, Arc<Vec<Arc<Grant>>>>,
    pub outdated: Arc<[Outdated]>,
}

/// A subject of the bindings of a namespace. A service account counts as a user.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Grantee {
    User(Key),
    Group(Key),
}

#[derive(Debug)]
struct Grant {
    binding: String,
    role: RoleRef,
}

#[derive(Deserialize)]
struct Role {
    rules: Option<Vec<Rule>>,
}

/// Gives the permissions of a role to subjects.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Binding {
    subjects: Option<Vec<BindingSubject>>,
    pub role_ref: RoleRef,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct BindingSubject {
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
    /// Adds a stored object of one of the RBAC kinds. A cluster role counts only after [`Roles::resolve`].
    pub(super) fn add(&mut self, resource: &str, key: Key, version: u64, body: &str) {
        let name = &key.1;
        let added = match resource {
            CLUSTER_ROLES => Arc::make_mut(&mut self.stored_cluster).add(name.clone(), version, body),
            ROLES => serde_json::from_str(body).map(|role: Role| {
                self.local.shard_mut(&key).insert(key.clone(), role.rules.unwrap_or_default().into());
            }),
            _ => serde_json::from_str(body).map(|binding| self.bind(&key, binding)),
        };
        if let Err(error) = added {
            tracing::error!(resource, name, %error, "a stored role or binding is invalid and grants no permissions");
        }
    }

    /// Removes an object, if it was added.
    pub(super) fn remove(&mut self, resource: &str, key: &Key) {
        match resource {
            CLUSTER_ROLES => Arc::make_mut(&mut self.stored_cluster).remove(&key.1),
            ROLES => drop(self.local.shard_mut(key).remove(key)),
            _ => self.unbind(key),
        }
    }

    /// Derives the effective cluster roles. `custom_kinds` is `None` as long as the stored roles are not migrated.
    pub(super) fn resolve(&mut self, custom_kinds: Option<&CustomKinds>) {
        let stored = ClusterRoles::clone(&self.stored_cluster);
        let (cluster, outdated) = match custom_kinds {
            Some(kinds) => stored.resolve(kinds),
            // Nothing is served then. Taken literally, the stored wildcards of 0.1.3 would open Secrets.
            None => Default::default(),
        };
        (self.cluster, self.outdated) = (cluster.into(), outdated.into());
    }

    fn bind(&mut self, key: &Key, binding: Binding) {
        let own_namespace = &key.0;
        let grantee = |BindingSubject { kind, name, namespace }| match kind.as_str() {
            "User" => Some(Grantee::User((own_namespace.clone(), name))),
            "Group" => Some(Grantee::Group((own_namespace.clone(), name))),
            "ServiceAccount" => {
                let namespace = if namespace.is_empty() { own_namespace } else { &namespace };
                Some(Grantee::User((own_namespace.clone(), format!("system:serviceaccount:{namespace}:{name}"))))
            }
            _ => None,
        };
        let grantees: Arc<[Grantee]> = binding.subjects.into_iter().flatten().filter_map(grantee).collect();
        let grant = Arc::new(Grant { binding: key.1.clone(), role: binding.role_ref });
        for grantee in grantees.iter() {
            let grants = Arc::make_mut(self.grants.shard_mut(grantee).entry(grantee.clone()).or_default());
            grants.insert(grants.partition_point(|other| other.binding < grant.binding), grant.clone());
        }
        self.bindings.shard_mut(key).insert(key.clone(), grantees);
    }

    fn unbind(&mut self, key: &Key) {
        let Some(grantees) = self.bindings.shard_mut(key).remove(key) else { return };
        for grantee in grantees.iter() {
            let shard = self.grants.shard_mut(grantee);
            let Some(grants) = shard.get_mut(grantee) else { continue };
            Arc::make_mut(grants).retain(|grant| grant.binding != key.1);
            if grants.is_empty() {
                shard.remove(grantee);
            }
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
            _ => self.local.get(&(namespace.to_owned(), role.name.clone())).map(|rules| &**rules),
        }
    }

    /// The effective rules of a cluster role.
    pub fn cluster_role(&self, name: &str) -> Option<&[Rule]> {
        self.cluster.get(name).map(Vec::as_slice)
    }

    /// The rules that the bindings give to the user, in the whole cluster and in the namespace.
    fn rules<'a>(&'a self, user: &'a Requester, namespace: Option<&'a str>) -> impl Iterator<Item = &'a Rule> {
        let namespaces = [Some(""), namespace.filter(|namespace| !namespace.is_empty())];
        // Every request first asks an empty snapshot, which must cost nothing.
        let has_grants = !self.grants.is_empty();
        namespaces.into_iter().flatten().filter(move |_| has_grants).flat_map(move |namespace| {
            let key = move |name: &String| (namespace.to_owned(), name.clone());
            let groups = user.groups.iter().map(move |group| Grantee::Group(key(group)));
            let grantees = [Grantee::User(key(&user.name))].into_iter().chain(groups);
            let grants = grantees.filter_map(move |grantee| self.grants.get(&grantee)).flat_map(|grants| grants.iter());
            grants.flat_map(move |grant| self.role(namespace, &grant.role).unwrap_or_default())
        })
    }
}

/// What the user may do without a binding.
fn by_group(user: &Requester) -> impl Iterator<Item = &Rule> {
    let everything = user.may_everything().then_some(&*EVERYTHING);
    let view = user.may_read().then_some(&*VIEW);
    everything.into_iter().chain(view).chain([&*BASIC]).flatten()
}

// A hash map whose clones share all shards that neither has changed, so that a new snapshot of the roles is cheap.

const SHARDS: usize = 256;

#[derive(Clone, Debug)]
struct ShardedMap<K, V> {
    hasher: RandomState,
    /// Empty until the first insertion, so that an empty map allocates nothing.
    shards: Vec<Arc<HashMap<K, V>>>,
}

impl<K, V> Default for ShardedMap<K, V> {
    fn default() -> Self {
        ShardedMap { hasher: RandomState::new(), shards: Vec::new() }
    }
}

impl<K: Clone + Eq + Hash, V: Clone> ShardedMap<K, V> {
    pub fn is_empty(&self) -> bool {
        self.shards.iter().all(|shard| shard.is_empty())
    }

    pub fn get(&self, key: &K) -> Option<&V> {
        self.shards.get(self.index(key))?.get(key)
    }

    /// The shard for a key, copied first if another map shares it.
    pub fn shard_mut(&mut self, key: &K) -> &mut HashMap<K, V> {
        self.shards.resize_with(SHARDS, Arc::default);
        let index = self.index(key);
        Arc::make_mut(&mut self.shards[index])
    }

    fn index(&self, key: &K) -> usize {
        self.hasher.hash_one(key) as usize % SHARDS
    }
}
