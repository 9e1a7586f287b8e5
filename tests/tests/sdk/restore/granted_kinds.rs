//! The built-in roles keep covering the custom kinds from before 0.2.0, and no others, after a restore.

use std::io::Cursor;
use std::path::Path;

use http::Method;
use microcluster::testing::{Cluster, Member, eventually};
use microcluster_client::RestoreOptions;
use microcluster_db::internal::AsInternal as _;
use serde_json::{Value, json};

use super::application::{backup, bootstrap_from, call, definition, with_definitions};

const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";

/// Which of hosts, disks and racks the user `viewer` may read, once all are installed.
async fn readable(member: &Member) -> Vec<&'static str> {
    let mut readable = Vec::new();
    for plural in ["hosts", "disks", "racks"] {
        let path = format!("/apis/fleet.example/v1/namespaces/default/{plural}");
        eventually("the kind is served", async || match call(member, Method::GET, &path, Value::Null).await {
            (200, _) => Ok(()),
            (_, status) => Err(status),
        })
        .await;
        let attributes = json!({"verb": "get", "group": "fleet.example", "resource": plural, "namespace": "default"});
        let review = json!({"spec": {"user": "viewer", "resourceAttributes": attributes}});
        let (_, review) =
            call(member, Method::POST, "/apis/authorization.k8s.io/v1/subjectaccessreviews", review).await;
        readable.extend((review["status"]["allowed"] == true).then_some(plural));
    }
    readable
}

/// The backup of 0.1.18 has hosts. Disks came between it and the upgrade, and racks after the upgrade.
#[tokio::test(flavor = "multi_thread")]
async fn only_the_kinds_from_before_the_upgrade_keep_their_grants() {
    let definitions = || ["Disk", "Rack"].map(|kind| definition(kind, "v1", &["zone"]));
    let mut cluster = Cluster::start(1, move |builder| with_definitions(builder, definitions())).await;
    let member = cluster.member(0);
    let upgrade = "INSERT INTO core_cluster_granted_kinds VALUES ('disks.fleet.example')";
    member.state().database().unwrap().internal().core().execute(upgrade, ()).await.unwrap();

    let file = std::fs::read(Path::new(env!("CARGO_MANIFEST_DIR")).join("released/254b514/backup")).unwrap();
    let mut options = RestoreOptions::default();
    options.accepts_access = true;
    member.client().restore_with(Cursor::new(file), &options).await.unwrap();
    let binding = json!({
        "metadata": {"name": "viewer"}, "roleRef": {"kind": "ClusterRole", "name": "view"},
        "subjects": [{"kind": "User", "name": "viewer"}],
    });
    let (status, response) = call(member, Method::POST, &format!("{RBAC}/clusterrolebindings"), binding).await;
    assert_eq!(status, 201, "{response}");
    assert_eq!(readable(member).await, ["hosts", "disks"]);

    let file = backup(member).await.into_inner();
    let copy = cluster.add_uninitialised().await;
    bootstrap_from(copy, &file, &[]).await;
    let readable = readable(copy).await;
    assert!(readable.contains(&"hosts") && !readable.contains(&"racks"), "{readable:?}");
}
