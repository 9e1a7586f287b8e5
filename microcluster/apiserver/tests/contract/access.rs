//! Limits of a permission, the removal of users, and requests that must not reach the store.

use std::time::Duration;

use microcluster::axum::http::Method;
use microcluster::client::{ServerTrust, UserRequest};
use microcluster::testing::{Cluster, address_free};
use microcluster_apiserver::{ApiServer, Limits};
use microcluster_db::internal::AsInternal as _;
use rcgen::KeyPair;
use serde_json::{Value, json};

use crate::certificates::signed;
use crate::members::{DEFINITIONS, definition};
use crate::send::{Api, HalfSent};
use crate::workloads::patch;

const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";
const MAPS: &str = "/api/v1/namespaces/default/configmaps";

struct Site {
    cluster: Cluster,
    address: microcluster::client::Address,
    admin: Api,
}

impl Site {
    async fn start(module: ApiServer) -> Site {
        let address = address_free();
        let module = module.listen(address.to_string());
        let cluster = Cluster::start(1, move |builder| builder.module(module.clone())).await;
        Site { admin: Api::new(cluster.member(0), address), cluster, address }
    }

    async fn token(&self, name: &str, groups: &[&str]) -> String {
        let groups = groups.iter().map(|group| group.parse().expect("a name"));
        let request = UserRequest::token(name.parse().expect("a name")).groups(groups);
        self.cluster.member(0).client().add_user(&request).await.expect("a token").expose().to_owned()
    }

    async fn user(&self, name: &str) -> Api {
        Api::with_token(self.cluster.member(0), self.address, &self.token(name, &[]).await)
    }

    async fn bind(&self, path: &str, role: &str, subjects: Value) {
        let role_ref = json!({"kind": "ClusterRole", "name": role});
        let binding = json!({"metadata": {"name": role}, "roleRef": role_ref, "subjects": subjects});
        self.admin.create(&format!("{RBAC}/{path}"), binding).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_permission_for_one_name_creates_no_other_object() {
    let site = Site::start(ApiServer::new()).await;
    site.admin.create(DEFINITIONS, definition("notes", "Note")).await;
    let rule = json!({"verbs": ["create"], "apiGroups": ["*"], "resources": ["*"], "resourceNames": ["mine"]});
    site.admin.create(&format!("{RBAC}/clusterroles"), json!({"metadata": {"name": "one"}, "rules": [rule]})).await;
    site.bind("clusterrolebindings", "one", json!([{"kind": "User", "name": "ann"}])).await;
    let ann = site.user("ann").await;
    for (path, version, kind, status) in [
        (MAPS, "v1", "ConfigMap", 405),
        ("/apis/notes.example/v1/namespaces/default/notes", "notes.example/v1", "Note", 403),
    ] {
        let other = json!({"apiVersion": version, "kind": kind, "metadata": {"name": "other"}});
        assert_eq!(ann.call("POST", &format!("{path}/mine"), other).await.0, status, "{path}");
        assert_eq!(site.admin.call("GET", &format!("{path}/other"), Value::Null).await.0, 404, "{path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_user_inherits_nothing_from_an_evicted_one() {
    let site = Site::start(ApiServer::new()).await;
    site.bind("clusterrolebindings", "view", json!([{"kind": "User", "name": "u1"}, {"kind": "User", "name": "u2"}]))
        .await;
    // Users without a credential, up to the limit.
    let fill = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 10000) \
                INSERT INTO core_cluster_users (name, member_of) SELECT 'u' || i, '' FROM n";
    let database = site.cluster.member(0).state().database().expect("a database");
    database.internal().core().execute(fill, ()).await.expect("users");

    site.user("evicts-u1").await;
    assert_eq!(site.user("u1").await.call("GET", MAPS, Value::Null).await.0, 403);
    assert_eq!(site.user("u2").await.call("GET", MAPS, Value::Null).await.0, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_user_inherits_nothing_from_a_removed_one() {
    let site = Site::start(ApiServer::new().kubernetes_kinds()).await;
    let (client, name) = (site.cluster.member(0).client(), "ann".parse().expect("a name"));
    let (ann, others) = (json!({"kind": "User", "name": "ann"}), json!({"kind": "Group", "name": "ann"}));
    site.bind("clusterrolebindings", "view", json!([ann])).await;
    site.bind("namespaces/default/rolebindings", "edit", json!([ann, others])).await;
    let identity = signed(&site.admin, &KeyPair::generate().expect("a key"), "staff").await;
    let holder = Api::with_identity(site.cluster.member(0), site.address, &identity);
    let listed: Value = client.query(Method::GET, "/apiserver/1.0/certificates", ()).await.expect("a list");
    assert_eq!(listed[0]["user"], "ann", "{listed}");

    site.user("ann").await;
    assert!(client.remove_user_with(&name, true).await.expect("a removal").withdrawn.is_empty());
    assert_eq!(site.user("ann").await.call("GET", MAPS, Value::Null).await.0, 200);

    let withdrawn = client.remove_user_with(&name, false).await.expect("a removal").withdrawn;
    let certificate = format!("signed client certificate {}", listed[0]["fingerprint"].as_str().expect("a string"));
    assert_eq!(
        withdrawn,
        ["role view from ClusterRoleBinding view", "role edit from RoleBinding default/edit", &certificate]
    );
    assert_eq!(client.remove_user(&name).await.expect_err("nothing is left").code(), Some(404));
    holder.expect_failure("GET", "/apis", Value::Null, (403, "only users and members")).await;
    assert_eq!(site.user("ann").await.call("GET", MAPS, Value::Null).await.0, 403);
    let get = async |path: &str| site.admin.call("GET", &format!("{RBAC}/{path}"), Value::Null).await;
    assert_eq!(get("clusterrolebindings/view").await.0, 404);
    let subjects = &get("namespaces/default/rolebindings/edit").await.1["subjects"];
    assert_eq!((&subjects[0]["kind"], &subjects[1]), (&json!("Group"), &Value::Null));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_half_sent_body_times_out_and_blocks_no_other_write() {
    let limits = Limits { writes: 1, request_time: Duration::from_secs(10), ..Limits::default() };
    let site = Site::start(ApiServer::new().limits(limits)).await;
    let trust = ServerTrust::pinned_pem(&site.cluster.member(0).state().cluster_certificate().expect("a certificate"));
    let token = site.token("root", &["admins"]).await;
    let trust = trust.expect("a certificate");
    let slow = tokio::spawn(HalfSent::accepted(site.address, &trust, MAPS, &token).await.status());
    let mut accepted = 0;
    while !slow.is_finished() {
        let (status, _) = site.admin.call("POST", MAPS, json!({"kind": "Wrong", "apiVersion": "x"})).await;
        accepted += usize::from(status != 429);
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert_eq!(slow.await.expect("a response"), 408);
    // The last write may have come after the timeout.
    assert!(accepted > 1, "{accepted}");
}

#[tokio::test(flavor = "multi_thread")]
async fn string_data_must_be_a_map_of_strings() {
    let (site, secrets) = (Site::start(ApiServer::new()).await, "/api/v1/namespaces/default/secrets");
    let secret = |data: &Value| json!({"metadata": {"name": "s"}, "stringData": data});
    site.admin.create(secrets, secret(&json!({"a": "b"}))).await;
    for wrong in [json!("password"), json!(["a"]), json!({"a": 1})] {
        site.admin.expect_failure("POST", secrets, secret(&wrong), (400, "stringData")).await;
        site.admin.expect_failure("PUT", &format!("{secrets}/s"), secret(&wrong), (400, "stringData")).await;
        let (status, response) =
            patch(&site.admin, &format!("{secrets}/s"), "application/merge-patch+json", secret(&wrong)).await;
        assert!([400, 422].contains(&status), "{response}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_kind_cannot_be_reached_through_a_parent_of_its_group() {
    let (_cluster, api) = crate::workloads::start().await;
    let schema = json!({"openAPIV3Schema": {"type": "object"}});
    let definition = json!({
        "metadata": {"name": "orders.acme.example.com"},
        "spec": {
            "group": "acme.example.com", "scope": "Cluster", "names": {"plural": "orders", "kind": "Order"},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}],
        },
    });
    api.create("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", definition).await;
    for (path, status) in [("/apis/acme.example.com/v1/orders", 200), ("/apis/example.com/v1/orders.acme", 404)] {
        assert_eq!(api.call("GET", path, Value::Null).await.0, status, "{path}");
    }
}
