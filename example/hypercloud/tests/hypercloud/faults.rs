//! Requests that crashed the original server. This daemon must respond and keep running.

use std::assert_matches;

use k8s_openapi::api::core::v1::ConfigMap;
use kube::Api;
use microcluster_apiserver::Kube as _;
use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpSocket};

use crate::tenants::{ask, create, get, with_tenants};

#[tokio::test]
async fn version_while_the_port_of_a_module_rejects() {
    let cluster = with_tenants().await;
    let member = cluster.member(0);
    let answering = TcpListener::bind("127.0.0.1:0").await.unwrap();
    // A port without a listener refuses. While the socket is bound, no other program takes it.
    let refusing = TcpSocket::new_v4().unwrap();
    refusing.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    // JSON is YAML, too.
    let modules = json!({"modules": [
        {"name": "Kubernetes", "version": "v1.22.2", "address": answering.local_addr().unwrap().to_string()},
        {"name": "Grafana", "version": "6.4.3", "address": refusing.local_addr().unwrap().to_string()},
        {"name": "Absent"},
    ]});
    let data = json!({"version.config": modules.to_string(), "wrong": "modules: 7"});
    let config = json!({"metadata": {"name": "version-config"}, "data": data});
    create::<ConfigMap>(Api::namespaced(member.state().kube(), "default"), config).await;

    let mut versions = get(&member.client(), "/version").await;
    let wrong = versions.as_array_mut().unwrap().pop().unwrap();
    assert_eq!(
        versions,
        json!([
            {"name": "n1", "status": "Normal", "version": env!("CARGO_PKG_VERSION")},
            {"name": "Kubernetes", "status": "Normal", "version": "v1.22.2"},
            {"name": "Grafana", "status": "Abnormal", "version": "6.4.3"},
            {"name": "Absent", "status": "Not Installed", "version": "Not Installed"},
        ])
    );
    assert_eq!((&wrong["name"], &wrong["status"]), (&json!("version-config"), &json!("Abnormal")), "{wrong}");
}

#[tokio::test]
async fn namespaces_while_a_question_about_rights_fails() {
    let cluster = with_tenants().await;
    let member = cluster.member(0);
    let (client, database) = (member.client(), member.state().database().unwrap());
    // Without this row, the roles cannot be read.
    database.execute("DELETE FROM apiserver_newest WHERE kinds = 'rights'", ()).await.unwrap();
    for path in ["/namespace?userId=alice", "/namespaceClaim?userId=alice", "/metering?userId=alice"] {
        let (status, response) = ask(&client, "GET", path, "").await;
        assert!(status >= 500 && response.is_string(), "{path}: {status} {response}");
    }
    database.execute("INSERT INTO apiserver_newest VALUES ('rights', 99)", ()).await.unwrap();
    assert_eq!(get(&client, "/namespace?userId=alice").await["items"][0]["metadata"]["name"], "alice-trial");
}

#[tokio::test]
async fn an_empty_body() {
    let cluster = with_tenants().await;
    let client = cluster.member(0).client();
    for (path, expected) in [("/namespace", 405), ("/alert", 400), ("/metering", 400)] {
        assert_eq!(ask(&client, "POST", path, "").await.0, expected, "{path}");
    }
    assert_matches!(get(&client, "/version").await, Value::Array(_));
}
