//! Custom authenticators and authorizers.

use microcluster::testing::{Cluster, address_free};
use microcluster_apiserver::{ApiServer, Question, Requester, SignIn, Verdict};
use serde_json::{Value, json};

use crate::send::Api;

/// Who shows `Bearer company-NAME` is NAME.
async fn sign_in(request: SignIn) -> microcluster::Result<Option<Requester>> {
    let shown = request.headers.get("authorization").and_then(|value| value.to_str().ok()).unwrap_or_default();
    match shown.strip_prefix("Bearer company-") {
        Some("fired") => Err(microcluster::Error::forbidden("this person has left")),
        Some(name) => Ok(Some(Requester::new(name, ["staff"]))),
        None => Ok(None),
    }
}

/// Everybody may do everything in the namespace with the own name, and nobody reads secrets.
async fn decide(question: Question) -> microcluster::Result<Verdict> {
    let Question { user, resource, namespace, .. } = question;
    Ok(match resource.as_deref() {
        Some("secrets") => Verdict::Deny,
        Some(_) if namespace.as_ref() == Some(&user.name) => Verdict::Allow,
        _ => Verdict::AskRoles,
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_product_has_its_own_users_and_rights() {
    let address = address_free();
    let server = address.to_string();
    let cluster = Cluster::start(1, move |builder| {
        builder.module(ApiServer::new().listen(server.clone()).authenticate(sign_in).authorize(decide))
    })
    .await;
    let user = |token: &str| Api::with_token(cluster.member(0), address, token);
    let maps = |namespace: &str| format!("/api/v1/namespaces/{namespace}/configmaps");
    let ann = user("company-ann");
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "m"}});
    assert_eq!(ann.call("POST", &maps("ann"), map).await.0, 201);
    for (path, status) in
        [(maps("ann"), 200), (maps("bob"), 403), ("/api/v1/namespaces/ann/secrets".into(), 403), ("/apis".into(), 200)]
    {
        assert_eq!(ann.call("GET", &path, Value::Null).await.0, status, "{path}");
    }
    let (status, rejected) = user("company-fired").call("GET", &maps("fired"), Value::Null).await;
    assert_eq!((status, &rejected["message"]), (403, &json!("this person has left")), "{rejected}");
    assert_eq!(user("other").call("GET", "/apis", Value::Null).await.0, 401);
    // Members are not asked.
    let member = Api::new(cluster.member(0), address);
    assert_eq!(member.call("GET", "/api/v1/namespaces/ann/secrets", Value::Null).await.0, 200);
}
