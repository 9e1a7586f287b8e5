//! A kind with two versions and conversion functions.

use std::assert_matches;
use std::pin::pin;

use futures_util::StreamExt;
use kube::api::{ListParams, Patch, PatchParams, PostParams, WatchEvent, WatchParams};
use kube::core::crd::merge_crds;
use kube::{Api, CustomResourceExt, ResourceExt};
use microcluster::State;
use microcluster::db::Consistency;
use microcluster::testing::{Cluster, eventually};
use microcluster_apiserver::{ApiServer, Kube as _};
use serde_json::json;

mod v1 {
    use kube::CustomResource;
    use schemars::JsonSchema;
    use serde::{Deserialize, Serialize};

    #[derive(CustomResource, Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
    #[kube(group = "fleet.example", version = "v1", kind = "Disk", namespaced)]
    pub struct DiskSpec {
        pub place: String,
    }
}

mod v2 {
    use kube::CustomResource;
    use schemars::JsonSchema;
    use serde::{Deserialize, Serialize};

    #[derive(CustomResource, Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
    #[kube(group = "fleet.example", version = "v2", kind = "Disk", namespaced, selectable = ".spec.zone")]
    pub struct DiskSpec {
        pub zone: String,
        pub rack: Option<u32>,
    }
}

/// `east-3` is the third rack in the east.
fn up(old: v1::Disk) -> v2::Disk {
    let (zone, rack) = old.spec.place.split_once('-').unwrap_or((&old.spec.place, ""));
    v2::Disk::new("", v2::DiskSpec { zone: zone.into(), rack: rack.parse().ok() })
}

fn down(new: v2::Disk) -> v1::Disk {
    let rack = new.spec.rack.map(|rack| format!("-{rack}")).unwrap_or_default();
    v1::Disk::new("", v1::DiskSpec { place: new.spec.zone + &rack })
}

async fn use_both_versions(state: &State) {
    let (old, new) = (Api::<v1::Disk>::namespaced(state.kube(), "a"), Api::<v2::Disk>::namespaced(state.kube(), "a"));
    let disk = v1::Disk::new("d1", v1::DiskSpec { place: "east-3".into() });
    let created = old.create(&PostParams::default(), &disk).await.expect("a disk");
    assert_eq!(created.spec.place, "east-3");
    let found = new.get("d1").await.expect("the disk");
    assert_eq!((found.spec.zone.as_str(), found.spec.rack, found.uid()), ("east", Some(3), created.uid()));
    let mut events = pin!(old.watch(&WatchParams::default(), "0").await.expect("a watch"));
    assert_matches!(events.next().await, Some(Ok(WatchEvent::Added(disk))) if disk.spec.place == "east-3");

    // Each version sees the changes of the other.
    let moved = Patch::Merge(json!({"spec": {"zone": "west"}}));
    new.patch("d1", &PatchParams::default(), &moved).await.expect("a change");
    assert_matches!(events.next().await, Some(Ok(WatchEvent::Modified(disk))) if disk.spec.place == "west-3");
    let config = json!({"apiVersion": "fleet.example/v1", "kind": "Disk", "spec": {"place": "north-4"}});
    let rejected = old.patch("d1", &PatchParams::apply("other"), &Patch::Apply(&config)).await.expect_err("a conflict");
    assert_matches!(&rejected, kube::Error::Api(status) if status.is_conflict(), "{rejected}");
    old.patch("d1", &PatchParams::apply("other").force(), &Patch::Apply(config)).await.expect("a change");
    assert_eq!(new.get("d1").await.expect("the disk").spec.rack, Some(4));

    // What an earlier release has stored is shown in the new version.
    let stored = r#"{"apiVersion":"fleet.example/v1","kind":"Disk","metadata":{"resourceVersion":"1","name":"d1",
        "namespace":"a","uid":"u"},"spec":{"place":"south-7"}}"#;
    let sql = "UPDATE apiserver_objects SET body = ?1, version = (SELECT max(version) FROM apiserver_changes) + 1 \
               WHERE resource = 'disks.fleet.example'";
    state.database().expect("the database").execute(sql, [stored]).await.expect("a change");
    assert_eq!(new.get("d1").await.expect("the disk").spec.rack, Some(7));
    for (selector, count) in [("spec.zone=south", 1), ("spec.zone!=south", 0)] {
        assert_eq!(new.list(&ListParams::default().fields(selector)).await.expect("a list").items.len(), count);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_of_two_versions_share_the_objects() {
    let mut cluster = Cluster::start(1, |builder| {
        let definition = merge_crds(vec![v1::Disk::crd(), v2::Disk::crd()], "v2").expect("one kind");
        builder.module(ApiServer::new().definition(definition).convert(up, down))
    })
    .await;
    use_both_versions(cluster.member(0).state()).await;

    // The next start stores the object again.
    cluster.member_mut(0).stop().await;
    cluster.member_mut(0).start().await;
    let state = cluster.member(0).state();
    eventually("the object is stored in the new version", async || {
        let sql = "SELECT body FROM apiserver_objects WHERE resource = 'disks.fleet.example'";
        let database = state.database()?;
        let body: Option<String> = database.query_row(Consistency::Local, sql, (), |row| row.get(0)).await?;
        let body = body.unwrap_or_default();
        let is_new = body.contains("fleet.example/v2") && body.contains(r#""rack":7"#);
        if is_new { Ok(()) } else { Err(microcluster::Error::internal(body)) }
    })
    .await;
}
