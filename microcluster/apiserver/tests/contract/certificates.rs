//! Certificate signing requests.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use microcluster::client::Identity;
use microcluster::testing::{Cluster, address_free, eventually};
use microcluster_apiserver::ApiServer;
use rcgen::{CertificateParams, DnType, KeyPair};
use serde_json::{Value, json};

use crate::send::Api;
use crate::workloads::patch;

const REQUESTS: &str = "/apis/certificates.k8s.io/v1/certificatesigningrequests";

/// Asks for a certificate for a user in a group, which is also the name of the request.
async fn request(api: &Api, key: &KeyPair, user: &str, group: &str) {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, user);
    params.distinguished_name.push(DnType::OrganizationName, group);
    let pem = params.serialize_request(key).and_then(|request| request.pem()).expect("a request");
    let signer = "kubernetes.io/kube-apiserver-client";
    let spec = json!({"request": STANDARD.encode(pem), "signerName": signer, "usages": ["client auth"]});
    api.create(REQUESTS, json!({"metadata": {"name": group}, "spec": spec})).await;
}

async fn approve(api: &Api, name: &str) -> u16 {
    let approval = json!({"status": {"conditions": [{"type": "Approved", "status": "True"}]}});
    patch(api, &format!("{REQUESTS}/{name}/approval"), "application/merge-patch+json", approval).await.0
}

async fn outcome(api: &Api, name: &str, pointer: &str) -> String {
    eventually("the signer has decided", async || {
        let (_, request) = api.call("GET", &format!("{REQUESTS}/{name}"), Value::Null).await;
        request.pointer(pointer).and_then(Value::as_str).map(str::to_owned).ok_or(request)
    })
    .await
}

/// A signed certificate for the user `ann` in a group.
pub async fn signed(api: &Api, key: &KeyPair, group: &str) -> Identity {
    signed_for(api, key, "ann", group).await
}

pub async fn signed_for(api: &Api, key: &KeyPair, user: &str, group: &str) -> Identity {
    request(api, key, user, group).await;
    assert_eq!(approve(api, group).await, 200);
    let certificate = STANDARD.decode(outcome(api, group, "/status/certificate").await).expect("Base64");
    Identity::new(String::from_utf8(certificate).expect("PEM"), key.serialize_pem())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_approved_certificate_signs_in_until_it_is_revoked() {
    let address = address_free();
    let module = ApiServer::new().kubernetes_kinds().listen(address.to_string());
    let cluster = Cluster::start(1, move |builder| builder.module(module.clone())).await;
    let (member, key) = (cluster.member(0), KeyPair::generate().expect("a key"));
    let api = Api::new(member, address);
    for group in ["unapproved", "admins"] {
        request(&api, &key, "ann", group).await;
    }
    assert_eq!(approve(&api, "admins").await, 200);
    assert!(outcome(&api, "admins", "/status/conditions/1/message").await.contains("cannot create admins"));
    let identity = signed(&api, &key, "staff").await;
    let ann = Api::with_identity(member, address, &identity);
    ann.expect_failure("GET", REQUESTS, Value::Null, (403, "User \"ann\" cannot list")).await;

    let rbac = "/apis/rbac.authorization.k8s.io/v1";
    let rule = json!({"verbs": ["*"], "apiGroups": ["*"], "resources": ["certificatesigningrequests", "*/approval"]});
    api.create(&format!("{rbac}/clusterroles"), json!({"metadata": {"name": "r"}, "rules": [rule]})).await;
    let (role, staff) = (json!({"kind": "ClusterRole", "name": "r"}), json!({"kind": "Group", "name": "staff"}));
    let binding = json!({"metadata": {"name": "r"}, "roleRef": role, "subjects": [staff]});
    api.create(&format!("{rbac}/clusterrolebindings"), binding).await;
    let (status, unapproved) = ann.call("GET", &format!("{REQUESTS}/unapproved"), Value::Null).await;
    assert_eq!((status, &unapproved["status"]["certificate"]), (200, &Value::Null));
    // An approval also needs the right for the signer.
    assert_eq!(approve(&ann, "unapproved").await, 403);

    member.app().sql("DELETE FROM apiserver_certificates WHERE name = 'ann'").await.expect("a deletion");
    ann.expect_failure("GET", REQUESTS, Value::Null, (403, "only users and members")).await;
}
