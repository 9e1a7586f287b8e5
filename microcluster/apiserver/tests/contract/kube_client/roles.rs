//! The built-in roles: against a recording of Kubernetes, with custom kinds, after edits, and across an upgrade.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::future::join_all;
use kube::CustomResourceExt as _;
use kube::client::Body;
use microcluster::Module;
use microcluster::axum::http::Request;
use microcluster::testing::{Cluster, Member, eventually};
use microcluster_apiserver::{ApiServer, Kube as _};
use serde_json::{Value, json};

use super::host::Host;
use super::rbac::{ROLES, Users, aggregated_to, binding, role};

const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const LEVELS: [&str; 3] = ["view", "edit", "admin"];

impl Users {
    async fn add(&self, path: &str, object: Value) {
        let (status, response) = self.create("", path, object).await;
        assert_eq!(status, 201, "{response}");
    }

    /// Binds a cluster role to a user, in a namespace or in the whole cluster.
    async fn bind(&self, namespace: Option<&str>, role: &str, user: &str) {
        let (path, kind) = match namespace {
            Some(namespace) => (format!("namespaces/{namespace}/rolebindings"), "RoleBinding"),
            None => ("clusterrolebindings".to_owned(), "ClusterRoleBinding"),
        };
        let object = binding(kind, &format!("{user}-{role}"), &format!("ClusterRole/{role}"), &format!("User/{user}"));
        self.add(&format!("{ROLES}/{path}"), object).await;
    }

    /// Whether a user may do something in the namespace `team`. `resource` is `plural.group/subresource`.
    async fn can(&self, user: &str, verb: &str, resource: &str) -> bool {
        let (resource, subresource) = resource.split_once('/').unwrap_or((resource, ""));
        let (plural, group) = resource.split_once('.').unwrap_or((resource, ""));
        self.review(
            user,
            json!({"verb": verb, "group": group, "resource": plural, "subresource": subresource, "namespace": "team"}),
        )
        .await
    }

    async fn review(&self, user: &str, attributes: Value) -> bool {
        let path = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";
        let (status, response) = self.create(user, path, json!({"spec": {"resourceAttributes": attributes}})).await;
        assert_eq!(status, 201, "{response}");
        response["status"]["allowed"] == true
    }

    /// Tries a verb with a real request that changes nothing. Asks for a review where no request has that verb.
    async fn attempt(&self, user: &str, verb: &str, group: &str, resource: &str, is_namespaced: bool) -> bool {
        let (plural, subresource) = resource.split_once('/').unwrap_or((resource, ""));
        let has_name = !subresource.is_empty() || !["list", "watch", "create", "deletecollection"].contains(&verb);
        let method = match (verb, has_name) {
            ("get", _) | ("list" | "watch", false) => "GET",
            ("create", _) => "POST",
            ("update", _) => "PUT",
            ("patch", _) => "PATCH",
            ("delete", _) | ("deletecollection", false) => "DELETE",
            _ => {
                let namespace = if is_namespaced || plural == "namespaces" { "team" } else { "" };
                let attributes = json!({
                    "verb": verb, "group": group, "resource": plural, "subresource": subresource,
                    "namespace": namespace, "name": "team",
                });
                return self.review(user, attributes).await;
            }
        };
        let prefix = if group.is_empty() { "/api/v1".to_owned() } else { format!("/apis/{group}/v1") };
        let (namespace, name) =
            (if is_namespaced { "namespaces/team" } else { "" }, if has_name { "team" } else { "" });
        let segments =
            [&prefix, namespace, plural, name, subresource].into_iter().filter(|segment| !segment.is_empty());
        let query = if verb == "watch" { "watch=1" } else { "dryRun=All" };
        let request =
            Request::builder().method(method).uri(format!("{}?{query}", segments.collect::<Vec<_>>().join("/")));
        let request = request.header("Impersonate-User", user).body(Body::empty()).expect("a request");
        self.0.send(request).await.expect("an answer").status() != 403
    }

    async fn cluster_role(&self, name: &str) -> Value {
        self.ask("", "GET", &format!("{ROLES}/clusterroles/{name}"), &Value::Null).await.1
    }

    async fn patch_role(&self, name: &str, patch: Value) {
        let (status, response) = self.ask("", "PATCH", &format!("{ROLES}/clusterroles/{name}"), &patch).await;
        assert_eq!(status, 200, "{response}");
    }

    /// Waits until the stored rules of a role mention a string, or no longer do.
    async fn shows(&self, name: &str, string: &str, expected: bool) -> Value {
        eventually("the role reads as it behaves", async || {
            let role = self.cluster_role(name).await;
            let is_right =
                role["rules"].is_array() && role["rules"].to_string().contains(&json!(string).to_string()) == expected;
            if is_right { Ok(role) } else { Err(role) }
        })
        .await
    }
}

fn client(member: &Member) -> Users {
    Users(member.state().kube())
}

fn definition(plural: &str, group: &str, scope: &str) -> Value {
    let version =
        json!({"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {"type": "object"}}});
    let names = json!({"plural": plural, "kind": format!("K{plural}")});
    json!({
        "metadata": {"name": format!("{plural}.{group}")},
        "spec": {"group": group, "scope": scope, "names": names, "versions": [version]},
    })
}

fn get_rule(resource: &str) -> Value {
    json!({"verbs": ["get"], "apiGroups": [""], "resources": [resource]})
}

/// `record-roles.py` writes the recording.
#[tokio::test(flavor = "multi_thread")]
async fn view_edit_and_admin_allow_what_they_allow_in_kubernetes() {
    let cluster = Cluster::start(1, |builder| builder.module(ApiServer::new().kubernetes_kinds())).await;
    let server = client(cluster.member(0));
    for role in LEVELS {
        server.bind(Some("team"), role, &format!("local-{role}")).await;
        server.bind(None, role, &format!("global-{role}")).await;
        server.bind(Some("other"), role, "elsewhere").await;
    }
    let (mut verbs, mut users, mut wrong, mut compared) = (HashMap::new(), Vec::new(), Vec::new(), 0);
    for line in include_str!("roles.txt").lines().filter(|line| !line.starts_with('#')) {
        match line.split(' ').collect::<Vec<_>>().as_slice() {
            ["verbs", letters @ ..] => verbs.extend(letters.iter().copied().filter_map(|pair| pair.split_once('='))),
            ["users", names @ ..] => users = names.to_vec(),
            ["bind", role, statuses @ ..] => {
                for (user, expected) in users.iter().zip(statuses) {
                    let object =
                        binding("RoleBinding", &format!("by-{user}-{role}"), &format!("ClusterRole/{role}"), "User/x");
                    let (status, response) =
                        server.create(user, &format!("{ROLES}/namespaces/team/rolebindings"), object).await;
                    assert_eq!(status.to_string(), *expected, "{user} binds {role}: {response}");
                }
            }
            [scope, group, resource, columns @ ..] => {
                let group = if *group == "core" { "" } else { group };
                for (user, allowed) in users.iter().zip(columns) {
                    let attempts =
                        verbs.values().map(|verb| server.attempt(user, verb, group, resource, *scope == "namespaced"));
                    for ((letter, verb), is_allowed) in verbs.iter().zip(join_all(attempts).await) {
                        compared += 1;
                        if is_allowed != allowed.contains(letter) {
                            wrong.push(format!("{user} {verb} {resource}.{group}: allowed is {is_allowed}"));
                        }
                    }
                }
            }
            _ => panic!("cannot read {line:?}"),
        }
    }
    assert!(wrong.is_empty(), "{} verdicts differ:\n{}", wrong.len(), wrong.join("\n"));
    assert!(compared > 10_000, "{compared}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_auth_delegator_reviews_tokens_and_access() {
    let cluster = Cluster::start(1, |builder| builder.module(ApiServer::new())).await;
    let server = client(cluster.member(0));
    server.bind(None, "system:auth-delegator", "proxy").await;
    let access = json!({"user": "ann", "resourceAttributes": {"verb": "get", "resource": "pods"}});
    for (path, spec) in [
        ("/apis/authentication.k8s.io/v1/tokenreviews", json!({"token": "unknown"})),
        ("/apis/authorization.k8s.io/v1/subjectaccessreviews", access),
    ] {
        assert_eq!(server.create("proxy", path, json!({"spec": spec})).await.0, 201, "{path}");
        assert_eq!(server.create("ann", path, json!({"spec": spec})).await.0, 403, "{path}");
    }
    assert!(!server.can("proxy", "get", "secrets").await);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_built_in_roles_cover_a_custom_kind_only_with_a_labelled_role() {
    let cluster = Cluster::start(1, |builder| builder.module(ApiServer::new().definition(Host::crd()))).await;
    let server = client(cluster.member(0));
    for role in LEVELS {
        server.bind(None, role, role).await;
    }
    server.add(DEFINITIONS, definition("logins", "a.example", "Namespaced")).await;
    let readers = async |resource: &str| join_all(LEVELS.map(|user| server.can(user, "get", resource))).await;
    assert_eq!([readers("logins.a.example").await, readers("hosts.fleet.example").await], [[false; 3]; 2]);
    server.add(&format!("{ROLES}/clusterroles"), aggregated_to("edit", &["get"], "a.example", &["logins"])).await;
    assert_eq!(readers("logins.a.example").await, [false, true, true]);
}

#[tokio::test(flavor = "multi_thread")]
async fn generated_rules_cover_the_namespaced_kinds_from_before_the_upgrade() {
    let reboot = |_: microcluster_apiserver::Invocation<Host>| async { Ok(Value::Null) };
    let module = ApiServer::new().definition(Host::crd()).action("reboot", reboot);
    let cluster = Cluster::start(1, move |builder| builder.module(module.clone())).await;
    let server = client(cluster.member(0));
    for role in LEVELS {
        server.bind(None, role, role).await;
    }
    let upgrade = "INSERT INTO apiserver_granted_kinds \
                   VALUES ('hosts.fleet.example'), ('notes.a.example'), ('regions.a.example')";
    cluster.member(0).app().sql(upgrade).await.expect("a record");
    server.add(DEFINITIONS, definition("regions", "a.example", "Cluster")).await;
    server.add(DEFINITIONS, definition("notes", "a.example", "Namespaced")).await;
    for (verb, resource, expected) in [
        ("watch", "notes.a.example", [true; 3]),
        ("get", "notes.a.example/scale", [true; 3]),
        ("delete", "notes.a.example", [false, true, true]),
        ("patch", "hosts.fleet.example/status", [false, true, true]),
        ("create", "hosts.fleet.example/reboot", [false, true, true]),
        ("get", "regions.a.example", [false; 3]),
        ("get", "unknown.a.example", [false; 3]),
    ] {
        assert_eq!(join_all(LEVELS.map(|user| server.can(user, verb, resource))).await, expected, "{verb} {resource}");
    }
    server.shows("view", "notes", true).await;
    assert_eq!(server.ask("", "DELETE", &format!("{DEFINITIONS}/notes.a.example"), &Value::Null).await.0, 200);
    server.shows("admin", "notes", false).await;

    let annotations = json!({"rbac.authorization.kubernetes.io/autoupdate": "false"});
    let pinned = json!({"metadata": {"annotations": annotations}, "rules": null});
    server.patch_role("system:aggregate-to-view:custom-kinds", pinned).await;
    assert!(!server.can("view", "get", "hosts.fleet.example").await);
}

#[tokio::test(flavor = "multi_thread")]
async fn copies_edits_and_aggregated_roles_behave_as_they_read() {
    let cluster = Cluster::start(1, |builder| builder.module(ApiServer::new())).await;
    let (server, roles) = (client(cluster.member(0)), format!("{ROLES}/clusterroles"));
    let mut rules = server.cluster_role("view").await["rules"].clone();
    assert!(!rules.to_string().contains('*'), "{rules}");
    rules.as_array_mut().expect("rules").push(get_rule("nodes"));
    server.add(&roles, role("ClusterRole", "copy", rules.clone())).await;
    server.patch_role("view", json!({"rules": rules})).await;
    for (name, reads_nodes) in [("copy", true), ("view", false)] {
        server.bind(None, name, name).await;
        server.shows(name, "nodes", reads_nodes).await;
        let found = join_all(["pods", "secrets", "nodes"].map(|resource| server.can(name, "get", resource))).await;
        assert_eq!(found, [true, false, reads_nodes], "{name}");
    }

    // `outer` and `inner` select each other.
    let aggregated = |name: &str, operator: &str, values: Value| {
        let selector = json!({"matchExpressions": [{"key": "tier", "operator": operator, "values": values}]});
        let metadata = json!({"name": name, "labels": {"tier": name}});
        json!({"metadata": metadata, "aggregationRule": {"clusterRoleSelectors": [selector]}})
    };
    assert_eq!(server.create("", &roles, aggregated("wrong", "In", json!([]))).await.0, 422);
    server.add(&roles, aggregated("outer", "In", json!(["inner"]))).await;
    server.add(&roles, aggregated("inner", "Exists", Value::Null)).await;
    server
        .add(&roles, json!({"metadata": {"name": "part", "labels": {"tier": "x"}}, "rules": [get_rule("nodes")]}))
        .await;
    server.bind(None, "outer", "olga").await;
    assert!(server.can("olga", "get", "nodes").await && !server.can("olga", "get", "secrets").await);
    server.shows("outer", "nodes", true).await;
    server.patch_role("part", json!({"rules": [get_rule("pods")]})).await;
    assert!(!server.can("olga", "get", "nodes").await);

    assert_eq!(server.ask("", "DELETE", &format!("{roles}/view"), &Value::Null).await.0, 200);
    server.shows("view", "pods", true).await;
}

/// The second member has only the tables of 0.1.3, which keeps the cluster at that version until it restarts.
#[tokio::test(flavor = "multi_thread")]
async fn the_roles_of_0_1_3_are_served_only_after_their_migration() {
    let released = [
        include_str!("../../../src/store/objects/schema.sql"),
        include_str!("../../../src/store/objects/owners.sql"),
        include_str!("../../../src/store/objects/accounts.sql"),
        include_str!("../../../src/store/objects/conditions.sql"),
        include_str!("../../../src/store/objects/provided.sql"),
        include_str!("../../../src/store/objects/admission.sql"),
    ];
    let is_upgraded = Arc::new(AtomicBool::new(false));
    let starts_upgraded = is_upgraded.clone();
    let mut cluster = Cluster::start(2, move |builder| match starts_upgraded.load(Ordering::SeqCst) {
        true => builder.module(ApiServer::new()),
        false => builder.module(Module::new(ApiServer::MODULE).schema(released)),
    })
    .await;
    // `view` is extended, `edit` only labelled, and `admin` replaced.
    let database = cluster.member(0).state().database().unwrap();
    for (role, path, value) in [
        ("view", "$.rules[#]", get_rule("persistentvolumes")),
        ("edit", "$.metadata.labels.team", json!("a")),
        ("admin", "$.rules", json!([get_rule("nodes")])),
    ] {
        let sql = "UPDATE apiserver_objects \
                   SET version = (SELECT max(version) + 1 FROM apiserver_changes), body = json_set(body, ?2, json(?3)) \
                   WHERE resource = 'clusterroles.rbac.authorization.k8s.io' AND name = ?1";
        assert_eq!(database.execute(sql, (role, path, value.to_string())).await.unwrap(), 1);
    }
    drop(database);
    is_upgraded.store(true, Ordering::SeqCst);
    cluster.member_mut(0).stop().await;
    cluster.member_mut(0).start().await;
    let view = format!("{ROLES}/clusterroles/view");
    assert_eq!(client(cluster.member(0)).ask("", "GET", &view, &Value::Null).await.0, 503);

    cluster.member_mut(1).stop().await;
    cluster.member_mut(1).start().await;
    let server = client(cluster.member(0));
    let is_ready = async || match server.cluster_role("view").await {
        role if role["kind"] == "ClusterRole" => Ok(()),
        other => Err(other),
    };
    eventually("the member serves", is_ready).await;
    for role in LEVELS {
        server.bind(None, role, role).await;
    }
    server.shows("view", "*", false).await;
    assert_eq!(server.cluster_role("edit").await["metadata"]["labels"]["team"], "a");
    for (verb, resource, expected) in [
        ("get", "pods", [true, true, false]),
        ("get", "secrets", [false, true, false]),
        ("get", "persistentvolumes", [true, false, false]),
        ("get", "nodes", [false, false, true]),
        ("delete", "resourcequotas", [false; 3]),
    ] {
        assert_eq!(join_all(LEVELS.map(|user| server.can(user, verb, resource))).await, expected, "{verb} {resource}");
    }
}
