//! Tenants' workloads, and the quotas of their claims.

use hypercloud::{Settings, product};
use microcluster::axum::http::Request;
use microcluster::testing::{Cluster, Member, eventually};
use microcluster_apiserver::Kube as _;
use serde_json::{Value, json};

use crate::tenants::{ask, bind};

const CLAIMS: &str = "/apis/claim.tmax.io/v1alpha1/namespaceclaims";
const PODS: &str = "/api/v1/namespaces/shop/pods";
const QUOTA: &str = "/api/v1/namespaces/shop/resourcequotas/claim";

/// Sends a request as a user, or as an operator. The error has the status and the message.
async fn send(member: &Member, user: Option<&str>, method: &str, path: &str, body: Value) -> Result<Value, String> {
    let content_type = if method == "PATCH" { "application/merge-patch+json" } else { "application/json" };
    let request = Request::builder().method(method).uri(path).header("Content-Type", content_type);
    let request = user.into_iter().fold(request, |request, user| request.header("Impersonate-User", user));
    let body = if body.is_null() { Vec::new() } else { body.to_string().into_bytes() };
    member.state().kube().request(request.body(body).unwrap()).await.map_err(|error| match error {
        kube::Error::Api(status) => format!("{} {}", status.code, status.message),
        other => other.to_string(),
    })
}

fn pod(cpu: &str, memory: &str) -> Value {
    let container = json!({"name": "c", "image": "i", "resources": {"limits": {"cpu": cpu, "memory": memory}}});
    json!({"metadata": {"generateName": "p"}, "spec": {"containers": [container]}})
}

#[track_caller]
fn assert_rejected(response: Result<Value, String>, code: &str, cause: &str) {
    let error = response.unwrap_err();
    assert!(error.starts_with(code) && error.contains(cause), "{error}");
}

#[tokio::test]
async fn an_owner_creates_workloads_within_the_limits_of_the_claim() {
    let cluster = Cluster::start(1, |builder| product(builder, Settings::default())).await;
    let member = cluster.member(0);
    let ann = async |method: &str, path: &str, body: Value| send(member, Some("ann"), method, path, body).await;
    assert_eq!(ask(&member.client(), "POST", "/user?userId=ann", "").await.0, 200);
    let claim = |hard: Value| {
        json!({
            "apiVersion": "claim.tmax.io/v1alpha1", "kind": "NamespaceClaim", "metadata": {"name": "shop"},
            "resourceName": "shop", "spec": {"hard": hard}, "specLimit": {"limitMemory": "1Gi"},
        })
    };
    // A full quota in another namespace must not affect the claims.
    let full = json!({"metadata": {"name": "full"}, "spec": {"hard": {"resourcequotas": "1"}}});
    let other_quotas = "/api/v1/namespaces/default/resourcequotas";
    eventually("`default` has a quota", async || send(member, None, "POST", other_quotas, full.clone()).await).await;
    for (hard, cause) in [(json!({"cpus": 2}), "cpus"), (json!({"limits.cpu": "many"}), "limits.cpu")] {
        assert_rejected(send(member, None, "POST", CLAIMS, claim(hard)).await, "422", cause);
    }
    eventually("ann may claim", async || ann("POST", CLAIMS, claim(json!({"limits.cpu": 2}))).await).await;
    assert_eq!(ask(&member.client(), "POST", "/1.0/claims/shop/approval", "").await.0, 200);
    eventually("ann owns the namespace", async || ann("POST", PODS, pod("1500m", "1Mi")).await).await;
    assert_rejected(ann("POST", PODS, pod("1", "1Mi")).await, "403", "limits.cpu");
    assert_rejected(ann("POST", PODS, pod("1m", "1Gi")).await, "403", "limits.memory");
    assert_rejected(ann("POST", "/api/v1/namespaces/default/pods", pod("1", "1Mi")).await, "403", "ann");
    ann("GET", "/api/v1/namespaces/shop/limitranges", Value::Null).await.unwrap();
    assert_rejected(ann("DELETE", QUOTA, Value::Null).await, "403", "ann");

    let (path, more) = (format!("{CLAIMS}/shop"), json!({"spec": {"hard": {"limits.cpu": 3}}}));
    bind(member, None, "User", "bob", "cluster-admin").await;
    assert_rejected(send(member, Some("bob"), "PATCH", &path, more.clone()).await, "403", "only operators");
    send(member, None, "PATCH", &path, more).await.unwrap();
    eventually("the quota grows", async || ann("POST", PODS, pod("1", "1Mi")).await).await;
    send(member, None, "DELETE", QUOTA, Value::Null).await.unwrap();
    eventually("the quota returns", async || ann("GET", QUOTA, Value::Null).await).await;
    send(member, None, "PATCH", &path, json!({"spec": null, "specLimit": null})).await.unwrap();
    eventually("the limits are lifted", async || ann("POST", PODS, pod("9", "9Gi")).await).await;
}
