//! A member job keeps a file on every member in step with the database, and explains its programmer's mistakes.

use std::fs;
use std::io::Cursor;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use cluster_tests::{Finished, finished, microctl_command};
use microcluster::db::Consistency;
use microcluster::testing::{Cluster, Member, address_free, eventually};
use microcluster::{Builder, Daemon, Error, Result, State};

const HOSTS: &str = "CREATE TABLE hosts (name TEXT PRIMARY KEY) STRICT";
/// So long that only changes cause runs.
pub(super) const NEVER: Duration = Duration::from_hours(30 * 24);
pub(super) const DEADLINE: Duration = Duration::from_mins(1);

fn product(builder: Builder) -> Builder {
    builder.schema([HOSTS]).member_job("hosts", ["hosts"], NEVER, render)
}

async fn render(state: State) -> Result<()> {
    let sql = "SELECT name FROM hosts ORDER BY name";
    let hosts: Vec<String> = state.database()?.query_as(Consistency::Local, sql, ()).await?;
    let peers: Vec<_> = state.trusted_members().iter().map(|member| member.address.to_string()).collect();
    fs::write(state.state_dir().join("peers"), peers.join(" ")).unwrap();
    let draft = state.state_dir().join("draft");
    fs::write(&draft, hosts.join(" ")).map_err(|error| Error::internal("cannot write").caused_by(error))?;
    fs::rename(draft, state.state_dir().join("hosts")).unwrap();
    Ok(())
}

pub(super) async fn add(member: &Member, host: &str) {
    member.state().database().unwrap().execute("INSERT INTO hosts VALUES (?1)", (host,)).await.unwrap();
}

pub(super) fn read(member: &Member, file: &str) -> String {
    fs::read_to_string(member.dir().join(file)).unwrap_or_default()
}

/// Does not call `wait_for_job`, which would request a run.
async fn converges(cluster: &Cluster, hosts: &str) {
    eventually(&format!("all members have {hosts:?}"), async || {
        let peers: Vec<_> = cluster.members().filter_map(|it| Some(it.state().address()?.to_string())).collect();
        let files: Vec<_> = cluster.members().map(|member| (read(member, "hosts"), read(member, "peers"))).collect();
        files.iter().all(|it| it.0 == hosts && it.1 == peers.join(" ")).then_some(()).ok_or(format!("{files:?}"))
    })
    .await;
}

pub(super) async fn statuses(member: &Member, job: &str, timeout: Duration) -> Vec<u16> {
    let results = member.state().wait_for_job(job, timeout).await;
    results.into_iter().map(|(_, result)| result.map_or_else(|error| error.status().as_u16(), |()| 200)).collect()
}

async fn check(member: &Member) -> Finished {
    finished(microctl_command().arg("--state-dir").arg(member.dir()).args(["status", "--check"])).await
}

pub(super) async fn reports(member: &Member, task: &str, text: &str) {
    eventually(&format!("{task} reports {text:?}"), async || {
        let tasks = member.client().daemon_status().await.unwrap().tasks;
        tasks.get(task).filter(|task| task.last_error.contains(text)).map(drop).ok_or(format!("{tasks:?}"))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_converges_through_the_life_of_a_cluster() {
    let is_upgraded = Arc::new(AtomicBool::new(false));
    let release = is_upgraded.clone();
    let mut cluster = Cluster::start(2, move |builder| match release.load(Ordering::SeqCst) {
        false => product(builder),
        true => {
            let migration = "CREATE TABLE zones (name TEXT); INSERT INTO hosts VALUES ('new')";
            builder.schema([HOSTS, migration]).member_job("hosts", ["hosts", "zones"], NEVER, render)
        }
    })
    .await;
    add(cluster.member(0), "a").await;
    converges(&cluster, "a").await;

    // A join.
    cluster.add().await;
    converges(&cluster, "a").await;
    let (mut chunks, mut backup) = (cluster.member(0).client().backup(false).await.unwrap(), Vec::new());
    while let Some(chunk) = chunks.next().await {
        backup.extend_from_slice(&chunk.unwrap());
    }

    // Downtime.
    cluster.member_mut(2).kill();
    add(cluster.member(1), "b").await;
    assert_eq!(statuses(cluster.member(1), "hosts", DEADLINE).await, [200, 200, 503]);
    cluster.member_mut(2).start().await;
    converges(&cluster, "a b").await;

    // An address change.
    cluster.member(2).client().set_address(address_free()).await.unwrap();
    converges(&cluster, "a b").await;
    add(cluster.member(0), "c").await;
    converges(&cluster, "a b c").await;

    // A rebuild.
    cluster.member_mut(1).stop().await;
    fs::remove_dir_all(cluster.member(1).dir().join("database/log")).unwrap();
    add(cluster.member(0), "d").await;
    cluster.member_mut(1).start().await;
    converges(&cluster, "a b c d").await;

    // A restore.
    cluster.member(0).client().restore(Cursor::new(backup), false).await.unwrap();
    converges(&cluster, "a").await;

    // An upgrade.
    is_upgraded.store(true, Ordering::SeqCst);
    for index in 0..3 {
        cluster.member_mut(index).stop().await;
        cluster.member_mut(index).start().await;
    }
    converges(&cluster, "a new").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_caller_and_every_status_learn_the_result_of_each_member() {
    let describe = |index, builder: Builder| if index < 2 { product(builder) } else { builder.schema([HOSTS]) };
    let cluster = Cluster::start_each(3, describe).await;
    for (caller, host) in cluster.members().zip(["a", "b", "c"]) {
        add(caller, host).await;
        assert_eq!(statuses(caller, "hosts", Duration::MAX).await, [200, 200, 404]);
        assert!(cluster.members().take(2).all(|member| read(member, "hosts").ends_with(host)));
    }
    assert_eq!(statuses(cluster.member(0), "typo", DEADLINE).await, [404; 3]);

    let obstacle = cluster.member(1).dir().join("draft");
    eventually("no run is writing the draft", async || fs::create_dir(&obstacle)).await;
    add(cluster.member(0), "d").await;
    let error = cluster.member(0).state().wait_for_job("hosts", DEADLINE).await.remove(1).1.unwrap_err();
    assert_eq!(error.message(), "the member job \"hosts\" failed on n2: cannot write");
    for member in cluster.members() {
        let Finished { code, stdout, .. } = check(member).await;
        let problem = "\"member job hosts\" is failing on n2: cannot write: Is a directory";
        assert!(code == Some(1) && stdout.contains(problem), "{stdout}");
    }
    fs::remove_dir(obstacle).unwrap();
    eventually("a retry succeeds", async || {
        let Finished { code, stdout, .. } = check(cluster.member(2)).await;
        if code == Some(0) { Ok(()) } else { Err(stdout) }
    })
    .await;
    assert_eq!(read(cluster.member(1), "hosts"), "a b c d");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wait_covers_the_writes_of_other_members() {
    let mut cluster = Cluster::start(3, product).await;
    let leader = cluster.leader().await;
    let follower = (leader + 1) % 3;
    for host in (10..30).map(|number| number.to_string()) {
        add(cluster.member(leader), &host).await;
        assert_eq!(statuses(cluster.member(follower), "hosts", DEADLINE).await, [200; 3]);
        assert!(cluster.members().all(|member| read(member, "hosts").ends_with(&host)), "a file lacks {host}");
    }
    cluster.partition(&[follower]);
    add(cluster.member(leader), "unseen").await;
    let isolated = statuses(cluster.member(follower), "hosts", Duration::from_millis(300)).await;
    assert!(isolated == [503; 3] || isolated == [504; 3], "{isolated:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn periodic_runs_do_not_write_to_the_log() {
    static RUNS: AtomicUsize = AtomicUsize::new(0);
    let count = async |_| {
        RUNS.fetch_add(1, Ordering::SeqCst);
        Ok(())
    };
    let cluster = Cluster::start(1, move |builder| {
        builder.heartbeat_interval(DEADLINE).member_job("count", [""; 0], Duration::from_millis(10), count)
    })
    .await;
    let database = cluster.member(0).state().database().unwrap();
    let (index, runs) = (database.seen_index(), RUNS.load(Ordering::SeqCst));
    eventually("50 runs", async || (RUNS.load(Ordering::SeqCst) >= runs + 50).then_some(()).ok_or("too few")).await;
    // A new leader writes a few entries of its own.
    assert!(database.seen_index() < index + 10);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_job_pauses_between_changes_unless_a_caller_waits() {
    static RUNS: AtomicUsize = AtomicUsize::new(0);
    let slow = async |state| {
        RUNS.fetch_add(1, Ordering::SeqCst);
        tokio::time::sleep(Duration::from_millis(40)).await;
        render(state).await
    };
    let describe = move |builder: Builder| builder.schema([HOSTS]).member_job("hosts", ["hosts"], NEVER, slow);
    let cluster = Cluster::start(1, describe).await;
    let member = cluster.member(0);
    let started_at = Instant::now();
    for host in 10..20 {
        add(member, &host.to_string()).await;
        assert_eq!(statuses(member, "hosts", DEADLINE).await, [200]);
    }
    assert!(started_at.elapsed() < Duration::from_secs(20), "the callers have waited for pauses");

    let (runs_before, started_at) = (RUNS.load(Ordering::SeqCst), Instant::now());
    for host in 20..30 {
        add(member, &host.to_string()).await;
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    let runs = RUNS.load(Ordering::SeqCst) - runs_before;
    assert!(runs as u64 <= 3 + started_at.elapsed().as_secs() / 4, "{runs} runs");
    converges(&cluster, &Vec::from_iter((10..30).map(|host| host.to_string())).join(" ")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn mistakes_in_a_job_are_reported() {
    let mut cluster = Cluster::start(2, |builder| {
        builder
            .schema([HOSTS])
            .member_job("typo", ["HOSTS", "hots"], NEVER, render)
            .member_job("panic", [""; 0], NEVER, async |_| panic!("on purpose"))
            .member_job("wait", [""; 0], NEVER, async |state| state.wait_for_job("wait", NEVER).await.remove(0).1)
            .member_job("loop", ["hosts"], NEVER, async |state| {
                state.database()?.execute("REPLACE INTO hosts VALUES ('a')", ()).await?;
                Ok(())
            })
            .member_job("hang", [""; 0], NEVER, async |state| {
                state.cancelled().await;
                fs::write(state.state_dir().join("hang"), "cancelled").unwrap();
                Ok(())
            })
    })
    .await;
    for member in cluster.members() {
        reports(member, "member job typo", "\"hots\", which is not a table").await;
        reports(member, "member job panic", "it panicked: on purpose").await;
        reports(member, "member job wait", "cannot wait for itself").await;
        reports(member, "member job loop", "triggers itself").await;
    }
    assert_eq!(statuses(cluster.member(0), "hang", Duration::from_millis(50)).await, [504; 2]);
    assert_eq!(statuses(cluster.add_uninitialised().await, "hang", DEADLINE).await, [503]);
    cluster.member_mut(1).stop().await;
    assert_eq!(read(cluster.member(1), "hang"), "cancelled");
}

#[tokio::test]
async fn an_invalid_job_is_rejected_at_the_start() {
    let dir = tempfile::tempdir().unwrap();
    let builder = || product(Daemon::builder(dir.path()));
    for (builder, expected) in [
        (builder().member_job("hosts", ["hosts"], NEVER, render), "duplicate job \"hosts\""),
        (builder().job("hosts", NEVER, render), "duplicate job \"hosts\""),
        (builder().member_job("a b", ["hosts"], NEVER, render), "not a valid job name"),
        (builder().member_job("a", ["hosts"], Duration::ZERO, render), "interval of 0ns"),
    ] {
        let error = builder.start().await.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}
