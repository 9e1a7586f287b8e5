//! Serving requests in a mixed-version cluster.

use cluster_tests::{DEADLINE, Daemon, TestCluster, eventually, microctl};
use http::Method;
use microcluster_client::{Change, Empty, Error};
use serde_json::json;

use crate::upgrade::{assert_has, cluster_of, daemon_of, install, restart};

async fn add_note(member: &Daemon, id: u64) {
    member.client().query::<Empty>(Method::PUT, &format!("/1.0/notes/{id}"), ()).await.unwrap();
}

async fn count(member: &Daemon, path: &str) -> Result<u64, Error> {
    member.client().query(Method::GET, path, ()).await
}

/// The row of the change after a number.
async fn row_after(member: &Daemon, number: i64) -> String {
    let mut changes = member.client().follow::<Change>("/1.0/changes/notes", Some(number)).await.unwrap();
    tokio::time::timeout(DEADLINE, changes.next()).await.unwrap().unwrap().row.unwrap().get().to_owned()
}

async fn newest_change(member: &Daemon) -> i64 {
    let rows = eventually("the member serves", async || member.try_sql("SELECT max(number) FROM feed_notes").await);
    rows.await[0][0].as_i64().unwrap()
}

#[tokio::test]
async fn what_is_new_comes_when_all_members_have_it() {
    let mut cluster = cluster_of(3, 1).await;
    let printed = restart(&mut cluster.members[1], 2).await;
    assert_has(&printed, &["An upgrade is in progress", "Next: install the new version on", "1.0", "2.0"]);
    let upgraded = &cluster.members[1];
    add_note(upgraded, 1).await;
    assert_eq!(row_after(upgraded, 0).await, r#"{"id":1,"draft":null}"#);
    for path in ["/1.0/tags", "/1.0/tags/count", "/1.0/changes/tags"] {
        let rejected = count(upgraded, path).await.unwrap_err();
        assert_eq!(rejected.code(), Some(503), "{path}: {rejected}");
        assert_has(
            &rejected.to_string(),
            &["is not available until the cluster is upgraded", "not upgraded yet: c1, c3"],
        );
    }
    let has_tags = async |member: &Daemon| member.client().status().await.unwrap().extensions.contains(&"tags".into());
    assert!(!has_tags(upgraded).await);
    assert_eq!(count(upgraded, "/1.0/labels/version").await.unwrap(), 0);
    for member in [upgraded, &cluster.members[0]] {
        assert_has(&microctl(member, &["status"]).await.done(), &["The upgrade waits for c1, c3", "3 online"]);
    }

    restart(&mut cluster.members[0], 2).await;
    assert_has(&restart(&mut cluster.members[2], 2).await, &["No upgrade is in progress", "schema 2"]);
    for member in &cluster.members {
        assert_eq!(count(member, "/1.0/tags").await.unwrap(), 0, "at once on every member");
        assert!(has_tags(member).await);
        assert_eq!(count(member, "/1.0/labels/version").await.unwrap(), 1);
    }
    add_note(&cluster.members[1], 2).await;
    assert_eq!(row_after(&cluster.members[1], 1).await, r#"{"id":2,"draft":null,"author":"author 2"}"#);
}

#[tokio::test]
async fn both_versions_join_during_an_upgrade() {
    let mut cluster = cluster_of(2, 1).await;
    restart(&mut cluster.members[1], 2).await;
    for (name, release) in [("c3", 2), ("c4", 1), ("c5", 3)] {
        let mut joiner = daemon_of(name, release);
        joiner.start_again().await;
        let joined = joiner.join(&cluster.any().token(joiner.name()).await).await;
        if release == 3 {
            assert_has(&joined.unwrap_err().to_string(), &["the schema version of the joining daemon is 3"]);
            continue;
        }
        joined.unwrap();
        add_note(&joiner, release.into()).await;
        cluster.members.push(joiner);
    }
    assert_has(&restart(&mut cluster.members[0], 2).await, &["Next: install the new version on c4"]);
    assert_has(&restart(&mut cluster.members[3], 2).await, &["No upgrade is in progress"]);
    cluster.all_same(4).await;
}

/// The third release drops a column that the triggers name, and then fails.
#[tokio::test]
async fn members_and_feeds_serve_while_an_update_fails() {
    let mut cluster = cluster_of(2, 2).await;
    cluster.any().sql("INSERT INTO notes (id, author) VALUES (1, 'ann'), (2, 'ann')").await;
    restart(&mut cluster.members[0], 3).await;
    let last = &mut cluster.members[1];
    assert!(last.stop().await.success());
    install(last, 3);
    last.start_again().await;
    for member in &cluster.members {
        let waited = microctl(member, &["cluster", "upgrade", "--wait", "50s"]).await;
        assert_eq!(waited.code, Some(1), "{waited:?}");
        assert_has(&waited.stderr, &["UNIQUE constraint failed"]);
    }
    add_note(&cluster.members[1], 3).await;
    assert_has(&row_after(&cluster.members[0], 2).await, &[r#""id":3,"draft":null"#]);

    cluster.any().sql("DELETE FROM notes WHERE id = 2").await;
    eventually("the update is applied", async || {
        let report = cluster.any().client().upgrade_report().await.map_err(|e| e.to_string())?;
        report.is_complete.then_some(()).ok_or_else(|| format!("{report:?}"))
    })
    .await;
    let newest = newest_change(cluster.any()).await;
    add_note(&cluster.members[0], 4).await;
    assert_eq!(row_after(&cluster.members[0], newest).await, r#"{"id":4,"author":"author 4"}"#);

    // The triggers for what a function has changed come in a log entry of their own.
    for member in &mut cluster.members {
        restart(member, 4).await;
    }
    let newest = newest_change(&cluster.members[1]).await;
    add_note(&cluster.members[1], 5).await;
    assert_has(&row_after(&cluster.members[1], newest).await, &[r#""title":null"#]);
}

#[tokio::test]
async fn a_new_sqlite_serves_if_the_product_says_so_and_otherwise_the_pause_is_announced() {
    let mut cluster = TestCluster::of(["c1", "c2", "c3"].map(Daemon::steppable).into()).await;
    cluster.any().sql("CREATE TABLE t (a UNIQUE)").await;
    let restart = async |member: &mut Daemon, further: &[&str]| {
        assert!(member.stop().await.success());
        member.arguments(["--sqlite-version", "9001000"].iter().chain(further).copied());
        member.spawn();
        microctl(member, &["cluster", "upgrade", "--wait", "50s"]).await.done()
    };
    let printed = restart(&mut cluster.members[0], &[]).await;
    assert_has(&printed, &["SQLite 9.1.0", "Upgraded members wait.", "until the members have compared their rows"]);
    eventually("waitready says for whom the member waits", async || {
        let said = microctl(&cluster.members[0], &["waitready", "-t", "2"]).await.stderr;
        if said.contains("ready once these members are also upgraded: c2, c3") { Ok(()) } else { Err(said) }
    })
    .await;
    for member in &mut cluster.members {
        let printed = restart(member, &["--serves-sqlite-since", "3000000"]).await;
        assert!(!printed.contains("Upgraded members wait"), "{printed}");
        member.sql(&format!("INSERT INTO t VALUES ('{}')", member.name())).await;
    }
    microctl(cluster.any(), &["cluster", "upgrade", "--check"]).await.done();
    assert_eq!(cluster.any().sql("SELECT count(*) FROM t").await, [[json!(3)]]);
    cluster.all_same(3).await;
}

#[tokio::test]
async fn the_status_says_when_no_member_serves() {
    let mut cluster = TestCluster::of(["c1", "c2", "c3"].map(Daemon::steppable).into()).await;
    for member in &mut cluster.members[..2] {
        assert!(member.stop().await.success());
        member.arguments(["--sqlite-version", "9001000"]);
        member.spawn();
        microctl(member, &["cluster", "upgrade", "--wait", "50s"]).await.done();
    }
    let says = async |member: &Daemon, parts: &[&str]| {
        let status = microctl(member, &["status"]).await.done();
        if parts.iter().all(|part| status.contains(part)) { Ok(status) } else { Err(status) }
    };
    let parts = ["The cluster is available", "This member serves no requests"];
    eventually("c3 serves", async || says(&cluster.members[0], &parts).await).await;

    assert!(cluster.members[2].stop().await.success());
    let parts = ["No member can serve", "c3 is unreachable. Start it with the new version."];
    let status = eventually("no member serves", async || says(&cluster.members[0], &parts).await).await;
    assert!(!status.contains("remove"), "{status}");
}
