//! The lifecycle of claims and trials.

use std::os::unix::fs::PermissionsExt as _;

use hypercloud::{NamespaceClaim, Settings, end_trials, product};
use jiff::SignedDuration;
use k8s_openapi::api::core::v1::Namespace;
use k8s_openapi::api::rbac::v1::ClusterRole;
use kube::api::{Api, DeleteParams, PostParams};
use microcluster::axum::http::Method;
use microcluster::client::{Empty, Error, ServerTrust, UserRequest};
use microcluster::testing::{Cluster, Member, eventually};
use microcluster_apiserver::Kube as _;
use serde_json::json;

use crate::tenants::{ask, claim, claim_status, get, label};

async fn decide(member: &Member, name: &str, decision: &str) -> Result<(), Error> {
    let reason = json!({"reason": "no room"});
    member.client().query::<Empty>(Method::POST, &format!("/1.0/claims/{name}/{decision}"), reason).await.map(drop)
}

#[tokio::test]
async fn an_approved_claim_becomes_a_namespace_of_its_owner() {
    let cluster = Cluster::start(1, |builder| product(builder, Settings::default())).await;
    let member = cluster.member(0);
    let client = member.client();
    claim(member, "shop", "shop", "ann").await;
    claim(member, "late", "other", "ann").await;
    claim_status(member, "shop", "Awaiting").await;
    assert_eq!(decide(member, "none", "approval").await.unwrap_err().code(), Some(404));

    decide(member, "late", "rejection").await.unwrap();
    assert_eq!(claim_status(member, "late", "Rejected").await["status"]["reason"], "no room");
    decide(member, "shop", "approval").await.unwrap();
    eventually("the owner sees the namespace", async || {
        let list = get(&client, "/namespace?userId=ann").await;
        if list["items"][0]["metadata"]["name"] == "shop" { Ok(()) } else { Err(list.to_string()) }
    })
    .await;
    eventually("the claim knows its namespace", async || {
        let claim = claim_status(member, "shop", "Approved").await;
        if claim["status"]["namespaceUid"].is_string() { Ok(()) } else { Err(claim.to_string()) }
    })
    .await;
    assert_eq!(decide(member, "shop", "rejection").await.unwrap_err().code(), Some(409));

    // A claim for a name that was free when it was made.
    claim(member, "second", "taken", "bob").await;
    let namespaces: Api<Namespace> = Api::all(member.state().kube());
    let taken: Namespace = serde_json::from_value(json!({"metadata": {"name": "taken"}})).unwrap();
    namespaces.create(&PostParams::default(), &taken).await.unwrap();
    decide(member, "second", "approval").await.unwrap();
    claim_status(member, "second", "Error").await;

    namespaces.delete("shop", &DeleteParams::default()).await.unwrap();
    claim_status(member, "shop", "Namespace Deleted").await;
}

#[tokio::test]
async fn the_next_leader_finishes_what_a_crash_has_left() {
    let mut cluster = Cluster::start(3, |builder| product(builder, Settings::default())).await;
    let leader = cluster.leader().await;
    let names: Vec<String> = (0..5).map(|number| format!("shop-{number}")).collect();
    for name in &names {
        claim(cluster.member(leader), name, name, "ann").await;
    }
    for name in &names {
        decide(cluster.member(leader), name, "approval").await.unwrap();
    }
    cluster.member_mut(leader).kill();
    let client = cluster.member((leader + 1) % 3).client();
    eventually("the owner sees all namespaces", async || {
        let (_, list) = ask(&client, "GET", "/namespace?userId=ann", "").await;
        if list["items"].as_array().is_some_and(|items| items.len() == 5) { Ok(()) } else { Err(list.to_string()) }
    })
    .await;
}

#[tokio::test]
async fn owners_are_told_a_week_before_their_trial_ends() {
    let dir = std::path::Path::new(env!("CARGO_TARGET_TMPDIR")).join("trials");
    std::fs::remove_dir_all(&dir).ok();
    std::fs::create_dir_all(&dir).unwrap();
    let (program, mails) = (dir.join("notify"), dir.join("mails"));
    std::fs::write(&program, format!("#!/bin/sh\necho \"$1 $2\" >> {}\n", mails.display())).unwrap();
    std::fs::set_permissions(&program, std::fs::Permissions::from_mode(0o755)).unwrap();
    let settings = Settings { notify: Some(program), ..Settings::default() };
    let cluster = Cluster::start(1, move |builder| product(builder, settings.clone())).await;
    let member = cluster.member(0);
    let state = member.state();

    let mut trial = NamespaceClaim::new("try", "try-it", "ann");
    trial.metadata.labels = Some([("trial".to_owned(), "t".to_owned())].into());
    Api::<NamespaceClaim>::all(state.kube()).create(&PostParams::default(), &trial).await.unwrap();
    claim_status(member, "try", "Awaiting").await;
    decide(member, "try", "approval").await.unwrap();
    let namespaces: Api<Namespace> = Api::all(state.kube());
    let made = eventually("the trial begins", async || namespaces.get("try-it").await).await;
    let created = made.metadata.creation_timestamp.unwrap().0;
    let days = |count: i64| created + SignedDuration::from_hours(24 * count);
    let reported = || std::fs::read_to_string(&mails).unwrap_or_default().lines().count();

    end_trials(state, days(22)).await.unwrap();
    assert_eq!(reported(), 0);
    for _ in 0..2 {
        end_trials(state, days(24)).await.unwrap();
        assert_eq!(std::fs::read_to_string(&mails).unwrap(), "ann try-it\n");
    }
    // It lives longer, and the owner hears of the new end.
    let extended =
        ask(&member.client(), "PUT", "/namespace?userId=x&userGroup=admins&nsName=try-it&period=1", "").await;
    assert_eq!(extended.0, 200, "{extended:?}");
    end_trials(state, days(31)).await.unwrap();
    assert!(namespaces.get("try-it").await.unwrap().metadata.deletion_timestamp.is_none());
    end_trials(state, days(59)).await.unwrap();
    assert_eq!(reported(), 2);
    label(member, "try-it", json!({"colour": "red"})).await;
    end_trials(state, days(60)).await.unwrap();
    eventually("the trial has gone", async || match namespaces.get_opt("try-it").await.unwrap() {
        None => Ok(()),
        Some(namespace) => Err(format!("{:?}", namespace.status)),
    })
    .await;
    claim_status(member, "try", "Namespace Deleted").await;
}

#[tokio::test]
async fn users_with_a_credential_are_themselves() {
    let cluster = Cluster::start(1, |builder| product(builder, Settings::default())).await;
    let member = cluster.member(0);
    let certificate = std::fs::read_to_string(member.dir().join("cluster.crt")).unwrap();
    let trust = ServerTrust::pinned_pem(&certificate).unwrap();
    let client = microcluster::client::Client::any([member.address()], &trust).unwrap();
    let user = async |name: &str, group: Option<&str>| {
        let groups = group.map(|group| group.parse().unwrap()).into_iter();
        let request = UserRequest::token(name.parse().unwrap()).groups(groups.collect::<Vec<_>>());
        client.clone().bearer(member.client().add_user(&request).await.unwrap())
    };
    let (ann, root, meter) =
        (user("ann", None).await, user("root", Some("admins")).await, user("meter", Some("collectors")).await);
    let status = async |client: &microcluster::client::Client, method: &str, path: &str| {
        ask(client, method, path, r#"{"namespace": "shop"}"#).await.0
    };
    assert_eq!(status(&client, "GET", "/namespace?userId=ann").await, 403);
    assert_eq!(status(&ann, "GET", "/namespace?userId=ann").await, 200);
    assert_eq!(status(&ann, "GET", "/namespace?userId=ann&userGroup=admins").await, 403);
    assert_eq!(status(&ann, "GET", "/namespace?userId=bob").await, 403);
    assert_eq!(status(&root, "GET", "/namespace?userId=bob&userGroup=dev").await, 200);
    assert_eq!(status(&ann, "POST", "/metering").await, 403);
    assert_eq!(status(&meter, "POST", "/metering").await, 200);
    assert_eq!(get(&ann, "/metering").await, json!([]));
    assert_eq!(get(&root, "/metering").await[0]["namespace"], "shop");
    assert_eq!(status(&ann, "GET", "/1.0/claims").await, 403);
    assert_eq!(status(&ann, "POST", "/1.0/claims/x/approval").await, 403);
}

#[tokio::test]
async fn the_roles_return_after_a_restore() {
    let cluster = Cluster::start(1, |builder| product(builder, Settings::default())).await;
    let member = cluster.member(0);
    let roles: Api<ClusterRole> = Api::all(member.state().kube());
    eventually("the roles are installed", async || {
        let owner = roles.get("namespace-owner").await.map_err(|error| error.to_string())?;
        owner.metadata.annotations.ok_or("the task has not finished".to_owned())
    })
    .await;
    roles.delete("clusterrole-new-user", &DeleteParams::default()).await.unwrap();
    let mut chunks = member.client().backup(false).await.unwrap();
    let mut backup = Vec::new();
    while let Some(chunk) = chunks.next().await {
        backup.extend(chunk.unwrap());
    }
    member.client().restore(std::io::Cursor::new(backup), false).await.unwrap();
    eventually("the role is back", async || roles.get("clusterrole-new-user").await).await;
}
