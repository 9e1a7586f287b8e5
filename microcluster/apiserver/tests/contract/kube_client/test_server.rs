//! `TestServer`, the API server for operator tests.

use std::assert_matches;

use k8s_openapi::api::core::v1::{ConfigMap, Namespace};
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Api, Client, Config};
use microcluster::testing::eventually;
use microcluster_apiserver::TestServer;
use serde_json::json;

fn object<T: serde::de::DeserializeOwned>(name: &str) -> T {
    serde_json::from_value(json!({"metadata": {"name": name}})).unwrap()
}

#[tokio::test]
async fn its_kubeconfig_reaches_a_server_without_controllers() {
    let server = TestServer::start().await.unwrap();
    let kubeconfig = Kubeconfig::from_yaml(&server.kubeconfig()).unwrap();
    let mut config = Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await.unwrap();
    config.proxy_url = None;
    let client = Client::try_from(config.clone()).unwrap();
    let maps: Api<ConfigMap> = Api::namespaced(client.clone(), "a");
    let missing = maps.create(&Default::default(), &object("m")).await.unwrap_err();
    assert!(missing.to_string().contains("namespaces \"a\" not found"), "{missing}");
    Api::<Namespace>::all(client).create(&Default::default(), &object("a")).await.unwrap();
    maps.create(&Default::default(), &object("m")).await.unwrap();

    config.auth_info = Default::default();
    let untrusted: Api<ConfigMap> = Api::namespaced(Client::try_from(config).unwrap(), "a");
    assert_matches!(untrusted.get("m").await, Err(kube::Error::Api(status)) if status.code == 403);
    let dir = server.state().state_dir().to_owned();
    server.stop().await;
    assert!(!dir.exists());
}

#[tokio::test]
async fn with_controllers_the_deletion_of_a_namespace_ends() {
    let server = TestServer::builder().controllers(true).start().await.unwrap();
    Api::<ConfigMap>::namespaced(server.kube(), "a").create(&Default::default(), &object("m")).await.unwrap();
    let namespaces: Api<Namespace> = Api::all(server.kube());
    namespaces.delete("a", &Default::default()).await.unwrap();
    eventually("the namespace is gone", async || {
        namespaces.get_opt("a").await.unwrap().map_or(Ok(()), |_| Err("not yet"))
    })
    .await;
}
