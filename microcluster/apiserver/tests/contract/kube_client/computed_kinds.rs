//! Kinds whose objects the application provides.

use std::assert_matches;
use std::pin::pin;
use std::time::Duration;

use futures_util::StreamExt;
use kube::api::{DeleteParams, DynamicObject, ListParams, Patch, PatchParams, PostParams, WatchEvent, WatchParams};
use kube::core::{ApiResource, GroupVersionKind};
use kube::runtime::watcher::{self, Event, watcher};
use kube::{Api, CustomResource, ResourceExt};
use microcluster::axum::http::Request;
use microcluster::db::Consistency;
use microcluster::testing::Cluster;
use microcluster::{Builder, State};
use microcluster_apiserver::{ApiServer, Change, Invocation, Kube as _, Refused, Source, Write};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;

/// How many hosts a zone has.
#[derive(CustomResource, Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[kube(group = "fleet.example", version = "v1", kind = "Zone")]
struct ZoneSpec {
    hosts: i64,
}

const SCHEMA: [&str; 1] = ["CREATE TABLE zones (name TEXT PRIMARY KEY, hosts INTEGER NOT NULL) STRICT"];

/// The zones in a table of the product.
async fn zones(state: &State) -> microcluster::Result<Vec<Zone>> {
    let sql = "SELECT name, hosts FROM zones";
    let rows: Vec<(String, i64)> = state.database()?.query_as(Consistency::Linearizable, sql, ()).await?;
    let zone = |(name, hosts): (String, i64)| {
        let mut zone = Zone::new(&name, ZoneSpec { hosts });
        zone.labels_mut().insert("size".into(), if hosts > 9 { "large" } else { "small" }.into());
        zone
    };
    Ok(rows.into_iter().map(zone).collect())
}

fn product(builder: Builder) -> Builder {
    let list = |state: State| async move { zones(&state).await };
    builder.schema(SCHEMA).module(ApiServer::new().serve::<Zone>(list))
}

async fn sql(cluster: &Cluster, sql: &str) {
    cluster.member(0).state().database().expect("a database").execute(sql, ()).await.expect("a change");
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_read_computed_objects_like_stored_ones() {
    let cluster = Cluster::start(1, product).await;
    sql(&cluster, "INSERT INTO zones VALUES ('a', 1), ('b', 20), ('c', 3), ('d', 40)").await;
    let api: Api<Zone> = Api::all(cluster.member(0).state().kube());
    assert_eq!(api.get("b").await.expect("a zone").spec, ZoneSpec { hosts: 20 });
    assert!(api.get_opt("e").await.expect("an answer").is_none());
    let names = async |parameters: ListParams| {
        let list = api.list(&parameters).await.expect("a list");
        list.items.iter().map(ResourceExt::name_any).collect::<Vec<_>>()
    };
    assert_eq!(names(ListParams::default()).await, ["a", "b", "c", "d"]);
    assert_eq!(names(ListParams::default().labels("size=large")).await, ["b", "d"]);
    assert_eq!(names(ListParams::default().fields("metadata.name=c")).await, ["c"]);

    // All pages have the version of the first one.
    let first = api.list(&ListParams::default().limit(2)).await.expect("a page");
    sql(&cluster, "DELETE FROM zones WHERE name IN ('a', 'c')").await;
    sql(&cluster, "UPDATE zones SET hosts = 50 WHERE name = 'd'").await;
    assert_eq!(names(ListParams::default()).await, ["b", "d"]);
    let token = first.metadata.continue_.expect("a token");
    let second = api.list(&ListParams::default().limit(2).continue_token(&token)).await.expect("a page");
    let hosts: Vec<_> = second.items.iter().map(|zone| (zone.name_any(), zone.spec.hosts)).collect();
    assert_eq!(hosts, [("c".to_owned(), 3), ("d".to_owned(), 40)]);
    assert_eq!(second.metadata.resource_version, first.metadata.resource_version);

    let rejected = api.delete("b", &DeleteParams::default()).await.expect_err("a refusal");
    assert_matches!(&rejected, kube::Error::Api(status) if status.code == 405, "{rejected}");
    let zone = Zone::new("e", ZoneSpec { hosts: 1 });
    let rejected = api.create(&PostParams::default(), &zone).await.expect_err("a refusal");
    assert_matches!(&rejected, kube::Error::Api(status) if status.reason == "MethodNotAllowed", "{rejected}");
    let kinds = cluster.member(0).state().kube().list_api_group_resources("fleet.example/v1").await.expect("kinds");
    assert_eq!(kinds.resources[0].verbs, ["get", "list", "watch"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_tells_every_difference_and_continues_at_another_member() {
    let cluster = Cluster::start(2, product).await;
    sql(&cluster, "INSERT INTO zones VALUES ('a', 1), ('b', 2)").await;
    let [first, second] = [0, 1].map(|index| Api::<Zone>::all(cluster.member(index).state().kube()));
    let list = first.list(&ListParams::default()).await.expect("a list");
    let version = list.metadata.resource_version.expect("a version");
    sql(&cluster, "UPDATE zones SET hosts = 3 WHERE name = 'b'").await;
    sql(&cluster, "DELETE FROM zones WHERE name = 'a'").await;
    let mut events = pin!(first.watch(&WatchParams::default(), &version).await.expect("a watch"));
    let mut reported = Vec::new();
    while reported.len() < 2 {
        match events.next().await.expect("an event").expect("no error") {
            WatchEvent::Modified(zone) => reported.push(format!("{} has {}", zone.name_any(), zone.spec.hosts)),
            WatchEvent::Deleted(zone) => reported.push(format!("{} is gone", zone.name_any())),
            other => panic!("{other:?}"),
        }
    }
    reported.sort();
    assert_eq!(reported, ["a is gone", "b has 3"]);
    // The watch survives a panic of the task that polls for it.
    let tasks = cluster.member(0).state().task_supervisor().tasks();
    tasks.iter().find(|task| task.name.starts_with("watches of ")).expect("the task").inject_panic();
    sql(&cluster, "INSERT INTO zones VALUES ('c', 1)").await;
    let next = events.next().await.expect("an event").expect("no error");
    assert_matches!(&next, WatchEvent::Added(zone) if zone.name_any() == "c");

    // The versions of one member mean nothing to another one, which says so.
    let mut elsewhere = pin!(second.watch(&WatchParams::default(), &version).await.expect("a watch"));
    let expired = elsewhere.next().await.expect("an event").expect("no error");
    assert_matches!(&expired, WatchEvent::Error(status) if status.code == 410);
    // An informer begins with all objects, and does so again by itself.
    let mut events = pin!(watcher(second, watcher::Config::default().streaming_lists()));
    let mut found = Vec::new();
    loop {
        match events.next().await.expect("an event").expect("no error") {
            Event::Init => {}
            Event::InitApply(zone) => found.push(zone.name_any()),
            Event::InitDone => break,
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(found, ["b", "c"]);
    sql(&cluster, "DELETE FROM zones WHERE name = 'c'").await;
    let next = events.next().await.expect("an event").expect("no error");
    assert_matches!(&next, Event::Delete(zone) if zone.name_any() == "c");
}

/// The same, but clients can add and delete zones, and the database tells of changes.
struct Zones;

impl Source<Zone> for Zones {
    const WRITES: &'static [Write] = &[Write::Create, Write::Delete];

    async fn list(&self, state: &State) -> microcluster::Result<Vec<Zone>> {
        zones(state).await
    }

    async fn changed(&self, state: &State) -> microcluster::Result<()> {
        state.database()?.watch_rows(["zones"]).changed().await?;
        Ok(())
    }

    async fn write(&self, change: Change<Zone>) -> Result<(), Refused> {
        let database = change.state.database()?;
        match (change.old, change.new) {
            (_, Some(zone)) if zone.spec.hosts < 0 => return Err(Refused::field("spec.hosts", "cannot be negative")),
            (_, Some(zone)) => {
                database.execute("INSERT INTO zones VALUES (?1, ?2)", (zone.name_any(), zone.spec.hosts)).await?
            }
            (Some(zone), None) => database.execute("DELETE FROM zones WHERE name = ?1", (zone.name_any(),)).await?,
            (None, None) => return Ok(()),
        };
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_product_can_take_changes() {
    let serve = |builder: Builder| {
        let api = ApiServer::new().serve::<Zone>(Zones);
        builder
            .schema(SCHEMA)
            .module(api.action("hosts", |zone: Invocation<Zone>| async move { Ok(json!(zone.object.spec.hosts)) }))
    };
    let cluster = Cluster::start(1, serve).await;
    let client = cluster.member(0).state().kube();
    let api: Api<Zone> = Api::all(client.clone());
    let mut events = pin!(watcher(api.clone(), watcher::Config::default()));
    for _ in 0..2 {
        events.next().await.expect("an event").expect("no error");
    }
    let post = PostParams::default();
    let zone = |hosts| Zone::new("a", ZoneSpec { hosts });
    let dry = PostParams { dry_run: true, ..PostParams::default() };
    api.create(&dry, &zone(1)).await.expect("a zone that could be created");
    let created = api.create(&post, &zone(1)).await.expect("a new zone");
    assert_eq!(created.metadata, api.get("a").await.expect("the zone").metadata);
    let action = Request::post("/apis/fleet.example/v1/zones/a/hosts").body(Vec::new()).expect("a request");
    assert_eq!(client.request::<i64>(action).await.expect("an answer"), 1);
    let next = events.next().await.expect("an event").expect("no error");
    assert_matches!(&next, Event::Apply(zone) if zone.metadata == created.metadata);
    for (outcome, code) in [
        (api.create(&post, &zone(1)).await, 409),
        (api.create(&post, &Zone::new("b", ZoneSpec { hosts: -1 })).await, 422),
        (api.patch("a", &PatchParams::default(), &Patch::Merge(json!({"spec": {"hosts": 2}}))).await, 405),
    ] {
        let rejected = outcome.expect_err("a refusal");
        assert_matches!(&rejected, kube::Error::Api(status) if status.code == code, "{code}: {rejected}");
    }
    api.delete("a", &DeleteParams::default()).await.expect("a deletion");
    assert!(api.get_opt("a").await.expect("an answer").is_none());
    let next = events.next().await.expect("an event").expect("no error");
    assert_matches!(&next, Event::Delete(_));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_members_are_objects() {
    let mut cluster = Cluster::start(2, |builder| builder.module(ApiServer::new())).await;
    let kind = ApiResource::from_gvk(&GroupVersionKind::gvk("cluster.microcluster", "v1", "Member"));
    let members: Api<DynamicObject> = Api::all_with(cluster.member(0).state().kube(), &kind);
    let list = members.list(&ListParams::default()).await.expect("a list");
    let shown: Vec<_> = list
        .iter()
        .map(|member| {
            (member.name_any(), member.data["status"]["state"].clone(), member.data["spec"]["address"].clone())
        })
        .collect();
    let address = |index: usize| json!(cluster.member(index).state().address().expect("an address"));
    assert_eq!(shown, [("n1".into(), json!("ONLINE"), address(0)), ("n2".into(), json!("ONLINE"), address(1))]);
    assert!(list.iter().all(|member| member.creation_timestamp().is_some() && member.uid().is_some()));
    assert!(list.iter().all(|member| member.data["status"]["version"] == env!("CARGO_PKG_VERSION")));

    let version = list.metadata.resource_version.expect("a version");
    let mut events = pin!(members.watch(&WatchParams::default(), &version).await.expect("a watch"));
    cluster.member_mut(1).kill();
    let unreachable = async {
        loop {
            match events.next().await {
                Some(Ok(WatchEvent::Modified(member)))
                    if member.name_any() == "n2" && member.data["status"]["state"] == "UNREACHABLE" =>
                {
                    return;
                }
                Some(Ok(WatchEvent::Modified(_))) => {}
                other => panic!("{other:?}"),
            }
        }
    };
    tokio::time::timeout(Duration::from_mins(1), unreachable).await.expect("the other member is unreachable");
}
