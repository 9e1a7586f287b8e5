//! The typed client and its watcher, in-process and over TLS.

use std::assert_matches;
use std::pin::pin;

use futures_util::{StreamExt, TryStreamExt};
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams};
use kube::config::AuthInfo;
use kube::runtime::watcher::{self, Event, watcher};
use kube::{Api, Client, Config, CustomResourceExt, ResourceExt};
use microcluster::client::Address;
use microcluster::testing::{Cluster, Member, address_free};
use microcluster_apiserver::{ApiServer, Kube as _};
use serde_json::json;

use super::host::{Host, host};

/// A client as `kubectl` has it, with the certificate of the member.
pub fn over_tls(member: &Member, address: Address) -> Client {
    let read = |name: &str| std::fs::read_to_string(member.dir().join(name)).expect("a file of the member");
    let mut config = Config::new(format!("https://{address}").parse().expect("a URL"));
    let root = pem_body(&read("cluster.crt"));
    config.root_cert = Some(vec![base64(&root)]);
    config.tls_server_name = Some("cluster.microcluster".into());
    config.auth_info = AuthInfo {
        client_certificate_data: Some(encoded(&read("server.crt"))),
        client_key_data: Some(encoded(&read("server.key")).into()),
        ..AuthInfo::default()
    };
    Client::try_from(config).expect("a client")
}

fn pem_body(pem: &str) -> String {
    pem.lines().filter(|line| !line.starts_with("-----")).collect()
}

fn base64(text: &str) -> Vec<u8> {
    use base64::Engine as _;
    base64::engine::general_purpose::STANDARD.decode(text).expect("base64")
}

fn encoded(text: &str) -> String {
    use base64::Engine as _;
    base64::engine::general_purpose::STANDARD.encode(text)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_typed_client_works_in_the_process_and_over_tls() {
    let address = address_free();
    let cluster = Cluster::start(1, move |builder| {
        builder.module(ApiServer::new().definition(Host::crd()).listen(address.to_string()))
    })
    .await;
    let member = cluster.member(0);
    tokio::join!(use_hosts(member.state().kube(), "a"), use_hosts(over_tls(member, address), "b"));
}

async fn use_hosts(client: Client, namespace: &str) {
    let hosts: Api<Host> = Api::namespaced(client, namespace);
    let post = PostParams::default();
    let created = hosts.create(&post, &host("h1", "east")).await.expect("a new host");
    assert_eq!((created.namespace().as_deref(), created.metadata.generation), (Some(namespace), Some(1)));
    let again = hosts.create(&post, &host("h1", "east")).await.expect_err("the name is taken");
    assert_matches!(&again, kube::Error::Api(status) if status.is_already_exists(), "{again}");
    assert!(hosts.get_opt("h2").await.expect("an answer").is_none());

    let mut events = pin!(watcher(hosts.clone(), watcher::Config::default()));
    let mut next = async || events.next().await.expect("an event").expect("no error");
    assert_matches!(next().await, Event::Init);
    assert_matches!(next().await, Event::InitApply(host) if host.name_any() == "h1");
    assert_matches!(next().await, Event::InitDone);

    let patch = Patch::Merge(json!({"metadata": {"labels": {"rack": "r7"}}, "spec": {"disks": 3}}));
    let patched = hosts.patch("h1", &PatchParams::default(), &patch).await.expect("a patched host");
    assert_eq!(patched.spec.disks, Some(3));
    assert_matches!(next().await, Event::Apply(host) if host.spec.disks == Some(3));
    let old = hosts.replace("h1", &post, &created).await.expect_err("an old version");
    assert_matches!(&old, kube::Error::Api(status) if status.is_conflict(), "{old}");
    let up = Patch::Merge(json!({"status": {"up": true}}));
    let patched = hosts.patch_status("h1", &PatchParams::default(), &up).await.expect("a status");
    assert!(patched.status.is_some_and(|status| status.up));
    assert_matches!(next().await, Event::Apply(host) if host.status.is_some());

    let of_rack = ListParams::default().labels("rack=r7");
    assert_eq!(hosts.list(&of_rack).await.expect("a list").items.len(), 1);
    let metadata = hosts.list_metadata(&of_rack).await.expect("a list of metadata");
    assert_eq!(metadata.items[0].name_any(), "h1");
    hosts.delete("h1", &DeleteParams::default()).await.expect("a deletion");
    assert_matches!(next().await, Event::Delete(host) if host.name_any() == "h1");
    let rest: Vec<Host> = hosts.list(&ListParams::default()).await.expect("a list").items;
    assert!(rest.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_cannot_change_the_definition_of_the_product() {
    use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;

    let cluster = Cluster::start(1, |builder| builder.module(ApiServer::new().definition(Host::crd()))).await;
    let client = cluster.member(0).state().kube();
    // The first request for a kind waits for its definition.
    Api::<Host>::all(client.clone()).list(&ListParams::default()).await.expect("a list");
    let definitions: Api<CustomResourceDefinition> = Api::all(client);
    let name = Host::crd_name();
    let rejected = definitions.delete(name, &DeleteParams::default()).await.expect_err("a refusal");
    assert!(rejected.to_string().contains("is managed by the application"), "{rejected}");
    let label = Patch::Merge(json!({"metadata": {"labels": {"a": "b"}}}));
    definitions.patch(name, &PatchParams::default(), &label).await.expect("a label changes nothing of the kind");
    let scope = Patch::Merge(json!({"spec": {"names": {"shortNames": ["h"]}}}));
    assert!(definitions.patch(name, &PatchParams::default(), &scope).await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn hooks_can_use_the_kinds_of_the_product() {
    struct First;
    impl microcluster::Hooks for First {
        async fn post_bootstrap(
            &self,
            state: &microcluster::State,
            _config: &microcluster::InitConfig,
        ) -> microcluster::Result<()> {
            let hosts: Api<Host> = Api::namespaced(state.kube(), "a");
            let created = hosts.create(&PostParams::default(), &host("first", "east")).await;
            created.map(drop).map_err(|error| microcluster::Error::internal(error.to_string()))
        }
    }

    let cluster =
        Cluster::start(1, |builder| builder.module(ApiServer::new().definition(Host::crd())).hooks(First)).await;
    let hosts: Api<Host> = Api::all(cluster.member(0).state().kube());
    let all: Vec<Host> = hosts.list(&ListParams::default()).await.expect("a list").items;
    assert_eq!(all.len(), 1);
    // Streams work too.
    let mut events = pin!(watcher(hosts, watcher::Config::default()));
    assert_matches!(events.try_next().await.expect("no error"), Some(Event::Init));
}

#[tokio::test]
async fn two_modules_cannot_have_one_kind() {
    use std::sync::Arc;

    use microcluster::{Daemon, Module};
    use microcluster_apiserver::Kinds;

    let dir = tempfile::tempdir().expect("a directory");
    let kinds = || Arc::new(Kinds::new().definition(Host::crd()));
    let builder = Daemon::builder(dir.path()).module(Module::new("inventory").part(kinds()));
    for (builder, named) in [
        (builder.clone(), "the module inventory has a part for another module"),
        (
            builder.module(ApiServer::new().definition(Host::crd())),
            "the modules apiserver and inventory both register the kind hosts.fleet.example",
        ),
    ] {
        let rejected = builder.start().await.map(drop).expect_err("a refusal").to_string();
        assert!(rejected.contains(named), "{rejected}");
    }
}
