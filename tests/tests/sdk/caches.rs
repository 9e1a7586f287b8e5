//! A cache never serves an empty value, serves a stale one only if it may, and blocks no join or upgrade.

use std::fs;
use std::io::Cursor;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use microcluster::db::Consistency::{self, AtLeast, Linearizable, Local};
use microcluster::testing::{Cluster, Member, eventually};
use microcluster::{Builder, Cached, Daemon, Endpoint, Error, Hooks, Json, Module, Resources, Result, Server, State};
use microcluster_db::internal::AsInternal;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;

use super::member_jobs::{DEADLINE, add, reports, statuses};

const SCHEMA: &str = "CREATE TABLE hosts (name TEXT PRIMARY KEY) STRICT; CREATE TABLE other (a)";

#[derive(Debug)]
struct Hosts(String);
struct StaleHosts(String);
#[derive(Default)]
struct Loads(AtomicUsize);

/// Waits while the file `hold` exists, and fails for the host `bad`.
async fn names(state: &State) -> Result<String> {
    while state.state_dir().join("hold").exists() {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let names: Vec<String> = state.database()?.query_as(Local, "SELECT name FROM hosts ORDER BY name", ()).await?;
    if names.iter().any(|name| name == "bad") { Err(Error::internal("a bad host")) } else { Ok(names.join(" ")) }
}

async fn load(state: State) -> Result<Hosts> {
    state.shared::<Loads>().unwrap().0.fetch_add(1, Ordering::SeqCst);
    names(&state).await.map(Hosts)
}

fn product(builder: Builder) -> Builder {
    let show = async |Cached(hosts): Cached<Hosts>| Json(hosts.0.clone());
    let resources = Resources::at("1.0").endpoint(Endpoint::new("hosts").get(show));
    builder
        .schema([SCHEMA])
        .shared(Arc::new(Loads::default()))
        .cache("hosts", ["Hosts"], load)
        .module(Module::new("m").stale_cache("stale", ["hosts"], async |state| names(&state).await.map(StaleHosts)))
        .server("hosts", Server::core_api().serve_unix().resources(resources))
}

/// The status and the whole response.
async fn get(member: &Member, path: &str) -> (u16, String) {
    let mut connection = UnixStream::connect(member.dir().join("control.socket")).await.unwrap();
    connection.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).await.unwrap();
    let mut response = String::new();
    connection.read_to_string(&mut response).await.unwrap();
    (response[9..12].parse().unwrap(), response)
}

async fn responds(member: &Member, path: &str, status: u16, text: &str) -> String {
    eventually(&format!("{path} gives {status} with {text:?}"), async || match get(member, path).await {
        (found, response) if found == status && response.contains(text) => Ok(response),
        (_, response) => Err(response),
    })
    .await
}

async fn strict(member: &Member, consistency: Consistency) -> Result<String, u16> {
    let hosts = member.state().cached::<Hosts>(consistency).await;
    hosts.map(|hosts| hosts.0.clone()).map_err(|error| error.status().as_u16())
}

async fn stale(member: &Member, consistency: Consistency) -> Result<String, u16> {
    let hosts = member.state().cached::<StaleHosts>(consistency).await;
    hosts.map(|hosts| hosts.0.clone()).map_err(|error| error.status().as_u16())
}

fn hold(member: &Member, is_held: bool) {
    let file = member.dir().join("hold");
    if is_held { fs::write(file, "") } else { fs::remove_file(file) }.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_is_unready_until_its_first_load_but_joins() {
    let mut cluster = Cluster::start(1, product).await;
    add(cluster.member(0), "a").await;
    hold(cluster.add_uninitialised().await, true);
    let (first, joiner) = (cluster.member(0), cluster.member(1));
    assert_eq!(strict(joiner, Local).await, Err(503));
    let token = first.app().new_join_token(joiner.name().clone(), None).await.unwrap();
    joiner.app().join(joiner.name().clone(), joiner.address(), token, Default::default()).await.unwrap();

    for restarts in [false, true] {
        if restarts {
            cluster.member_mut(1).kill();
            hold(cluster.member(1), true);
            cluster.member_mut(1).start().await;
        }
        let member = cluster.member(1);
        responds(member, "/readyz?exclude=cache.hosts,cache.stale", 200, "ok").await;
        let ((status, checks), (hosts, reason), stale) =
            tokio::join!(get(member, "/readyz"), get(member, "/1.0/hosts"), stale(member, Local));
        assert!(status == 503 && checks.contains("failed    cache.hosts"), "{checks}");
        assert!(hosts == 503 && reason.contains("is still loading") && stale == Err(503), "{reason}");
        member.app().sql("INSERT INTO other VALUES (1)").await.expect("the Core API works");
        let (waited, ()) = tokio::join!(strict(member, Local), async { hold(member, false) });
        assert_eq!(waited.unwrap(), "a");
        responds(member, "/readyz", 200, "ok").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_caller_can_get_all_acknowledged_writes_and_only_changes_cause_a_load() {
    let cluster = Cluster::start(2, product).await;
    let leader = cluster.leader().await;
    let (leader, follower) = (cluster.member(leader), cluster.member(1 - leader));
    let database = leader.state().database().unwrap();
    let (mut chunks, mut backup) = (leader.client().backup(false).await.unwrap(), Vec::new());
    while let Some(chunk) = chunks.next().await {
        backup.extend_from_slice(&chunk.unwrap());
    }
    for number in 10..26 {
        add(leader, &number.to_string()).await;
        let consistency = if number % 2 == 0 { Linearizable } else { AtLeast(database.seen_index()) };
        assert!(strict(follower, consistency).await.unwrap().ends_with(&number.to_string()));
        assert!(stale(follower, consistency).await.unwrap().ends_with(&number.to_string()));
    }

    let loads = follower.state().shared::<Loads>().unwrap();
    let before = loads.0.load(Ordering::SeqCst);
    for sql in ["INSERT INTO other VALUES (1)", "DELETE FROM hosts WHERE name = 'none'"].repeat(5) {
        database.execute(sql, ()).await.unwrap();
        strict(follower, Linearizable).await.unwrap();
    }
    assert_eq!(loads.0.load(Ordering::SeqCst), before);

    add(leader, "z").await;
    assert_eq!(statuses(leader, "hosts", DEADLINE).await, [200; 2]);
    assert!(strict(follower, Local).await.unwrap().ends_with('z'));
    leader.client().restore(Cursor::new(backup), false).await.unwrap();
    responds(follower, "/1.0/hosts", 200, r#""metadata":"""#).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_reload_is_reported_and_rejects_requests_unless_stale_values_are_allowed() {
    let cluster = Cluster::start(1, product).await;
    let member = cluster.member(0);
    add(member, "a").await;
    assert_eq!(stale(member, Linearizable).await.unwrap(), "a");
    responds(member, "/readyz", 200, "ok").await;
    add(member, "bad").await;
    assert_eq!((strict(member, Linearizable).await, stale(member, Linearizable).await), (Err(503), Err(503)));
    assert_eq!((strict(member, Local).await, stale(member, Local).await), (Err(503), Ok("a".to_owned())));
    reports(member, "cache hosts", "a bad host").await;
    reports(member, "cache stale", "a bad host").await;
    assert!(member.client().daemon_status().await.unwrap().tasks["cache hosts"].is_failing);
    member.app().sql("UPDATE hosts SET name = 'b' WHERE name = 'bad'").await.unwrap();
    responds(member, "/1.0/hosts", 200, "a b").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_without_its_cluster_serves_only_stale_caches() {
    let mut cluster = Cluster::start(3, product).await;
    let leader = cluster.leader().await;
    let isolated = (leader + 1) % 3;
    add(cluster.member(leader), "a").await;
    assert_eq!(stale(cluster.member(isolated), Linearizable).await.unwrap(), "a");
    assert_eq!(strict(cluster.member(isolated), Linearizable).await.unwrap(), "a");
    cluster.partition(&[isolated]);
    add(cluster.member(leader), "b").await;
    responds(cluster.member(isolated), "/1.0/hosts", 503, "no contact with its cluster").await;
    assert_eq!(stale(cluster.member(isolated), Local).await.unwrap(), "a");

    // The quorum alone does not make the old value valid again.
    hold(cluster.member(isolated), true);
    cluster.heal();
    let database = cluster.member(isolated).state().database().unwrap();
    eventually("the member catches up", async || database.linearize().await).await;
    assert_eq!(strict(cluster.member(isolated), Local).await, Err(503));
    hold(cluster.member(isolated), false);
    responds(cluster.member(isolated), "/1.0/hosts", 200, "a b").await;

    (0..3).for_each(|index| cluster.member_mut(index).kill());
    cluster.member_mut(isolated).start().await;
    let member = cluster.member(isolated);
    let loaded = eventually("the stale cache loads", async || stale(member, Local).await).await;
    assert_eq!((loaded.as_str(), strict(member, Local).await), ("a b", Err(503)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_withdrawn_member_serves_only_stale_caches() {
    let cluster = Cluster::start(3, product).await;
    let member = cluster.member((cluster.leader().await + 1) % 3);
    add(member, "a").await;
    assert_eq!(stale(member, Linearizable).await.unwrap(), "a");
    responds(member, "/1.0/hosts", 200, "\"a\"").await;
    let database = member.state().database().unwrap();
    database.internal().mark_diverged(database.seen_index(), "on purpose".to_owned()).await.unwrap();
    assert_eq!((strict(member, Local).await, stale(member, Local).await), (Err(503), Ok("a".to_owned())));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cache_of_a_new_table_passes_the_probe_of_the_stateful_set_during_an_upgrade() {
    let manifest = include_str!("../../../packaging/containers/statefulset.yaml");
    let probe = manifest.split_once("readinessProbe:").unwrap().1.split('"').nth(1).unwrap();
    for serves_old_schema in [false, true] {
        let is_upgraded = Arc::new(AtomicBool::new(false));
        let release = is_upgraded.clone();
        let mut cluster = Cluster::start(2, move |builder| {
            if !release.load(Ordering::SeqCst) {
                return builder.schema(["CREATE TABLE other (a)"]);
            }
            let schema = ["CREATE TABLE other (a)", "CREATE TABLE hosts (name); INSERT INTO hosts VALUES ('new')"];
            let builder = builder.schema(schema).shared(Arc::new(Loads::default())).cache("hosts", ["hosts"], load);
            if serves_old_schema { builder.serves_schema_since(1) } else { builder }
        })
        .await;
        is_upgraded.store(true, Ordering::SeqCst);
        cluster.member_mut(1).stop().await;
        cluster.member_mut(1).start().await;
        let member = cluster.member(1);
        if serves_old_schema {
            eventually("the load fails", async || {
                let error = member.state().cached::<Hosts>(Local).await.unwrap_err();
                if error.message().contains("has failed to load") { Ok(()) } else { Err(error) }
            })
            .await;
        }
        responds(member, probe, 200, "ok").await;
        let checks = responds(member, "/readyz", 503, "failed    member").await;
        assert!(checks.contains("ok        cache.hosts"), "{checks}");
        assert!(!member.client().daemon_status().await.unwrap().tasks.contains_key("cache hosts"));

        cluster.member_mut(0).stop().await;
        cluster.member_mut(0).start().await;
        for member in cluster.members() {
            responds(member, "/readyz", 200, "ok").await;
            assert_eq!(strict(member, Local).await.unwrap(), "new");
        }
    }
}

struct UsesCache;

impl Hooks for UsesCache {
    async fn on_start(&self, state: &State) -> Result<()> {
        let Ok(_) = state.database() else { return Ok(()) };
        Ok(fs::write(state.state_dir().join("at_start"), &state.cached::<Hosts>(Linearizable).await?.0)?)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_hook_on_start_can_use_a_cache() {
    let mut cluster = Cluster::start(1, |builder| product(builder).hooks(UsesCache)).await;
    add(cluster.member(0), "a").await;
    cluster.member_mut(0).stop().await;
    cluster.member_mut(0).start().await;
    responds(cluster.member(0), "/readyz", 200, "ok").await;
    assert_eq!(fs::read_to_string(cluster.member(0).dir().join("at_start")).unwrap(), "a");
}

#[tokio::test(flavor = "multi_thread")]
async fn mistakes_with_a_cache_are_explained() {
    let dir = tempfile::tempdir().unwrap();
    let builder = || product(Daemon::builder(dir.path()));
    for (builder, expected) in [
        (builder().cache("again", ["hosts"], load), "\"hosts\" and \"again\" have the same type"),
        (builder().cache("hosts", ["hosts"], async |_| Ok(1)), "duplicate job \"hosts\""),
    ] {
        let error = builder.start().await.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
    let cluster = Cluster::start(1, |builder| builder.cache("typo", ["hots"], async |_| Ok(1_u8))).await;
    reports(cluster.member(0), "cache typo", "\"hots\", which is not a table").await;
    let error = cluster.member(0).state().cached::<u16>(Local).await.unwrap_err();
    assert_eq!(error.message(), "there is no cache of type u16; declare it with Builder::cache");
}
