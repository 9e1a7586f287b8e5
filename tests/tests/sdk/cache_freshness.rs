//! Jobs, loads and hooks get a cache that covers the start of their run, without causing more reloads.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use microcluster::db::Consistency::{Linearizable, Local};
use microcluster::testing::{Cluster, eventually};
use microcluster::{Builder, Error, Hooks, InitConfig, Result, State};
use tokio::time::sleep;

use super::member_jobs::{DEADLINE, NEVER, add, read, statuses};

const SCHEMA: &str = "CREATE TABLE hosts (name TEXT PRIMARY KEY) STRICT; CREATE TABLE other (a)";

struct Hosts(usize);
struct Derived(usize);
#[derive(Default)]
struct Loads(AtomicUsize);

/// Takes as many milliseconds as the file `delay` says, and fails while the file `fail` exists.
async fn load(state: State) -> Result<Hosts> {
    state.shared::<Loads>().unwrap().0.fetch_add(1, Ordering::SeqCst);
    let hosts: Vec<String> = state.database()?.query_as(Local, "SELECT name FROM hosts", ()).await?;
    let delay = fs::read_to_string(state.state_dir().join("delay")).map_or(0, |text| text.parse().unwrap_or(0));
    sleep(Duration::from_millis(delay)).await;
    if state.state_dir().join("fail").exists() { Err(Error::internal("on purpose")) } else { Ok(Hosts(hosts.len())) }
}

async fn derive(state: State) -> Result<Derived> {
    Ok(Derived(state.cached::<Hosts>(Local).await?.0))
}

async fn render(state: State) -> Result<()> {
    Ok(fs::write(state.state_dir().join("count"), state.cached::<Derived>(Local).await?.0.to_string())?)
}

/// Neither the second cache nor the job lists the table of the first.
fn readers(builder: Builder) -> Builder {
    builder.schema([SCHEMA]).shared(Arc::new(Loads::default())).cache("derived", ["other"], derive).member_job(
        "render",
        ["other"],
        NEVER,
        render,
    )
}

async fn renders(cluster: &Cluster, count: usize) {
    let rendered = async || Some(read(cluster.member(0), "count")).filter(|it| *it == count.to_string()).ok_or("no");
    eventually(&format!("the job renders {count}"), rendered).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_and_a_load_get_the_writes_before_their_run() {
    let cluster = Cluster::start(1, |builder| readers(builder).cache("hosts", ["hosts"], load)).await;
    let member = cluster.member(0);
    fs::write(member.dir().join("delay"), "50").unwrap();
    for count in 1..=6 {
        add(member, &count.to_string()).await;
        match count % 3 {
            0 => assert_eq!(member.state().cached::<Derived>(Linearizable).await.unwrap().0, count),
            1 => {
                assert_eq!(statuses(member, "render", DEADLINE).await, [200]);
                assert_eq!(read(member, "count"), count.to_string());
            }
            _ => renders(&cluster, count).await,
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn readers_get_a_stale_cache_after_its_failure_and_run_again_after_its_recovery() {
    let cluster = Cluster::start(1, |builder| readers(builder).stale_cache("hosts", ["hosts"], load)).await;
    let member = cluster.member(0);
    renders(&cluster, 0).await;
    fs::write(member.dir().join("fail"), "").unwrap();
    add(member, "a").await;
    assert_eq!(statuses(member, "render", DEADLINE).await, [200]);
    assert_eq!(read(member, "count"), "0");
    fs::remove_file(member.dir().join("fail")).unwrap();
    renders(&cluster, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn steady_writes_cause_one_reload_per_second_even_if_a_job_reads_the_cache() {
    let cluster = Cluster::start(1, |builder| readers(builder).cache("hosts", ["hosts"], load)).await;
    let member = cluster.member(0);
    let started_at = Instant::now();
    for count in 0..40 {
        add(member, &count.to_string()).await;
        // Slower than a load and the pause after it.
        sleep(Duration::from_millis(70)).await;
    }
    let loads = member.state().shared::<Loads>().unwrap().0.load(Ordering::SeqCst);
    assert!(loads as u64 <= 23 + started_at.elapsed().as_secs(), "{loads} loads in {:?}", started_at.elapsed());
    renders(&cluster, 40).await;
    assert!(!member.client().daemon_status().await.unwrap().tasks.contains_key("cache hosts"), "no warning");
}

struct ReadsCache;

impl Hooks for ReadsCache {
    async fn post_bootstrap(&self, state: &State, _: &InitConfig) -> Result<()> {
        let error = state.cached::<Hosts>(Local).await.err().unwrap();
        Ok(fs::write(state.state_dir().join("at_bootstrap"), error.message())?)
    }

    async fn on_start(&self, state: &State) -> Result<()> {
        let Ok(_) = state.database() else { return Ok(()) };
        Ok(fs::write(state.state_dir().join("at_start"), state.cached::<Hosts>(Local).await?.0.to_string())?)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hook_waits_for_a_slow_cache_unless_it_cannot_load() {
    let describe = |builder| readers(builder).cache("hosts", ["hosts"], load).hooks(ReadsCache);
    let mut cluster = Cluster::start(1, describe).await;
    let member = cluster.member_mut(0);
    assert!(read(member, "at_bootstrap").contains("only after the bootstrap or join"));
    add(member, "a").await;
    member.stop().await;
    fs::write(member.dir().join("delay"), "2500").unwrap();
    member.start().await;
    member.app().ready(DEADLINE).await.unwrap();
    assert_eq!(read(member, "at_start"), "1");
}

#[tokio::test(flavor = "multi_thread")]
async fn caches_that_read_each_other_get_the_last_value() {
    let cluster = Cluster::start(1, |builder| {
        let hosts = async |state: State| {
            state.cached::<Derived>(Local).await.ok();
            state.cached::<Hosts>(Local).await.ok();
            load(state).await
        };
        let derived = async |state: State| {
            state.cached::<Hosts>(Local).await.ok();
            load(state).await.map(|hosts| Derived(hosts.0))
        };
        let builder = builder.schema([SCHEMA]).shared(Arc::new(Loads::default()));
        builder.cache("hosts", ["hosts"], hosts).cache("derived", ["hosts"], derived)
    })
    .await;
    let member = cluster.member(0);
    for count in 1..=2 {
        add(member, &count.to_string()).await;
        assert_eq!(member.state().cached::<Hosts>(Linearizable).await.unwrap().0, count);
        assert_eq!(member.state().cached::<Derived>(Linearizable).await.unwrap().0, count);
    }
}
