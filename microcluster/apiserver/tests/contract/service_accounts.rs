//! Service accounts and token authentication.

use microcluster::testing::{Cluster, address_free, eventually};
use microcluster_apiserver::ApiServer;
use serde_json::{Value, json};

use crate::send::Api;

const ACCOUNT: &str = "/api/v1/namespaces/shop/serviceaccounts/default";
const MAPS: &str = "/api/v1/namespaces/shop/configmaps";

fn request(spec: Value) -> Value {
    json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": spec})
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_account_signs_in_with_its_token() {
    let address = address_free();
    let server = address.to_string();
    let cluster = Cluster::start(1, move |builder| builder.module(ApiServer::new().listen(server.clone()))).await;
    let api = Api::new(cluster.member(0), address);
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "m"}});
    assert_eq!(api.call("POST", MAPS, map).await.0, 201);
    let account = async || {
        eventually("the namespace has an account", async || match api.call("GET", ACCOUNT, Value::Null).await {
            (200, account) => Ok(account["metadata"]["uid"].clone()),
            (status, answer) => Err(format!("{status}: {answer}")),
        })
        .await
    };
    let uid = account().await;

    let path = format!("{ACCOUNT}/token");
    let (status, made) = api.call("POST", &path, request(json!({"expirationSeconds": 1200}))).await;
    assert_eq!((status, &made["spec"]["expirationSeconds"]), (201, &json!(1200)), "{made}");
    let token = made["status"]["token"].as_str().expect("a token");
    let program = Api::with_token(cluster.member(0), address, token);
    let reviews = "/apis/authentication.k8s.io/v1";
    let (status, who) = program.call("POST", &format!("{reviews}/selfsubjectreviews"), json!({})).await;
    let user = &who["status"]["userInfo"];
    assert_eq!((status, &user["username"]), (201, &json!("system:serviceaccount:shop:default")), "{who}");
    assert_eq!(user["uid"], uid);
    let groups = ["system:serviceaccounts", "system:serviceaccounts:shop", "system:authenticated"];
    assert_eq!(user["groups"], json!(groups));

    // Its roles decide, as for every user.
    assert_eq!(program.call("GET", MAPS, Value::Null).await.0, 403);
    let binding = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "RoleBinding", "metadata": {"name": "v"},
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "view"},
        "subjects": [{"kind": "ServiceAccount", "name": "default", "namespace": "shop"}],
    });
    let bindings = "/apis/rbac.authorization.k8s.io/v1/namespaces/shop/rolebindings";
    assert_eq!(api.call("POST", bindings, binding).await.0, 201);
    assert_eq!(program.call("GET", MAPS, Value::Null).await.0, 200);

    // A program asks whose token it got.
    let review = async |spec: Value| {
        let object = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "spec": spec});
        api.call("POST", &format!("{reviews}/tokenreviews"), object).await.1["status"].clone()
    };
    let known = review(json!({"token": token})).await;
    assert_eq!((&known["authenticated"], &known["user"]["uid"]), (&json!(true), &uid), "{known}");
    assert_eq!(review(json!({"token": token, "audiences": ["vault"]})).await["authenticated"], false);
    let (_, other) = api.call("POST", &path, request(json!({"audiences": ["vault"]}))).await;
    let other = other["status"]["token"].as_str().expect("a token");
    assert_eq!(review(json!({"token": other, "audiences": ["vault"]})).await["audiences"], json!(["vault"]));
    let stranger = Api::with_token(cluster.member(0), address, other);
    assert_eq!(stranger.call("GET", MAPS, Value::Null).await.0, 401, "the token is for another program");

    for (spec, field) in [
        (json!({"expirationSeconds": 60}), "spec.expirationSeconds"),
        (json!({"boundObjectRef": {"kind": "Pod", "name": "p"}}), "spec.boundObjectRef.kind"),
    ] {
        let (status, refused) = api.call("POST", &path, request(spec)).await;
        assert_eq!((status, &refused["details"]["causes"][0]["field"]), (422, &json!(field)), "{refused}");
    }
    assert_eq!(api.call("POST", &path.replace("default/", "none/"), request(json!({}))).await.0, 404);

    // The namespace gets another account, which the token does not belong to.
    assert_eq!(api.call("DELETE", ACCOUNT, Value::Null).await.0, 200);
    assert_eq!(program.call("GET", MAPS, Value::Null).await.0, 401);
    assert_ne!(account().await, uid);
    assert_eq!(program.call("GET", MAPS, Value::Null).await.0, 401);
}
