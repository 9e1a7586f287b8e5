//! Application admission rules, which mutate or reject writes.

use std::assert_matches;

use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams};
use kube::{Api, CustomResourceExt};
use microcluster::axum::http::Request;
use microcluster::testing::Cluster;
use microcluster_apiserver::{ApiServer, Change, Invocation, Kube as _, Refused};
use serde_json::{Value, json};

use super::host::{Host, host};

/// Completes the disks, and protects hosts that are up.
async fn check(mut change: Change<Host>) -> Result<Change<Host>, Refused> {
    assert_eq!(change.resource, "hosts.fleet.example");
    assert_eq!(change.user.name, "system:admin");
    let is_up =
        |host: &Option<Host>| host.as_ref().and_then(|host| host.status.as_ref()).is_some_and(|status| status.up);
    if change.subresource.as_deref() == Some("status") && is_up(&change.new) && change.is_dry_run {
        return Err(Refused::forbidden("a dry run cannot start a host"));
    }
    match &mut change.new {
        Some(host) => {
            if host.spec.zone == "moon" {
                return Err(Refused::field("spec.zone", "there are no hosts on the moon"));
            }
            host.spec.disks.get_or_insert(2);
            // The name belongs to the client, so this changes nothing.
            host.metadata.name = Some("other".into());
        }
        None if is_up(&change.old) => return Err(Refused::forbidden("the host is up")),
        None => {}
    }
    Ok(change)
}

/// No object of any kind can have this label.
async fn check_all(change: Change<Value>) -> Result<Change<Value>, Refused> {
    let label = |object: &Value| object["metadata"]["labels"]["forbidden"].is_string();
    match change.new.as_ref().is_some_and(label) {
        true => Err(Refused::field("metadata.labels", format!("no {} can have this label", change.resource))),
        false => Ok(change),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rules_complete_and_reject_changes() {
    let cluster = Cluster::start(1, |builder| {
        builder.module(ApiServer::new().definition(Host::crd()).admit(check).admit_all(check_all))
    })
    .await;
    let hosts: Api<Host> = Api::namespaced(cluster.member(0).state().kube(), "a");
    let (post, patch, delete) = (PostParams::default(), PatchParams::default(), DeleteParams::default());
    let dry = PatchParams { dry_run: true, ..PatchParams::default() };
    let created = hosts.create(&post, &host("h1", "east")).await.expect("a host");
    assert_eq!((created.metadata.name.as_deref(), created.spec.disks), (Some("h1"), Some(2)));

    let message = |rejected: kube::Result<Host>| match rejected {
        Err(kube::Error::Api(status)) => format!("{} {}", status.code, status.message),
        other => panic!("{other:?}"),
    };
    let merge = |value: Value| Patch::Merge(value);
    let moon = merge(json!({"spec": {"zone": "moon"}}));
    let rejections = [
        message(hosts.create(&post, &host("h2", "moon")).await),
        message(hosts.patch("h1", &patch, &moon).await),
        message(hosts.patch("h1", &dry, &moon).await),
        message(hosts.replace("h1", &post, &Host { spec: host("h1", "moon").spec, ..created.clone() }).await),
    ];
    for rejection in rejections {
        assert!(
            rejection.starts_with("422") && rejection.contains("spec.zone: there are no hosts on the moon"),
            "{rejection}"
        );
    }
    let label = merge(json!({"metadata": {"labels": {"forbidden": "x"}}}));
    assert!(message(hosts.patch("h1", &patch, &label).await).contains("no hosts.fleet.example can have this label"));

    // The error of the schema has priority over that of a rule, but only while the schema rejects the object.
    let both = message(hosts.patch("h1", &patch, &merge(json!({"spec": {"zone": "moon", "disks": "x"}}))).await);
    assert!(both.starts_with("422") && both.contains("spec.disks in body must be of type integer"), "{both}");
    let stored = hosts.get("h1").await.expect("a host");
    assert_eq!(stored.metadata.resource_version, created.metadata.resource_version);

    let up = merge(json!({"status": {"up": true}}));
    assert_eq!(message(hosts.patch_status("h1", &dry, &up).await), "403 a dry run cannot start a host");
    hosts.patch_status("h1", &patch, &up).await.expect("a status");
    for rejected in [
        hosts.delete("h1", &delete).await.map(drop),
        hosts.delete_collection(&delete, &ListParams::default()).await.map(drop),
    ] {
        assert!(
            matches!(&rejected, Err(kube::Error::Api(status)) if status.message == "the host is up"),
            "{rejected:?}"
        );
    }
    hosts.patch_status("h1", &patch, &merge(json!({"status": {"up": false}}))).await.expect("a status");
    hosts.delete("h1", &delete).await.expect("a deletion");
}

/// What a client sends is the delay.
async fn reboot(invocation: Invocation<Host>) -> Result<Value, Refused> {
    let Invocation { object, body, user, .. } = invocation;
    match body["seconds"].as_u64() {
        None => Err(Refused::field("seconds", "must be a number")),
        Some(seconds) => Ok(json!({"zone": object.spec.zone, "seconds": seconds, "by": user.name})),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_action_is_a_path_below_the_object() {
    let cluster =
        Cluster::start(1, |builder| builder.module(ApiServer::new().definition(Host::crd()).action("reboot", reboot)))
            .await;
    let client = cluster.member(0).state().kube();
    let hosts: Api<Host> = Api::namespaced(client.clone(), "a");
    hosts.create(&PostParams::default(), &host("h1", "east")).await.expect("a host");
    let post = async |name: &str, body: Value| {
        let path = format!("/apis/fleet.example/v1/namespaces/a/hosts/{name}/reboot");
        let request = Request::post(path).header("content-type", "application/json");
        client.request::<Value>(request.body(body.to_string().into_bytes()).expect("a request")).await
    };
    let response = post("h1", json!({"seconds": 5})).await.expect("an answer");
    assert_eq!(response, json!({"zone": "east", "seconds": 5, "by": "system:admin"}));
    for (name, body, code) in [("h1", json!({}), 422), ("h2", json!({"seconds": 5}), 404)] {
        let rejected = post(name, body).await.expect_err("a refusal");
        assert_matches!(&rejected, kube::Error::Api(status) if status.code == code, "{rejected}");
    }
    let list = client.list_api_group_resources("fleet.example/v1").await.expect("the kinds");
    assert!(list.resources.iter().any(|resource| resource.name == "hosts/reboot" && resource.verbs == ["create"]));
}
