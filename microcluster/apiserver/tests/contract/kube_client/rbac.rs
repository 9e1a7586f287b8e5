//! RBAC by user, verb and kind.

use std::assert_matches;
use std::pin::pin;
use std::time::Duration;

use futures_util::StreamExt;
use http_body_util::BodyExt as _;
use kube::api::{ListParams, WatchEvent, WatchParams};
use kube::client::Body;
use kube::{Api, Client, CustomResourceExt};
use microcluster::axum::http::{Method, Request};
use microcluster::testing::Cluster;
use microcluster_apiserver::{ApiServer, Kube as _};
use serde_json::{Value, json};

use super::host::Host;

pub const ROLES: &str = "/apis/rbac.authorization.k8s.io/v1";

/// Acts for users, as `kubectl --as` does.
pub struct Users(pub Client);

impl Users {
    /// The status of the response, and the response. `user` is a name, or several with the groups after it.
    pub async fn ask(&self, user: &str, method: &str, path: &str, body: &Value) -> (u16, Value) {
        let mut names = user.split(' ');
        let method = Method::from_bytes(method.as_bytes()).expect("a method");
        let is_patch = method == Method::PATCH;
        let mut request = Request::builder().method(method).uri(path);
        if let Some(name) = names.next().filter(|name| !name.is_empty()) {
            request = request.header("Impersonate-User", name);
        }
        for group in names {
            request = request.header("Impersonate-Group", group);
        }
        let media_type = if is_patch { "application/merge-patch+json" } else { "application/json" };
        let body = if body.is_null() { Vec::new() } else { body.to_string().into_bytes() };
        let request = request.header("Content-Type", media_type).body(Body::from(body)).expect("a request");
        let response = self.0.send(request).await.expect("an answer");
        let status = response.status().as_u16();
        let body = response.into_body().collect_bytes().await.expect("a whole answer");
        (status, serde_json::from_slice(&body).unwrap_or_default())
    }

    pub async fn create(&self, user: &str, path: &str, object: Value) -> (u16, Value) {
        self.ask(user, "POST", path, &object).await
    }
}

pub fn role(kind: &str, name: &str, rules: Value) -> Value {
    json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": kind, "metadata": {"name": name}, "rules": rules})
}

/// A cluster role whose rule a built-in role aggregates.
pub fn aggregated_to(level: &str, verbs: &[&str], group: &str, resources: &[&str]) -> Value {
    let rules = json!([{"verbs": verbs, "apiGroups": [group], "resources": resources}]);
    let mut role = role("ClusterRole", &format!("{group}:{level}"), rules);
    role["metadata"]["labels"] = json!({format!("rbac.authorization.k8s.io/aggregate-to-{level}"): "true"});
    role
}

pub fn binding(kind: &str, name: &str, role: &str, subject: &str) -> Value {
    let (role_kind, role) = role.split_once('/').expect("a kind and a name");
    let (subject_kind, subject) = subject.split_once('/').expect("a kind and a name");
    json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": kind, "metadata": {"name": name},
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": role_kind, "name": role},
        "subjects": [{"apiGroup": "rbac.authorization.k8s.io", "kind": subject_kind, "name": subject}],
    })
}

async fn users(cluster: &Cluster) -> Users {
    let users = Users(cluster.member(0).state().kube());
    let hosts = json!([{"apiGroups": ["fleet.example"], "resources": ["hosts"], "verbs": ["get", "list", "watch"]}]);
    let one = json!([{"apiGroups": ["fleet.example"], "resources": ["hosts", "hosts/status"], "resourceNames": ["h1"],
        "verbs": ["get", "patch"]}]);
    let verbs = ["get", "list", "watch", "create", "update", "patch", "delete", "deletecollection"];
    let access = json!([{"nonResourceURLs": ["/metrics"], "verbs": ["get"]}]);
    for (path, object) in [
        (format!("{ROLES}/clusterroles"), aggregated_to("edit", &verbs, "fleet.example", &["hosts", "hosts/status"])),
        (format!("{ROLES}/clusterroles"), role("ClusterRole", "hosts:read", hosts)),
        (format!("{ROLES}/clusterroles"), role("ClusterRole", "metrics", access)),
        (format!("{ROLES}/namespaces/a/roles"), role("Role", "one-host", one)),
        (
            format!("{ROLES}/clusterrolebindings"),
            binding("ClusterRoleBinding", "r", "ClusterRole/hosts:read", "Group/readers"),
        ),
        (format!("{ROLES}/clusterrolebindings"), binding("ClusterRoleBinding", "m", "ClusterRole/metrics", "User/mia")),
        (format!("{ROLES}/namespaces/a/rolebindings"), binding("RoleBinding", "one", "Role/one-host", "User/olga")),
        (format!("{ROLES}/namespaces/a/rolebindings"), binding("RoleBinding", "e", "ClusterRole/edit", "User/ed")),
        (format!("{ROLES}/namespaces/a/rolebindings"), binding("RoleBinding", "a", "ClusterRole/admin", "User/ada")),
    ] {
        let (status, response) = users.create("", &path, object).await;
        assert_eq!(status, 201, "{response}");
    }
    users
}

async fn start() -> Cluster {
    Cluster::start(1, |builder| builder.module(ApiServer::new().definition(Host::crd()))).await
}

#[tokio::test(flavor = "multi_thread")]
async fn each_user_may_do_what_the_table_says() {
    let cluster = start().await;
    let users = users(&cluster).await;
    let hosts = "/apis/fleet.example/v1";
    let callers =
        ["root system:masters", "ann admins", "vic viewers", "rex readers", "olga", "ed", "ada", "mia", "nobody"];
    // One column for each caller: `y` is allowed.
    let table = [
        ("GET", format!("{hosts}/hosts"), "yyyy-----"),
        ("GET", format!("{hosts}/namespaces/a/hosts"), "yyyy-yy--"),
        ("GET", format!("{hosts}/namespaces/b/hosts"), "yyyy-----"),
        ("GET", format!("{hosts}/namespaces/a/hosts/h1"), "yyyyyyy--"),
        ("GET", format!("{hosts}/namespaces/a/hosts/h2"), "yyyy-yy--"),
        ("POST", format!("{hosts}/namespaces/a/hosts"), "yy---yy--"),
        ("PUT", format!("{hosts}/namespaces/a/hosts/h1"), "yy---yy--"),
        ("PATCH", format!("{hosts}/namespaces/a/hosts/h1"), "yy--yyy--"),
        ("PATCH", format!("{hosts}/namespaces/a/hosts/h1/status"), "yy--yyy--"),
        ("DELETE", format!("{hosts}/namespaces/a/hosts/h1"), "yy---yy--"),
        ("DELETE", format!("{hosts}/namespaces/a/hosts"), "yy---yy--"),
        ("GET", format!("{ROLES}/namespaces/a/roles"), "yyy---y--"),
        ("POST", format!("{ROLES}/namespaces/a/roles"), "yy----y--"),
        ("POST", format!("{ROLES}/clusterroles"), "yy-------"),
        ("GET", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions".into(), "yyy------"),
        ("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions".into(), "yy-------"),
        ("GET", "/api/v1/namespaces/a/secrets".into(), "yy---yy--"),
        ("POST", "/apis/authorization.k8s.io/v1/subjectaccessreviews".into(), "yy-------"),
        ("POST", "/apis/authorization.k8s.io/v1/selfsubjectrulesreviews".into(), "yyyyyyyyy"),
        ("GET", "/apis".into(), "yyyyyyyyy"),
        ("GET", "/metrics".into(), "yyy----y-"),
        ("GET", "/healthz".into(), "yyyyyyyyy"),
    ];
    for (method, path, expected) in table {
        let mut found = String::new();
        for caller in callers {
            // An allowed request can fail for another reason, because most have no proper body.
            let (status, _) = users.ask(caller, method, &path, &json!({})).await;
            found.push(if status == 403 { '-' } else { 'y' });
        }
        assert_eq!(found, expected, "{method} {path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nobody_gives_away_more_rights_than_they_have() {
    let cluster = start().await;
    let users = users(&cluster).await;
    let roles = format!("{ROLES}/namespaces/a/roles");
    let bindings = format!("{ROLES}/namespaces/a/rolebindings");
    let hosts = json!([{"apiGroups": ["fleet.example"], "resources": ["hosts"], "verbs": ["*"]}]);
    let read = json!([{"apiGroups": ["fleet.example"], "resources": ["hosts"], "verbs": ["get"]}]);
    let edit = binding("RoleBinding", "more", "ClusterRole/edit", "User/new");
    let everything = binding("RoleBinding", "all", "ClusterRole/cluster-admin", "User/ada");
    let missing = binding("RoleBinding", "none", "Role/later", "User/ada");
    for (user, path, object, expected) in [
        ("ada", &roles, role("Role", "read", read), 201),
        // `*` has verbs that `admin` has not.
        ("ada", &roles, role("Role", "all-hosts", hosts), 403),
        ("ada", &bindings, edit, 201),
        ("ada", &bindings, everything.clone(), 403),
        ("ada", &bindings, missing, 404),
        ("ann admins", &bindings, everything, 201),
    ] {
        let (status, response) = users.create(user, path, object).await;
        assert_eq!(status, expected, "{user} {response}");
    }
    // A role with certain labels can belong to another one, so its labels count too.
    let change =
        json!([{"apiGroups": ["rbac.authorization.k8s.io"], "resources": ["clusterroles"], "verbs": ["get", "patch"]}]);
    for (path, object) in [
        ("clusterroles", role("ClusterRole", "change", change)),
        ("clusterrolebindings", binding("ClusterRoleBinding", "c", "ClusterRole/change", "User/lea")),
    ] {
        assert_eq!(users.create("", &format!("{ROLES}/{path}"), object).await.0, 201);
    }
    let label = json!({"metadata": {"labels": {"for": "lea"}}});
    for (role, expected) in [("hosts:read", 403), ("change", 200)] {
        let (status, response) = users.ask("lea", "PATCH", &format!("{ROLES}/clusterroles/{role}"), &label).await;
        assert_eq!(status, expected, "{role} {response}");
    }
    // A binding keeps its role for ever, because its subjects were chosen for that one.
    let other = json!({"roleRef": {"name": "view"}});
    let (status, response) = users.ask("", "PATCH", &format!("{bindings}/more"), &other).await;
    assert_eq!((status, response["reason"].as_str()), (422, Some("Invalid")), "{response}");
}

#[tokio::test(flavor = "multi_thread")]
async fn users_can_ask_what_they_may_do() {
    let cluster = start().await;
    let users = users(&cluster).await;
    let can_i = |user: &'static str, verb: &str, namespace: &str| {
        let attributes = json!({"group": "fleet.example", "resource": "hosts", "verb": verb, "namespace": namespace});
        let path = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";
        let users = &users;
        async move {
            let (status, response) =
                users.create(user, path, json!({"spec": {"resourceAttributes": attributes}})).await;
            assert_eq!(status, 201, "{response}");
            response["status"]["allowed"] == true
        }
    };
    assert!(can_i("ed", "delete", "a").await && !can_i("ed", "delete", "b").await);
    assert!(can_i("rex readers", "list", "").await && !can_i("rex readers", "create", "").await);

    let rules = json!({"spec": {"namespace": "a"}});
    let path = "/apis/authorization.k8s.io/v1/selfsubjectrulesreviews";
    let (_, response) = users.create("olga", path, rules).await;
    let rules = response["status"]["resourceRules"].as_array().expect("rules");
    assert!(rules.iter().any(|rule| rule["resourceNames"] == json!(["h1"])), "{response}");

    let path = "/apis/authentication.k8s.io/v1/selfsubjectreviews";
    let (_, response) = users.create("system:serviceaccount:shop:till", path, json!({})).await;
    let groups = ["system:serviceaccounts", "system:serviceaccounts:shop", "system:authenticated"];
    let expected = json!({"username": "system:serviceaccount:shop:till", "groups": groups});
    assert_eq!(response["status"]["userInfo"], expected);

    let path = "/apis/authorization.k8s.io/v1/subjectaccessreviews";
    let spec = json!({"user": "mia", "nonResourceAttributes": {"path": "/metrics", "verb": "get"}});
    let (_, response) = users.create("", path, json!({"spec": spec})).await;
    assert_eq!(response["status"]["allowed"], true);
    let (status, _) = users.create("", path, json!({"spec": {"user": "mia"}})).await;
    assert_eq!(status, 400);

    let path = "/apis/authentication.k8s.io/v1/tokenreviews";
    let (_, response) = users.create("", path, json!({"spec": {"token": "mcu_unknown"}})).await;
    assert_eq!(response["status"]["authenticated"], false);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_ends_with_the_right_to_it() {
    let cluster = start().await;
    let users = users(&cluster).await;
    let state = cluster.member(0).state();
    let path = "/apis/fleet.example/v1/hosts?watch=true&allowWatchBookmarks=true";
    let request = Request::builder().uri(path).header("Impersonate-User", "rex").header("Impersonate-Group", "readers");
    let response = state.kube().send(request.body(Body::empty()).expect("a request")).await.expect("an answer");
    assert_eq!(response.status(), 200);
    let mut chunks = pin!(response.into_body().into_data_stream());
    // Another change leaves the watch alone.
    let hosts: Api<Host> = Api::namespaced(state.kube(), "a");
    hosts.create(&Default::default(), &super::host::host("h1", "east")).await.expect("a host");
    let first = chunks.next().await.expect("an event").expect("no error");
    let event: WatchEvent<Host> = serde_json::from_slice(&first).expect("an event");
    assert_matches!(event, WatchEvent::Added(_));

    let (status, _) = users.ask("", "DELETE", &format!("{ROLES}/clusterrolebindings/r"), &Value::Null).await;
    assert_eq!(status, 200);
    let rest = async { while chunks.next().await.is_some() {} };
    tokio::time::timeout(Duration::from_mins(1), rest).await.expect("the watch ends");
    // Others continue.
    let own = pin!(hosts.watch(&WatchParams::default(), "0").await.expect("a watch"));
    assert_matches!(own.into_future().await.0, Some(Ok(WatchEvent::Added(_))));
    assert_eq!(hosts.list(&ListParams::default()).await.expect("a list").items.len(), 1);
}
