//! Releases that add, drop or change an SQL function, and the repair of the members that diverge.

use std::fs;

use cluster_tests::evolving::{Function, Release};
use cluster_tests::{Daemon, TestCluster, eventually, microctl, status_says};
use http::Method;

pub(super) const NAMES: [&str; 3] = ["c1", "c2", "c3"];
pub(super) const INSERT: &str = "INSERT INTO t VALUES (f(1))";
pub(super) const VERIFY: [&str; 2] = ["cluster", "verify"];

/// A release in which `f` adds this offset, or which lacks `f`.
pub(super) fn release(offset: Option<i64>) -> Release {
    let functions = offset.map(|offset| ("f".to_owned(), Function { offset, wording: 0 })).into_iter().collect();
    let version = offset.map_or(0, |offset| offset as u32 + 1);
    Release { version, functions, ..Release::of(&["CREATE TABLE t (a)"]) }
}

pub(super) async fn start(name: &str, offset: Option<i64>) -> Daemon {
    let mut daemon = Daemon::new(name);
    daemon.expect_faults();
    // For `only_once()`.
    daemon.environment("FUNCTION_MIGRATIONS", "true");
    install(&mut daemon, offset).await;
    daemon
}

pub(super) async fn install(daemon: &mut Daemon, offset: Option<i64>) {
    if daemon.is_running() {
        assert!(daemon.stop().await.success());
    }
    release(offset).install(daemon);
    daemon.start_again().await;
}

pub(super) async fn cluster(offsets: &[Option<i64>]) -> TestCluster {
    let mut cluster = TestCluster { members: vec![start(NAMES[0], offsets[0]).await] };
    cluster.members[0].bootstrap().await;
    for offset in &offsets[1..] {
        join(&mut cluster, *offset).await;
    }
    cluster.settled(&NAMES[..offsets.len()]).await;
    cluster
}

async fn join(cluster: &mut TestCluster, offset: Option<i64>) {
    let joiner = start(&format!("c{}", cluster.members.len() + 1), offset).await;
    joiner.join_retrying(&cluster.members[0].token(joiner.name()).await).await;
    cluster.members.push(joiner);
}

/// The sum of the rows, as soon as the member serves a linearizable read.
pub(super) async fn sum(member: &Daemon) -> i64 {
    let read = async || member.try_sql("SELECT coalesce(sum(a), 0) FROM t").await.map_err(|error| error.to_string());
    eventually("the member serves", read).await[0][0].as_i64().unwrap()
}

/// Stops all members with [`INSERT`] in their logs but not in their databases, as after a power loss.
pub(super) async fn stop_with_unapplied_write(cluster: &mut TestCluster) {
    keep_databases(cluster).await;
    cluster.any().sql(INSERT).await;
    // All logs must have it.
    for member in &cluster.members {
        sum(member).await;
    }
    return_to_kept_databases(cluster);
}

/// Restarts all members, and copies their databases meanwhile.
pub(super) async fn keep_databases(cluster: &mut TestCluster) {
    for member in &mut cluster.members {
        assert!(member.stop().await.success());
        fs::create_dir(member.dir().join("earlier")).unwrap();
        for file in fs::read_dir(member.dir().join("database/state")).unwrap().map(Result::unwrap) {
            fs::copy(file.path(), member.dir().join("earlier").join(file.file_name())).unwrap();
        }
    }
    cluster.start_all().await;
    cluster.settled(&NAMES[..cluster.members.len()]).await;
}

/// Kills all members, undoes what they have applied since [`keep_databases`], and installs a release without `f`.
pub(super) fn return_to_kept_databases(cluster: &mut TestCluster) {
    for member in &mut cluster.members {
        member.kill();
        fs::remove_dir_all(member.dir().join("database/state")).unwrap();
        fs::rename(member.dir().join("earlier"), member.dir().join("database/state")).unwrap();
        release(None).install(member);
    }
}

/// Logs a transaction with [`INSERT`] that succeeds in its first run, and then fails on every running member.
pub(super) async fn mark_all_members(cluster: &TestCluster) {
    for other in &cluster.members[1..] {
        other.sql_local("SELECT only_once()").await.unwrap();
    }
    let script = format!("{INSERT}; INSERT INTO t VALUES (only_once())");
    let client = cluster.members[0].client();
    client.query::<serde_json::Value>(Method::POST, "/1.0/transaction", &script).await.unwrap_err();
    let status = status_says(cluster.any(), "cluster repair --from c1").await;
    assert!(status.contains("acknowledged rows may be missing"), "{status}");
}

#[tokio::test]
async fn a_sole_member_exits_before_a_write_that_it_cannot_repeat_and_joiners_never_repeat_it() {
    let mut cluster = cluster(&[Some(0)]).await;
    stop_with_unapplied_write(&mut cluster).await;
    let member = &mut cluster.members[0];
    member.spawn();
    assert!(!member.ended().await.success());
    member.wait_for_log();
    assert!(member.log().contains("no such function: f"), "{}", member.log());
    for offset in [Some(0), None] {
        install(member, offset).await;
        assert_eq!(sum(member).await, 1);
    }
    join(&mut cluster, None).await;
    assert_eq!(sum(&cluster.members[1]).await, 1);
    assert!(!cluster.members[1].log().contains("has diverged"));
}

#[tokio::test]
async fn a_write_needs_a_function_on_all_members_and_one_that_has_dropped_it_is_rebuilt() {
    let mut cluster = cluster(&[Some(0), Some(0), None]).await;
    microctl(cluster.any(), &["cluster", "leader", "c1"]).await.done();
    let error = cluster.any().try_sql(INSERT).await.unwrap_err().to_string();
    assert!(error.contains("needs f, which the application does not declare on c3"), "{error}");

    install(&mut cluster.members[2], Some(0)).await;
    microctl(&cluster.members[2], &["waitready"]).await.done();
    cluster.members[2].kill();
    cluster.any().sql(INSERT).await;
    install(&mut cluster.members[2], None).await;
    assert_eq!(sum(&cluster.members[2]).await, 1, "it never serves without the row");
    let status = status_says(&cluster.members[0], "c3 was rebuilt because its data had diverged (in t)").await;
    assert!(status.contains("no such function: f") && status.contains("database.damaged"), "{status}");
    assert!(microctl(cluster.any(), &["events", "-f", "csv"]).await.done().contains("the data of c3 has diverged"));
    microctl(&cluster.members[1], &["cluster", "repair", "--dismiss"]).await.done();
    cluster.all_same(3).await;
    assert!(!status_says(&cluster.members[2], "is healthy").await.contains("diverged"));
}

#[tokio::test]
async fn a_member_that_differs_again_is_rebuilt_only_with_another_binary() {
    let mut cluster = cluster(&[Some(0), Some(0), Some(10)]).await;
    for expected in ["c3 was rebuilt because", "it differs again after a rebuild"] {
        cluster.settled(&NAMES).await;
        cluster.members[0].sql(INSERT).await;
        assert_eq!(microctl(&cluster.members[0], &VERIFY).await.code, Some(1));
        status_says(&cluster.members[0], expected).await;
    }
    let wrong = &mut cluster.members[2];
    assert_eq!(wrong.try_sql("SELECT * FROM t").await.unwrap_err().code(), Some(503));
    let file = wrong.dir().join("backup.tar.gz");
    assert!(microctl(wrong, &["backup", file.to_str().unwrap()]).await.failed().contains("differed"));
    install(wrong, Some(0)).await;
    assert_eq!(sum(wrong).await, 2);
    status_says(wrong, "database.damaged.3").await;
}

#[tokio::test]
async fn members_that_have_all_diverged_serve_until_an_operator_accepts_their_data() {
    let mut cluster = cluster(&[Some(0); 3]).await;
    mark_all_members(&cluster).await;
    for member in &cluster.members {
        assert_eq!(sum(member).await, 0);
    }
    cluster.any().sql("INSERT INTO t VALUES (5)").await;
    microctl(cluster.any(), &["backup", cluster.any().dir().join("backup.tar.gz").to_str().unwrap()]).await.done();
    join(&mut cluster, None).await;
    status_says(cluster.any(), "The data of c4 has diverged").await;
    assert_eq!(microctl(cluster.any(), &VERIFY).await.code, Some(1));
    let said = microctl(cluster.any(), &["cluster", "repair", "--yes", "--from", "c2"]).await.stderr;
    assert!(said.contains("acknowledged rows may be missing") && !said.contains("database.damaged"), "{said}");
    status_says(cluster.any(), "is healthy").await;
    assert!(cluster.members.iter().all(|member| !member.dir().join("database.damaged").exists()));
}

#[tokio::test]
async fn non_voters_replace_the_data_of_all_voters_only_if_an_operator_says_so() {
    let mut cluster = cluster(&[Some(0)]).await;
    microctl(cluster.any(), &["cluster", "settings", "--voters", "1"]).await.done();
    join(&mut cluster, Some(10)).await;
    join(&mut cluster, Some(10)).await;
    let voter = &cluster.members[0];
    voter.sql(INSERT).await;
    assert_eq!(microctl(voter, &VERIFY).await.code, Some(1));
    status_says(&cluster.members[2], "The last comparison found different data on c1 (in t), c2").await;
    assert!(microctl(voter, &["events", "-f", "csv"]).await.done().contains("replicas differ: c1, c2, c3"));
    assert_eq!(sum(voter).await, 1);
    microctl(voter, &["cluster", "repair", "--yes", "--from", "c2"]).await.done();
    assert_eq!(sum(voter).await, 11);
}
