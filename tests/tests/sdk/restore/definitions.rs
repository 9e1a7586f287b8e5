//! A restore brings back the CRDs of its backup, and the leader replaces them with those that were in force.

use std::io::Cursor;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use http::Method;
use microcluster::State;
use microcluster::testing::{Cluster, Member, address_free, eventually};
use microcluster_apiserver::ApiServer;
use serde_json::{Value, json};

use super::application::{
    HOST_DEFINITION, HOSTS, backup, call, create_host, definition, host_with_fields, with_definitions,
};
use super::number;

const RACKS: &str = "/apis/fleet.example/v1/namespaces/default/racks";

fn hosts(fields: usize) -> Value {
    definition("Host", "v1", &["zone", "rack", "slot"][..fields])
}

/// Waits until the leader has recorded this many definitions as being in force.
async fn recorded(member: &Member, definitions: i64) {
    eventually("the definitions are recorded", async || {
        let count = number(member, "SELECT count(*) FROM core_cluster_definitions").await;
        (count == definitions).then_some(()).ok_or(count)
    })
    .await;
}

async fn backup_with(definition: Value) -> Cursor<Vec<u8>> {
    let cluster = Cluster::start(1, move |builder| with_definitions(builder, [definition.clone()])).await;
    recorded(cluster.member(0), 1).await;
    backup(cluster.member(0)).await
}

/// The fields of the first host that the member accepts.
async fn first_accepted(member: &Member) -> Value {
    // Shows the restore to this member.
    member.state().database().unwrap().linearize().await.unwrap();
    eventually("a write succeeds", async || match create_host(member).await {
        (201, host) => Ok(host["spec"].clone()),
        (503, status) => Err(status),
        other => panic!("{other:?}"),
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_definitions_return_while_a_member_is_down_and_other_tasks_continue() {
    let file = backup_with(hosts(1)).await;
    let starts = Arc::new(AtomicUsize::new(0));
    let counted = starts.clone();
    let mut cluster = Cluster::start(3, move |builder| {
        let definitions = [hosts(2), definition("Rack", "v1", &["zone"])];
        with_definitions(builder, definitions).shared(counted.clone()).leader_task("unrelated", async |state: State| {
            state.shared::<AtomicUsize>().unwrap().fetch_add(1, Ordering::SeqCst);
            state.cancelled().await;
            Ok(())
        })
    })
    .await;
    let leader = cluster.leader().await;
    recorded(cluster.member(leader), 2).await;
    cluster.member_mut((leader + 1) % 3).kill();
    let follower = cluster.member((leader + 2) % 3);
    host_with_fields(follower, 2).await;
    assert_eq!(call(follower, Method::GET, RACKS, Value::Null).await.0, 200);
    let before = (cluster.member(leader).state().database().unwrap().status().term, starts.load(Ordering::SeqCst));

    follower.client().restore(file, false).await.unwrap();
    assert_eq!(first_accepted(follower).await, json!({"zone": "east", "rack": "a1"}));
    eventually("racks are served", async || match call(follower, Method::GET, RACKS, Value::Null).await {
        (200, _) => Ok(()),
        (503, status) => Err(status),
        other => panic!("{other:?}"),
    })
    .await;
    let after = (follower.state().database().unwrap().status().term, starts.load(Ordering::SeqCst));
    assert!(after.0 > before.0 || after.1 == before.1, "only an election restarts the task");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_does_not_complete_a_rolling_upgrade() {
    let file = backup_with(hosts(1)).await;
    let fields = Arc::new([2, 2].map(AtomicUsize::new));
    let installed = fields.clone();
    let describe =
        move |index: usize, builder| with_definitions(builder, [hosts(installed[index].load(Ordering::SeqCst))]);
    let mut cluster = Cluster::start_each(2, describe).await;
    recorded(cluster.member(0), 1).await;
    for upgraded in [0, 1] {
        fields[upgraded].store(3, Ordering::SeqCst);
        cluster.member_mut(upgraded).stop().await;
        cluster.member_mut(upgraded).start().await;
        if upgraded == 0 {
            let member = cluster.member(0);
            eventually("the upgraded member leads", async || member.client().transfer_leadership(member.name()).await)
                .await;
            member.client().restore(file.clone(), false).await.unwrap();
            assert_eq!(first_accepted(member).await, json!({"zone": "east", "rack": "a1"}));
        }
    }
    host_with_fields(cluster.member(0), 3).await;
}

/// Both clusters have installed their CRD at the same resource version.
#[tokio::test(flavor = "multi_thread")]
async fn writes_get_503_while_the_definition_cannot_be_installed() {
    let mut older = definition("Host", "v1", &["zone"]);
    let mut alpha = older["spec"]["versions"][0].clone();
    alpha["name"] = "v1alpha1".into();
    older["spec"]["versions"][0]["storage"] = false.into();
    older["spec"]["versions"].as_array_mut().unwrap().push(alpha);
    let file = backup_with(older).await;
    let cluster = Cluster::start(1, |builder| with_definitions(builder, [hosts(2)])).await;
    let member = cluster.member(0);
    recorded(member, 1).await;
    host_with_fields(member, 2).await;

    member.client().restore(file, false).await.unwrap();
    crate::lifecycle::journal::status_shows(member.dir(), "storedVersions").await;
    let (status, rejection) = create_host(member).await;
    assert!(status == 503 && rejection["message"].as_str().unwrap().contains("after a restore"), "{rejection}");
    assert_eq!(call(member, Method::GET, HOSTS, Value::Null).await.0, 200);
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "other"}});
    assert_eq!(call(member, Method::POST, "/api/v1/namespaces", namespace).await.0, 201);

    // As in Kubernetes, a version can only be removed once it is no longer listed as stored.
    let sql = "UPDATE apiserver_objects SET version = (SELECT max(version) + 1 FROM apiserver_changes), \
               body = json_set(body, '$.status.storedVersions', json('[\"v1\"]')) WHERE name = 'hosts.fleet.example'";
    super::execute(member, sql).await;
    assert_eq!(first_accepted(member).await, json!({"zone": "east", "rack": "a1"}));
    assert_eq!(call(member, Method::GET, HOST_DEFINITION, Value::Null).await.1["spec"]["versions"][1], Value::Null);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_built_in_objects_return_after_a_restore_without_them() {
    let api = || ApiServer::new().kubernetes_kinds().listen(address_free().to_string());
    let cluster = Cluster::start(1, move |builder| builder.module(api())).await;
    let member = cluster.member(0);
    let provided = async || {
        for path in [
            "/api/v1/namespaces/default/services/kubernetes",
            "/api/v1/namespaces/default/configmaps/kube-root-ca.crt",
            "/apis/scheduling.k8s.io/v1/priorityclasses/system-node-critical",
        ] {
            eventually(path, async || match call(member, Method::GET, path, Value::Null).await {
                (200, _) => Ok(()),
                (_, status) => Err(status),
            })
            .await;
        }
    };
    provided().await;
    super::execute(member, "DELETE FROM apiserver_objects WHERE resource GLOB 'priority*' OR resource = 'services'")
        .await;
    member.client().restore(backup(member).await, false).await.unwrap();
    provided().await;
    member.client().restore(Cursor::new("CREATE TABLE notes (text);"), false).await.unwrap();
    provided().await;
}
