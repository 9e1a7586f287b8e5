//! An idle cluster writes nothing, and still knows its members.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, SystemTime};

use microcluster::db::Consistency;
use microcluster::testing::{Cluster, Member, eventually};
use microcluster::{App, Hooks, Name, Result, RoleStatus, State};
use microcluster_client::Timestamp;
use microcluster_db::internal::AsInternal;

/// The difference that the cluster time may have from the test's clock.
const TOLERANCE: Duration = Duration::from_secs(1);

/// Counts the heartbeat rounds of a cluster.
#[derive(Clone, Default)]
struct Rounds(Arc<AtomicUsize>);

impl Hooks for Rounds {
    async fn on_heartbeat(&self, _: &State, _: &BTreeMap<Name, RoleStatus>) -> Result<()> {
        self.0.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }
}

impl Rounds {
    async fn cluster(&self, size: usize) -> Cluster {
        let rounds = self.clone();
        Cluster::start(size, move |builder| builder.hooks(rounds.clone()).schema(["CREATE TABLE t (a)"])).await
    }

    /// Waits until six rounds in a row have left the logs and the files of these members as they were.
    async fn until_idle(&self, members: &[&Member], is_scraped: bool) {
        let footprint = || {
            let index = |member: &Member| member.state().database().unwrap().status().last_log_index;
            members.iter().map(|member| (index(member), files(member.dir()))).collect::<Vec<_>>()
        };
        eventually("the members write nothing", async || {
            let (before, end) = (footprint(), self.0.load(Ordering::Relaxed) + 6);
            eventually("the rounds continue", async || {
                for member in members.iter().filter(|_| is_scraped) {
                    scrape(member).await;
                }
                (self.0.load(Ordering::Relaxed) >= end).then_some(()).ok_or("too few")
            })
            .await;
            let after = footprint();
            if after == before { Ok(()) } else { Err(format!("{before:?}, then {after:?}")) }
        })
        .await;
    }
}

/// Also asks for the test write, because the diagnosis of a scrape does that only every ten seconds.
async fn scrape(member: &Member) {
    member.client().metrics().await.unwrap();
    let scraper = member.client().header("microcluster-scrape".parse().unwrap(), "1".parse().unwrap());
    scraper.probe().await.unwrap();
}

/// When each file and directory below `dir` was last changed.
fn files(dir: &Path) -> BTreeMap<PathBuf, Option<SystemTime>> {
    let mut found = BTreeMap::from([(dir.to_owned(), fs::metadata(dir).and_then(|it| it.modified()).ok())]);
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        found.extend(files(&entry.path()));
    }
    found
}

async fn last_heartbeat(asked: &Member, name: &Name) -> Timestamp {
    asked.app().members().await.unwrap().into_iter().find(|member| member.name == *name).unwrap().last_heartbeat
}

fn is_between(time: Timestamp, start: Timestamp, end: Timestamp) -> bool {
    time.checked_add(TOLERANCE) >= Some(start) && Some(time) <= end.checked_add(TOLERANCE)
}

/// Removes the stored heartbeats, and waits until a round has logged them again.
pub async fn next_logged_round(member: &Member) {
    let (database, never) = (member.state().database().unwrap().internal().core(), Timestamp::ZERO.to_string());
    database.execute("UPDATE core_cluster_members SET last_heartbeat = ?1", [never.as_str()]).await.unwrap();
    eventually("a heartbeat is recorded", async || {
        let sql = "SELECT last_heartbeat FROM core_cluster_members";
        let stored: Option<String> = database.query_row_as(Consistency::Linearizable, sql, ()).await.unwrap();
        stored.filter(|stored| *stored != never).ok_or("none is")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_cluster_writes_nothing_with_or_without_scrapes() {
    let rounds = Rounds::default();
    let cluster = rounds.cluster(3).await;
    let members: Vec<&Member> = cluster.members().collect();
    rounds.until_idle(&members, false).await;
    rounds.until_idle(&members, true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_heartbeat_is_current_and_shows_the_true_silence_of_a_failed_member() {
    let rounds = Rounds::default();
    let mut cluster = rounds.cluster(3).await;
    rounds.until_idle(&cluster.members().collect::<Vec<_>>(), false).await;
    let leader = cluster.leader().await;
    let (name, started_at) = (cluster.member(leader).name().clone(), Timestamp::now());
    let shown = last_heartbeat(cluster.member((leader + 1) % 3), &name).await;
    assert!(is_between(shown, started_at, Timestamp::now()), "{shown}, asked at {started_at}");

    // The next leader has never pinged it in a round.
    cluster.member_mut(leader).kill();
    let survivors = [1, 2].map(|step| cluster.member((leader + step) % 3));
    let shown = last_heartbeat(survivors[0], &name).await;
    cluster.leader().await;
    let noticed_at = Timestamp::now();
    assert!(is_between(shown, started_at, noticed_at), "{shown}, killed after {started_at}");

    // A lasting absence is no change either.
    rounds.until_idle(&survivors, false).await;
    for survivor in survivors {
        let shown = last_heartbeat(survivor, &name).await;
        assert!(is_between(shown, started_at, noticed_at), "{shown}, killed after {started_at}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_boots_late_is_not_absent_for_the_idle_time_before_a_power_failure() {
    let rounds = Rounds::default();
    let mut cluster = rounds.cluster(3).await;
    rounds.until_idle(&cluster.members().collect::<Vec<_>>(), false).await;
    let (started_at, late) = (Timestamp::now(), cluster.member(2).name().clone());
    let idle_since = Timestamp::from_unix_seconds(started_at.unix_seconds() - 20 * 86_400).unwrap().to_string();
    let database = cluster.member(0).state().database().unwrap().internal().core();
    database.execute("UPDATE core_cluster_members SET last_heartbeat = ?1", [idle_since.as_str()]).await.unwrap();
    drop(database);
    cluster.member(0).app().sql("SELECT count(*) FROM t").await.unwrap();
    (0..3).for_each(|index| cluster.member_mut(index).kill());

    let assert_recent = async |asked: &Member| {
        let members = eventually("the list", async || asked.client().cluster_members().await).await;
        let shown = members.into_iter().find(|member| member.name == late).unwrap().last_heartbeat;
        assert!(is_between(shown, started_at, Timestamp::now()), "{shown}, killed after {started_at}");
    };
    cluster.member_mut(0).start().await;
    assert_recent(cluster.member(0)).await;
    cluster.member_mut(1).start().await;
    rounds.until_idle(&[cluster.member(0), cluster.member(1)], false).await;
    assert_recent(cluster.member(0)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_salvage_dates_the_database_by_its_last_write() {
    let rounds = Rounds::default();
    let mut cluster = rounds.cluster(1).await;
    rounds.until_idle(&[cluster.member(0)], false).await;
    let started_at = Timestamp::now();
    cluster.member(0).state().database().unwrap().execute("INSERT INTO t VALUES (1)", ()).await.unwrap();
    cluster.member_mut(0).stop().await;
    let time = App::new(cluster.member(0).dir()).inspect_database().await.unwrap().complete_until.unwrap();
    assert!(is_between(time, started_at, Timestamp::now()), "{time}, written after {started_at}");
}
