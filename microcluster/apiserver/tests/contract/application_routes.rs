//! Application routes and layers on the API server's address, and RBAC on other servers.

use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use http_body_util::BodyExt as _;
use microcluster::axum::body::Bytes;
use microcluster::axum::extract::Request;
use microcluster::axum::http::HeaderValue;
use microcluster::axum::middleware::{Next, from_fn};
use microcluster::axum::response::Response;
use microcluster::axum::{Router, routing};
use microcluster::testing::{Cluster, address_free};
use microcluster::{Access, Builder, Daemon, Endpoint, Json, Resources, Server, action, service};
use microcluster_apiserver::{ApiServer, Question, Requester, SignIn, Verdict, by_roles};
use serde_json::{Value, json};

use crate::send::Api;

async fn greeting(user: Requester) -> Json<String> {
    Json(format!("hello {}", user.name))
}

/// A response without an end.
async fn follow() -> microcluster::Response {
    let lines = stream::iter([Ok::<_, std::io::Error>(Bytes::from_static(b"begun"))]).chain(stream::pending());
    microcluster::Response::endless("text/plain", lines)
}

/// The same resources for each server.
fn resources() -> Resources {
    let open = action(greeting).access(Access::group("staff"));
    let mounted = Router::new().route("/name", routing::get(greeting));
    Resources::at("reports")
        .endpoint(Endpoint::new("today").get(greeting).post(greeting))
        .endpoint(Endpoint::new("staff").get(open))
        .endpoint(Endpoint::new("follow").get(follow))
        .mount("ui", service(mounted))
}

async fn sign_in(request: SignIn) -> microcluster::Result<Option<Requester>> {
    let badge = request.headers.get("authorization").and_then(|value| value.to_str().ok()).unwrap_or_default();
    Ok(badge.strip_prefix("Bearer badge-").map(|name| Requester::new(name, [])))
}

async fn mark(request: Request, next: Next) -> Response {
    let mut response = next.run(request).await;
    response.headers_mut().insert("access-control-allow-origin", HeaderValue::from_static("*"));
    response
}

fn role(paths: &[&str]) -> Value {
    json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole", "metadata": {"name": "reports"},
        "rules": [{"verbs": ["get"], "nonResourceURLs": paths}],
    })
}

fn binding() -> Value {
    json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRoleBinding", "metadata": {"name": "reports"},
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "reports"},
        "subjects": [{"apiGroup": "rbac.authorization.k8s.io", "kind": "User", "name": "ann"}],
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn roles_decide_about_the_resources_of_a_product_on_all_its_servers() {
    let [api_address, other] = [address_free(), address_free()];
    let product = move |builder: Builder| {
        let api = ApiServer::new().listen(api_address.to_string()).authenticate(sign_in).resources(resources());
        builder
            .module(api.layer(from_fn(mark)))
            .server("reports", Server::core_api().resources(by_roles(resources())))
            .server("other", Server::listen(other.to_string()).resources(by_roles(resources())))
    };
    let cluster = Cluster::start(1, product).await;
    let member = cluster.member(0);
    let core = member.state().address().expect("an address");
    let admin = Api::new(member, api_address);
    let roles = "/apis/rbac.authorization.k8s.io/v1";
    let role = role(&["/reports/*"]);
    assert_eq!(admin.call("POST", &format!("{roles}/clusterroles"), role).await.0, 201);
    assert_eq!(admin.call("POST", &format!("{roles}/clusterrolebindings"), binding()).await.0, 201);
    for (server, is_api) in [(api_address, true), (core, false), (other, false)] {
        let user = |token: &str| Api::with_token(member, server, token);
        let (ann, bob) = (user("badge-ann"), user("badge-bob"));
        for (user, method, path, status) in [
            (&ann, "GET", "/reports/today", 200),
            (&ann, "GET", "/reports/ui/name", 200),
            (&ann, "POST", "/reports/today", 403),
            // The action has an access of its own, for users of the cluster.
            (&ann, "GET", "/reports/staff", 403),
            (&bob, "GET", "/reports/today", 403),
            (&bob, "GET", "/reports/ui/name", 403),
            (&user("x"), "GET", "/reports/today", 401),
        ] {
            let (found, reply) = user.call(method, path, Value::Null).await;
            assert_eq!(found, status, "{server} {method} {path}: {reply}");
            let name = if is_api { "Status" } else { "error" };
            if status == 200 {
                assert!(reply.to_string().contains("hello ann"), "{server} {path}: {reply}");
            } else if path == "/reports/today" {
                assert!(reply["kind"] == name || reply["type"] == name, "{server}: {reply}");
            }
        }
    }
    let ann = [api_address, core, other].map(|server| Api::with_token(member, server, "badge-ann"));
    let mut open = Vec::new();
    for ann in &ann {
        let mut reply = ann.follow("/reports/follow").await;
        assert!(matches!(reply.frame().await, Some(Ok(_))));
        open.push(reply);
    }
    assert_eq!(admin.call("DELETE", &format!("{roles}/clusterrolebindings/reports"), Value::Null).await.0, 200);
    for reply in open {
        // An endless response is closed cleanly, as after the revocation of a credential.
        assert!(tokio::time::timeout(Duration::from_mins(1), reply.collect()).await.expect("it is closed").is_ok());
    }
    let (_, paths) = admin.call("GET", "/", Value::Null).await;
    for path in ["/apis/rbac.authorization.k8s.io/v1", "/reports/today", "/reports/ui", "/readyz/quorum"] {
        assert!(paths["paths"].as_array().is_some_and(|paths| paths.contains(&json!(path))), "{path}: {paths}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn roles_decide_where_a_forwarded_request_is_handled() {
    let product = |builder: Builder| {
        let leader = Endpoint::new("leader").get(action(greeting).leader_only());
        builder
            .module(ApiServer::new().authenticate(sign_in).authorize(only_ann))
            .server("reports", Server::core_api().resources(by_roles(Resources::at("reports").endpoint(leader))))
    };
    let cluster = Cluster::start(2, product).await;
    for member in cluster.members() {
        let address = member.state().address().expect("an address");
        for (badge, status) in [("badge-ann", 200), ("badge-bob", 403), ("x", 401)] {
            let (found, reply) =
                Api::with_token(member, address, badge).call("GET", "/reports/leader", Value::Null).await;
            assert_eq!(found, status, "{address} {badge}: {reply}");
            assert!(status != 200 || reply["metadata"] == "hello ann", "{reply}");
        }
    }
}

async fn only_ann(question: Question) -> microcluster::Result<Verdict> {
    Ok(if question.user.name == "ann" { Verdict::Allow } else { Verdict::Deny })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_layer_sees_all_requests_also_before_they_sign_in() {
    let address = address_free();
    let product =
        move |builder: Builder| builder.module(ApiServer::new().listen(address.to_string()).layer(from_fn(mark)));
    let cluster = Cluster::start(1, product).await;
    for (method, path, status) in
        [("GET", "/apis", 200), ("OPTIONS", "/api/v1/secrets", 204), ("OPTIONS", "/", 204), ("GET", "/none", 404)]
    {
        let (found, headers) = Api::new(cluster.member(0), address).headers(method, path).await;
        assert_eq!((found, headers.get("access-control-allow-origin").is_some()), (status, true), "{method} {path}");
    }
    let (status, headers) = Api::with_token(cluster.member(0), address, "wrong").headers("GET", "/apis").await;
    assert_eq!((status, headers.get("access-control-allow-origin").is_some()), (401, true));
}

#[tokio::test]
async fn a_product_cannot_hide_paths_of_the_api() {
    let dir = tempfile::tempdir().expect("a directory");
    let below_api = Resources::at("apis").endpoint(Endpoint::new("hosts").get(greeting));
    let rejected = Daemon::builder(dir.path()).module(ApiServer::new().resources(below_api)).start().await;
    let rejected = rejected.map(drop).expect_err("a refusal").to_string();
    assert!(rejected.contains("/apis/hosts"), "{rejected}");
}
