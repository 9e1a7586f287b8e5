//! Test fixture: two tenants with namespaces and claims, and helpers that send requests as the console does.

use hypercloud::{NamespaceClaim, Settings, product};
use k8s_openapi::api::core::v1::Namespace;
use k8s_openapi::api::rbac::v1::{ClusterRole, ClusterRoleBinding, RoleBinding};
use kube::api::{Api, Patch, PatchParams, PostParams};
use microcluster::axum::body::{Body, to_bytes};
use microcluster::axum::http::Method;
use microcluster::client::Client;
use microcluster::testing::{Cluster, Member, eventually};
use microcluster_apiserver::Kube as _;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

/// A response: its status and its body. A text is a JSON string.
pub type Answer = (u16, Value);

pub async fn ask(client: &Client, method: &str, path: &str, body: &str) -> Answer {
    let method = Method::from_bytes(method.as_bytes()).unwrap();
    let response = client.query_raw(method, path, body.to_owned()).await.unwrap();
    let status = response.status().as_u16();
    let body = to_bytes(Body::new(response.into_body()), usize::MAX).await.unwrap();
    let text = || Value::String(String::from_utf8_lossy(&body).trim().to_owned());
    (status, serde_json::from_slice(&body).unwrap_or_else(|_| text()))
}

pub async fn get(client: &Client, path: &str) -> Value {
    let (status, response) = ask(client, "GET", path, "").await;
    assert_eq!(status, 200, "{path}: {response}");
    response
}

/// One member with the tenants, whose claims wait.
pub async fn with_tenants() -> Cluster {
    let cluster = Cluster::start(1, |builder| product(builder, Settings::default())).await;
    let member = cluster.member(0);
    let client = member.state().kube();
    for (name, labels, owner) in [
        ("alice-trial", json!({"trial": "t", "period": "1", "fromClaim": "old"}), Some("alice")),
        ("bob-trial", json!({"trial": "t", "period": "2", "fromClaim": "old"}), Some("bob")),
        ("team-dev", json!({"team": "dev"}), None),
    ] {
        let metadata =
            json!({"name": name, "labels": labels, "annotations": owner.map(|owner| json!({"owner": owner}))});
        create::<Namespace>(Api::all(client.clone()), json!({"metadata": metadata})).await;
    }
    let see = json!([{"apiGroups": [""], "resources": ["namespaces"], "verbs": ["get"]}]);
    role(member, "see", see).await;
    let claims = json!([{"apiGroups": ["claim.tmax.io"], "resources": ["namespaceclaims"], "verbs": ["get"]}]);
    role(member, "own-claims", claims).await;
    bind(member, None, "User", "root", "cluster-admin").await;
    bind(member, None, "Group", "claimants", "own-claims").await;
    bind(member, Some("alice-trial"), "User", "alice", "see").await;
    bind(member, Some("bob-trial"), "User", "bob", "see").await;
    bind(member, Some("team-dev"), "Group", "dev", "see").await;
    claim(member, "alice-claim", "alice-new", "alice").await;
    claim(member, "bob-claim", "bob-new", "bob").await;
    for name in ["alice-claim", "bob-claim"] {
        claim_status(member, name, "Awaiting").await;
    }
    cluster
}

/// Creates an object of any kind from its JSON.
pub async fn create<K>(api: Api<K>, object: Value)
where
    K: Clone + std::fmt::Debug + Serialize + DeserializeOwned,
{
    api.create(&PostParams::default(), &serde_json::from_value(object).unwrap()).await.unwrap();
}

pub async fn claim(member: &Member, name: &str, namespace: &str, owner: &str) {
    let claim = NamespaceClaim::new(name, namespace, owner);
    create::<NamespaceClaim>(Api::all(member.state().kube()), json!(claim)).await;
}

async fn role(member: &Member, name: &str, rules: Value) {
    create::<ClusterRole>(Api::all(member.state().kube()), json!({"metadata": {"name": name}, "rules": rules})).await;
}

/// Gives a role to a user or a group, in one namespace or in all.
pub async fn bind(member: &Member, namespace: Option<&str>, kind: &str, subject: &str, role: &str) {
    let (client, group) = (member.state().kube(), "rbac.authorization.k8s.io");
    let binding = json!({
        "metadata": {"name": format!("{subject}-{role}")},
        "subjects": [{"kind": kind, "name": subject, "apiGroup": group}],
        "roleRef": {"kind": "ClusterRole", "name": role, "apiGroup": group},
    });
    match namespace {
        Some(namespace) => create::<RoleBinding>(Api::namespaced(client, namespace), binding).await,
        None => create::<ClusterRoleBinding>(Api::all(client), binding).await,
    }
}

/// Waits until a claim has a status.
pub async fn claim_status(member: &Member, name: &str, expected: &str) -> Value {
    let client = member.client();
    eventually(&format!("{name} is {expected}"), async || {
        let list = get(&client, "/namespaceClaim?userId=root&userGroup=admins").await;
        let items = list["items"].as_array().unwrap();
        let claim = items.iter().find(|claim| claim["metadata"]["name"] == name);
        match claim.filter(|claim| claim["status"]["status"] == expected) {
            Some(claim) => Ok(claim.clone()),
            None => Err(list.to_string()),
        }
    })
    .await
}

/// Changes the labels of a namespace, and nothing else.
pub async fn label(member: &Member, namespace: &str, labels: Value) {
    let namespaces: Api<Namespace> = Api::all(member.state().kube());
    let patch = Patch::Merge(json!({"metadata": {"labels": labels}}));
    namespaces.patch(namespace, &PatchParams::default(), &patch).await.unwrap();
}
