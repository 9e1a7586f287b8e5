//! Server-side apply with the typed client: several controllers share an object.

use std::assert_matches;

use kube::api::{Patch, PatchParams};
use kube::{Api, CustomResourceExt, ResourceExt};
use microcluster::testing::Cluster;
use microcluster_apiserver::{ApiServer, Kube as _};
use serde_json::{Value, json};

use super::host::{Host, host};

fn config(fields: Value) -> Patch<Value> {
    let mut config = json!({"apiVersion": "fleet.example/v1", "kind": "Host"});
    config.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    Patch::Apply(config)
}

#[tokio::test(flavor = "multi_thread")]
async fn controllers_share_an_object() {
    let cluster = Cluster::start(1, |builder| builder.module(ApiServer::new().definition(Host::crd()))).await;
    let hosts: Api<Host> = Api::namespaced(cluster.member(0).state().kube(), "a");
    let (owner, sizer) = (PatchParams::apply("owner"), PatchParams::apply("sizer"));

    let created = hosts.patch("h1", &owner, &Patch::Apply(host("h1", "east"))).await.expect("a new host");
    let again = hosts.patch("h1", &owner, &Patch::Apply(host("h1", "east"))).await.expect("the same host");
    assert_eq!(again.resource_version(), created.resource_version());

    let zone = config(json!({"spec": {"zone": "west"}}));
    let rejected = hosts.patch("h1", &sizer, &zone).await.expect_err("a conflict");
    assert_matches!(&rejected, kube::Error::Api(status) if status.is_conflict(), "{rejected}");
    let moved = hosts.patch("h1", &sizer.clone().force(), &zone).await.expect("a host in the west");
    assert_eq!(moved.spec.zone, "west");

    let up = config(json!({"status": {"up": true}}));
    let shared = hosts.patch_status("h1", &sizer, &up).await.expect("a status");
    assert!(shared.status.as_ref().is_some_and(|status| status.up));
    let managers: Vec<&str> = shared.managed_fields().iter().filter_map(|entry| entry.manager.as_deref()).collect();
    assert_eq!(managers, ["owner", "sizer", "sizer"]);
}
