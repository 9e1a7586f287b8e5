//! A job runs on one member at a time, even while leaders change, stop or are partitioned.

use std::assert_matches;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use microcluster::client::JobStatus;
use microcluster::db::{Consistency, Database, Error, Statement};
use microcluster::testing::{Cluster, Member, eventually};
use microcluster::{Builder, Result, State};

/// `generation` is that of the part when the run is applied.
const SCHEMA: [&str; 1] =
    ["CREATE TABLE runs (id INTEGER PRIMARY KEY AUTOINCREMENT, member TEXT NOT NULL, generation INTEGER NOT NULL)"];
const INTERVAL: Duration = Duration::from_millis(20);

async fn note(state: State) -> Result<()> {
    let name = state.name().map(|name| name.to_string());
    let sql = "INSERT INTO runs (member, generation) SELECT ?1, generation FROM core_cluster_runner";
    state.database()?.execute(sql, (name,)).await?;
    Ok(())
}

/// The member and the generation of each run, in the order of the log.
async fn runs(member: &Member) -> Vec<(String, i64)> {
    let sql = "SELECT member, generation FROM runs ORDER BY id";
    let db = member.state().database().unwrap();
    db.query(Consistency::Local, sql, (), |row| Ok((row.get(0)?, row.get(1)?))).await.unwrap()
}

/// Waits for a run on one of these members, and returns it.
async fn run_on(cluster: &Cluster, seen_by: usize, members: &[usize]) -> (String, i64) {
    let names: Vec<String> = members.iter().map(|place| cluster.member(*place).name().to_string()).collect();
    eventually(&format!("one of {names:?} runs the job"), async || {
        let last = runs(cluster.member(seen_by)).await.pop().ok_or("no run")?;
        if names.contains(&last.0) { Ok(last) } else { Err("another member runs it") }
    })
    .await
}

/// Moves the leadership, and waits until the job has followed.
pub(super) async fn transfer_jobs(cluster: &Cluster, job: &str) {
    let next = cluster.member((cluster.leader().await + 1) % 3);
    eventually("another member runs the job", async || {
        next.client().transfer_leadership(next.name()).await.map_err(|error| error.to_string())?;
        let runner = status(next, job).await.and_then(|job| job.member);
        if runner.as_ref() == Some(next.name()) { Ok(()) } else { Err(format!("{runner:?}")) }
    })
    .await;
}

pub(super) async fn status(member: &Member, job: &str) -> Option<JobStatus> {
    member.client().daemon_status().await.ok()?.jobs.remove(job)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_moves_after_each_crash_and_runs_on_one_member_at_a_time() {
    let mut cluster = Cluster::start(3, |builder| builder.schema(SCHEMA).job("note", INTERVAL, note)).await;
    for _ in 0..3 {
        let leader = cluster.leader().await;
        run_on(&cluster, leader, &[leader]).await;
        let others = [(leader + 1) % 3, (leader + 2) % 3];
        cluster.member_mut(leader).kill();
        run_on(&cluster, others[0], &others).await;
        cluster.member_mut(leader).start().await;
    }
    let runs = runs(cluster.member(0)).await;
    assert!(runs.is_sorted_by_key(|(_, generation)| *generation));
    let is_same = |pair: &[(String, i64)]| pair[0].1 != pair[1].1 || pair[0].0 == pair[1].0;
    assert!(runs.windows(2).all(is_same), "each generation belongs to one member: {runs:?}");
}

/// The databases that the job has used, by the place of its run.
#[derive(Default)]
struct Leaked(Mutex<Vec<(String, Database)>>);

async fn leak(state: State) -> Result<()> {
    let own = (state.name().unwrap().to_string(), state.database()?);
    state.shared::<Leaked>().unwrap().0.lock().unwrap().push(own);
    state.cancelled().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_behind_a_partition_cannot_write_after_its_successor_has_begun() {
    let leaked = Arc::new(Leaked::default());
    let shared = leaked.clone();
    let product =
        move |builder: Builder| builder.schema(["CREATE TABLE t (a)"]).shared(shared.clone()).leader_task("leak", leak);
    let mut cluster = Cluster::start(3, product).await;
    let begun_on = async |name: &str| {
        eventually("the task begins", async || {
            let leaked = leaked.0.lock().unwrap();
            leaked.iter().rfind(|(member, _)| member == name).map(|(_, db)| db.clone()).ok_or("not yet")
        })
        .await
    };
    let leader = cluster.leader().await;
    let old = begun_on(cluster.member(leader).name().as_str()).await;
    old.execute("INSERT INTO t VALUES ('before')", ()).await.unwrap();
    cluster.partition(&[leader]);
    // It waits for a quorum.
    let waiting = tokio::spawn({
        let old = old.clone();
        async move { old.execute("INSERT INTO t VALUES ('waited')", ()).await }
    });
    let next = cluster.leader().await;
    let new = if next == leader {
        let other = eventually("another member leads", async || {
            let leads = |place: &usize| cluster.member(*place).state().database().unwrap().status().is_leader();
            (0..3).find(|place| *place != leader && leads(place)).ok_or("none")
        });
        other.await
    } else {
        next
    };
    let new = begun_on(cluster.member(new).name().as_str()).await;
    cluster.heal();
    waiting.await.unwrap().unwrap_err();
    let insert = "INSERT INTO t VALUES ('after')";
    // At first the member may still be without a leader.
    eventually("the write is refused", async || match old.execute(insert, ()).await {
        Err(Error::Fenced { .. }) => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await;
    assert_matches!(old.batch(vec![Statement::new(insert)]).await, Err(Error::Fenced { .. }));
    assert_matches!(old.local_transaction(move |tx| tx.execute(insert, ())).await, Err(Error::Fenced { .. }));
    new.execute("INSERT INTO t VALUES ('new')", ()).await.unwrap();
    let rows = new.query(Consistency::Linearizable, "SELECT a FROM t", (), |row| row.get::<_, String>(0));
    assert_eq!(rows.await.unwrap(), ["before", "new"]);
}

/// Notes its begin and its end.
async fn note_both(state: State) -> Result<()> {
    let db = state.database()?;
    note(state.clone()).await?;
    state.cancelled().await;
    // Longer than the news of a new leader takes.
    tokio::time::sleep(Duration::from_millis(200)).await;
    db.execute("INSERT INTO runs (member, generation) VALUES ('end', 0)", ()).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopping_member_ends_its_jobs_before_the_next_one_begins() {
    let mut cluster = Cluster::start(3, |builder| builder.schema(SCHEMA).leader_task("note", note_both)).await;
    let leader = cluster.leader().await;
    let (first, _) = run_on(&cluster, leader, &[leader]).await;
    let others = [(leader + 1) % 3, (leader + 2) % 3];
    cluster.member_mut(leader).stop().await;
    let (second, _) = run_on(&cluster, others[0], &others).await;
    let order: Vec<String> = runs(cluster.member(others[0])).await.into_iter().map(|(member, _)| member).collect();
    let tail = &order[order.len() - 3..];
    assert_eq!(tail, [first, "end".to_owned(), second], "{order:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn another_member_runs_the_jobs_if_the_leader_has_none() {
    let started = AtomicUsize::new(0);
    let product = move |builder: Builder| {
        let builder = builder.schema(SCHEMA);
        // The first daemon has an older release of the product.
        if started.fetch_add(1, Ordering::Relaxed) == 0 { builder } else { builder.job("note", INTERVAL, note) }
    };
    let mut cluster = Cluster::start(3, product).await;
    let (name, _) = run_on(&cluster, 0, &[1, 2]).await;
    let runner = (0..3).find(|place| cluster.member(*place).name().as_str() == name).unwrap();
    let shown = eventually("the status names the member", async || {
        status(cluster.member(0), "note").await.filter(|job| job.member.is_some()).ok_or("not yet")
    });
    assert_eq!(shown.await.error, None);
    cluster.member_mut(runner).kill();
    run_on(&cluster, 0, &[3 - runner]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_that_the_leader_lacks_runs_on_one_of_the_members_that_have_it() {
    let leaked = Arc::new(Leaked::default());
    let shared = leaked.clone();
    let mut cluster = Cluster::start_each(3, move |index, builder| {
        // With one voter, n1 stays the leader.
        let builder = builder.voters(1).schema(SCHEMA).shared(shared.clone()).job("old", INTERVAL, async |_| Ok(()));
        if index == 0 { builder } else { builder.leader_task("new", leak) }
    })
    .await;
    let writes = async |db: &Database| db.execute("INSERT INTO runs VALUES (NULL, '', 0)", ()).await;
    let running_on = async |cluster: &Cluster, members: &[usize]| {
        eventually("a follower runs the job, and the leader's status says so", async || {
            let name = status(cluster.member(0), "new").await.and_then(|job| job.member).ok_or("no member")?;
            let index = members.iter().find(|index| *cluster.member(**index).name() == name).ok_or("another member")?;
            let last = leaked.0.lock().unwrap().last().cloned();
            let (_, db) = last.filter(|(member, _)| member == name.as_str()).ok_or("it has not started")?;
            writes(&db).await.map(|_| (*index, db)).map_err(|_| "it cannot write")
        })
        .await
    };
    let (first, old) = running_on(&cluster, &[1, 2]).await;
    assert_eq!(status(cluster.member(first), "old").await.unwrap().member.as_ref(), Some(cluster.member(0).name()));

    cluster.partition(&[first]);
    let (second, _) = running_on(&cluster, &[3 - first]).await;
    cluster.heal();
    eventually("the former member is fenced", async || match writes(&old).await {
        Err(Error::Fenced { .. }) => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await;
    cluster.member_mut(second).stop().await;
    running_on(&cluster, &[first]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_starts_a_job_after_it_has_stopped_on_a_follower() {
    let cluster = Cluster::start_each(3, |index, builder| {
        let builder = builder.schema(SCHEMA).job("old", INTERVAL, async |_| Ok(()));
        if index == 0 { builder } else { builder.leader_task("note", note_slow_end) }
    })
    .await;
    cluster.member(0).client().transfer_leadership(cluster.member(0).name()).await.unwrap();
    let (name, _) = run_on(&cluster, 0, &[1, 2]).await;
    let next = if cluster.member(1).name().as_str() == name { 2 } else { 1 };
    cluster.member(next).client().transfer_leadership(cluster.member(next).name()).await.unwrap();
    run_on(&cluster, 0, &[next]).await;
    assert_eq!(OVERLAPS.load(Ordering::Relaxed), 0);
}

static RUNNING: AtomicUsize = AtomicUsize::new(0);
static OVERLAPS: AtomicUsize = AtomicUsize::new(0);

/// Counts the runs that begin before the previous one has returned.
async fn note_slow_end(state: State) -> Result<()> {
    OVERLAPS.fetch_add(RUNNING.fetch_add(1, Ordering::Relaxed), Ordering::Relaxed);
    let noted = note(state.clone()).await;
    state.cancelled().await;
    // Longer than a takeover takes.
    tokio::time::sleep(Duration::from_millis(200)).await;
    RUNNING.fetch_sub(1, Ordering::Relaxed);
    noted
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_serves_runs_the_jobs_while_an_upgrade_waits() {
    let installed = Arc::new(AtomicUsize::new(1));
    let release = installed.clone();
    let product = move |builder: Builder| {
        let schema = [SCHEMA[0], "CREATE TABLE second (a)"];
        builder.schema(schema[..release.load(Ordering::Relaxed)].to_vec()).job("note", INTERVAL, note)
    };
    let mut cluster = Cluster::start(3, product).await;
    installed.store(2, Ordering::Relaxed);
    for place in [0, 1] {
        cluster.member_mut(place).stop().await;
        cluster.member_mut(place).start().await;
    }
    let (_, generation) = run_on(&cluster, 2, &[2]).await;
    cluster.member_mut(2).stop().await;
    cluster.member_mut(2).start().await;
    for member in cluster.members() {
        member.app().ready(Duration::from_mins(1)).await.unwrap();
    }
    eventually("a member runs the job after the upgrade", async || {
        runs(cluster.member(0)).await.pop().filter(|last| last.1 > generation).ok_or("not yet")
    })
    .await;
}

#[derive(Default)]
struct Broken(AtomicBool);

async fn sometimes_fail(state: State) -> Result<()> {
    if state.shared::<Broken>().unwrap().0.load(Ordering::Relaxed) {
        return Err(microcluster::Error::internal("the mail server is down"));
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_shows_failing_jobs_on_every_member() {
    let broken = Arc::new(Broken::default());
    let shared = broken.clone();
    let product = move |builder: Builder| {
        builder
            .shared(shared.clone())
            .hook_timeout(Duration::from_millis(200))
            .job("mail", INTERVAL, sometimes_fail)
            .job("panic", INTERVAL, async |_| panic!("on purpose"))
            .job("endless", INTERVAL, async |_| std::future::pending().await)
    };
    let cluster = Cluster::start(2, product).await;
    let shows = async |job: &str, expected: Option<&str>| {
        for member in cluster.members() {
            eventually(&format!("{job} shows {expected:?}"), async || {
                let shown = status(member, job).await.filter(|job| job.ended_at.is_some()).ok_or("no status")?;
                match (&shown.error, expected) {
                    (None, None) => Ok(()),
                    (Some(error), Some(expected)) if error.contains(expected) && shown.failing_since.is_some() => {
                        Ok(())
                    }
                    _ => Err("not yet"),
                }
            })
            .await;
        }
    };
    shows("mail", None).await;
    broken.0.store(true, Ordering::Relaxed);
    shows("mail", Some("the mail server is down")).await;
    shows("panic", Some("it panicked: on purpose")).await;
    shows("endless", Some("took longer than 200ms")).await;
    broken.0.store(false, Ordering::Relaxed);
    shows("mail", None).await;
}

#[tokio::test]
async fn a_daemon_with_two_jobs_of_one_name_does_not_start() {
    let dir = tempfile::tempdir().unwrap();
    let builder = microcluster::Daemon::builder(dir.path()).job("a", INTERVAL, note).leader_task("a", note);
    let rejected = builder.start().await.map(drop).unwrap_err().to_string();
    assert!(rejected.contains("duplicate job \"a\""), "{rejected}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_task_that_keeps_running_after_a_failure_has_recovered() {
    let has_failed = Arc::new(AtomicBool::new(false));
    let fail_once = async |state: State| {
        if !state.shared::<AtomicBool>().unwrap().swap(true, Ordering::Relaxed) {
            return Err(microcluster::Error::internal("once"));
        }
        state.cancelled().await;
        Ok(())
    };
    let cluster =
        Cluster::start(1, move |builder| builder.shared(has_failed.clone()).leader_task("task", fail_once)).await;
    let db = cluster.member(0).state().database().unwrap();
    eventually("the failure is recorded and then cleared", async || {
        let sql = "SELECT count(*) FROM core_cluster_jobs WHERE error IS NULL AND failing_since IS NULL";
        let cleared: Option<i64> = db.query_row(Consistency::Local, sql, (), |row| row.get(0)).await.unwrap();
        (cleared == Some(1)).then_some(()).ok_or("not yet")
    })
    .await;
    let job = status(cluster.member(0), "task").await.unwrap();
    assert!(job.running_since.is_some() && job.error.is_none() && job.failing_since.is_none(), "{job:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_runner_that_was_paused_does_not_repeat_the_run_of_its_successor() {
    let runners = Arc::new(Mutex::new(Vec::new()));
    let noted = runners.clone();
    let mut cluster = Cluster::start(3, move |builder| {
        let noted = noted.clone();
        builder.persistent_job("report", Duration::from_secs(3), move |state: State| {
            noted.lock().unwrap().push(state.name().unwrap());
            std::future::ready(Ok(()))
        })
    })
    .await;
    let leader = cluster.leader().await;
    let paused = cluster.member(leader).name().clone();
    let runs_after = async |count: usize| {
        eventually("the job runs", async || (runners.lock().unwrap().len() > count).then_some(()).ok_or("not yet"))
            .await;
    };
    // Just after a run, so that the next one is far from due.
    let count = runners.lock().unwrap().len();
    runs_after(count).await;
    eventually("the job waits", async || {
        status(cluster.member(leader), "report").await.and_then(|job| job.due_at).ok_or("it is running")
    })
    .await;
    cluster.member_mut(leader).pause();
    let before = runners.lock().unwrap().len();
    runs_after(before).await;
    cluster.member_mut(leader).resume();
    runs_after(before + 1).await;
    assert!(!runners.lock().unwrap()[before..].contains(&paused), "{runners:?}");
}
