//! Namespace usage as Kubernetes objects.

use k8s_openapi::api::core::v1::Namespace;
use kube::api::{Api, DynamicObject, ListParams};
use kube::core::{ApiResource, GroupVersionKind};
use microcluster::testing::eventually;
use microcluster_apiserver::{Kube as _, Requester};
use serde_json::{Value, json};

use crate::tenants::{ask, bind, create, get, with_tenants};

#[tokio::test(flavor = "multi_thread")]
async fn the_roles_in_a_namespace_decide_who_sees_its_usage() {
    let cluster = with_tenants().await;
    let member = cluster.member(0);
    bind(member, Some("alice-trial"), "User", "alice", "namespace-owner").await;
    let samples = ["alice-trial", "bob-trial"].map(|name| json!({"namespace": name, "cpu": 1.5, "memory": 4 << 20}));
    assert_eq!(ask(&member.client(), "POST", "/metering", &json!(samples).to_string()).await.0, 200);

    let kind = ApiResource::from_gvk(&GroupVersionKind::gvk("metering.hypercloud", "v1", "Usage"));
    let usages = async |user: &str, namespace: &str| {
        let client = Requester::new(user, []).kube(member.state());
        let usages: Api<DynamicObject> = Api::namespaced_with(client, namespace, &kind);
        let list = usages.list(&ListParams::default()).await;
        list.map(|list| list.items.iter().map(|usage| usage.data["spec"].clone()).collect::<Vec<Value>>())
    };
    let expected = json!({"cpu": 1.5, "memoryMebibytes": 4});
    assert_eq!(usages("alice", "alice-trial").await.unwrap(), [expected]);
    assert!(usages("alice", "bob-trial").await.is_err());
    assert!(usages("bob", "bob-trial").await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_next_owner_of_a_name_inherits_nothing() {
    let cluster = with_tenants().await;
    let (member, client) = (cluster.member(0), cluster.member(0).client());
    let report = async |cpu: u32, minutes_ago: i64| {
        let time = (jiff::Timestamp::now() - jiff::SignedDuration::from_mins(minutes_ago)).strftime("%FT%T+00:00");
        let sample = json!({"namespace": "bob-trial", "cpu": cpu, "meteringTime": time.to_string()});
        assert_eq!(ask(&client, "POST", "/metering", &sample.to_string()).await.0, 200);
    };
    let alert = async |name: &str| {
        let alert = json!({"namespace": "bob-trial", "name": name, "alert": "CPU_noti"});
        assert_eq!(ask(&client, "POST", "/alert", &alert.to_string()).await.0, 200);
    };
    let column = async |path: &str, pointer: &str| -> Vec<Value> {
        get(&client, path).await.as_array().unwrap().iter().map(|row| row.pointer(pointer).unwrap().clone()).collect()
    };
    let kind = ApiResource::from_gvk(&GroupVersionKind::gvk("metering.hypercloud", "v1", "Usage"));
    let usages: Api<DynamicObject> = Api::namespaced_with(member.state().kube(), "bob-trial", &kind);
    let seen_by = async |user: &str| {
        let alerts = column(&format!("/alert?namespace=bob-trial&userId={user}"), "/metadata/name").await;
        let years = column(&format!("/metering?timeUnit=year&userId={user}"), "/cpu").await;
        json!([alerts, years, usages.list(&ListParams::default()).await.unwrap().items.len()])
    };
    tokio::join!(report(8, 0), alert("payroll"));
    assert_eq!(seen_by("bob").await, json!([["payroll"], [8], 1]));

    let namespaces: Api<Namespace> = Api::all(member.state().kube());
    namespaces.delete("bob-trial", &Default::default()).await.unwrap();
    eventually("the namespace is gone", async || {
        namespaces.get_opt("bob-trial").await.unwrap().map_or(Ok(()), |_| Err("it exists"))
    })
    .await;
    create(namespaces, json!({"metadata": {"name": "bob-trial"}})).await;
    bind(member, Some("bob-trial"), "User", "ann", "see").await;
    assert_eq!(seen_by("ann").await, json!([[], [], 0]));
    // The second sample is a late one of Bob's.
    tokio::join!(report(2, 0), report(8, 10), alert("till"));
    assert_eq!(seen_by("ann").await, json!([["till"], [2], 1]));
    assert!(column("/metering?timeUnit=year", "/cpu").await.contains(&json!(8)), "operators keep Bob's usage");
}
