//! Service accounts and token authentication.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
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
            (status, response) => Err(format!("{status}: {response}")),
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
    let untrusted = Api::with_token(cluster.member(0), address, other);
    assert_eq!(untrusted.call("GET", MAPS, Value::Null).await.0, 401, "the token is for another program");

    for (spec, field) in [
        (json!({"expirationSeconds": 60}), "spec.expirationSeconds"),
        (json!({"boundObjectRef": {"kind": "Pod", "name": "p"}}), "spec.boundObjectRef.kind"),
    ] {
        let (status, rejected) = api.call("POST", &path, request(spec)).await;
        assert_eq!((status, &rejected["details"]["causes"][0]["field"]), (422, &json!(field)), "{rejected}");
    }
    assert_eq!(api.call("POST", &path.replace("default/", "none/"), request(json!({}))).await.0, 404);

    // The namespace gets another account, which the token does not belong to.
    assert_eq!(api.call("DELETE", ACCOUNT, Value::Null).await.0, 200);
    assert_eq!(program.call("GET", MAPS, Value::Null).await.0, 401);
    assert_ne!(account().await, uid);
    assert_eq!(program.call("GET", MAPS, Value::Null).await.0, 401);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_secret_has_a_token_for_as_long_as_it_and_its_account_exist() {
    let (cluster, api) = crate::workloads::start().await;
    let [secrets, accounts] = ["secrets", "serviceaccounts"].map(|kind| format!("/api/v1/namespaces/shop/{kind}"));
    let secret = |name: &str, account: &str, data: Value| {
        let metadata = json!({"name": name, "annotations": {"kubernetes.io/service-account.name": account}});
        json!({"metadata": metadata, "type": "kubernetes.io/service-account-token", "data": data})
    };
    let call = async |method: &str, name: &str| api.call(method, &format!("{secrets}/{name}"), Value::Null).await;
    assert_eq!(api.call("POST", &secrets, secret("nameless", "", json!({}))).await.0, 422);
    api.create(&secrets, secret("copied", "robot", json!({"token": "eA=="}))).await;
    api.create(&secrets, secret("early", "robot", json!({}))).await;
    api.create(&accounts, json!({"metadata": {"name": "robot"}})).await;
    api.create(&secrets, secret("late", "robot", json!({}))).await;

    for (name, revoking) in [("early", format!("{secrets}/early")), ("late", format!("{accounts}/robot"))] {
        let data = eventually("the secret is filled", async || match call("GET", name).await.1["data"].take() {
            data if data["token"].is_string() => Ok(data),
            data => Err(data),
        })
        .await;
        let value =
            |key: &str| String::from_utf8(STANDARD.decode(data[key].as_str().expect(key)).expect(key)).expect(key);
        assert!(value("ca.crt").contains("BEGIN CERTIFICATE") && value("namespace") == "shop");
        let robot = Api::with_token(cluster.member(0), cluster.member(0).server_address("apiserver"), &value("token"));
        let (_, who) = robot.call("POST", "/apis/authentication.k8s.io/v1/selfsubjectreviews", json!({})).await;
        assert_eq!(who["status"]["userInfo"]["username"], "system:serviceaccount:shop:robot");
        assert_eq!(api.call("DELETE", &revoking, Value::Null).await.0, 200);
        assert_eq!(robot.call("GET", MAPS, Value::Null).await.0, 401);
    }
    eventually("the secret is deleted with its account", async || match call("GET", "late").await {
        (404, _) => Ok(()),
        (_, secret) => Err(secret),
    })
    .await;
    assert_eq!(call("GET", "copied").await.1["data"], json!({"token": "eA=="}));
}
