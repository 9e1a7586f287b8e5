//! Namespace usage as Kubernetes objects.

use kube::api::{Api, DynamicObject, ListParams};
use kube::core::{ApiResource, GroupVersionKind};
use microcluster_apiserver::Requester;
use serde_json::{Value, json};

use crate::tenants::{ask, bind, with_tenants};

#[tokio::test(flavor = "multi_thread")]
async fn the_roles_in_a_namespace_decide_who_sees_its_usage() {
    let cluster = with_tenants().await;
    let member = cluster.member(0);
    bind(member, Some("alice-trial"), "User", "alice", "view").await;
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
