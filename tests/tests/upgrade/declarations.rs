//! Members that declare different SQL functions: what operators see, which joiners are admitted, and absent members.

use cluster_tests::evolving::{Function, Release};
use cluster_tests::{Daemon, TestCluster, eventually, microctl, status_says};

use super::assert_has;

const CHECK: [&str; 3] = ["cluster", "upgrade", "--check"];
const WITHOUT_C3: [&str; 4] = ["cluster", "upgrade", "--without", "c3"];
const USE_F: &str = "INSERT INTO t VALUES (f(1))";

fn install(daemon: &mut Daemon, functions: &[&str]) {
    let functions = functions.iter().map(|name| ((*name).to_owned(), Function::default())).collect();
    Release { functions, ..Release::of(&["CREATE TABLE t (a)"]) }.install(daemon);
}

fn daemon(name: &str, functions: &[&str]) -> Daemon {
    let mut daemon = Daemon::new(name);
    install(&mut daemon, functions);
    daemon
}

async fn cluster(count: usize, functions: &[&str]) -> TestCluster {
    TestCluster::of((1..=count).map(|number| daemon(&format!("c{number}"), functions)).collect()).await
}

/// Restarts a member with other functions, and returns what `cluster upgrade --wait` prints there.
async fn restart(daemon: &mut Daemon, functions: &[&str]) -> String {
    if daemon.is_running() {
        assert!(daemon.stop().await.success());
    }
    install(daemon, functions);
    daemon.spawn();
    microctl(daemon, &["cluster", "upgrade", "--wait", "50s"]).await.done()
}

async fn rejection(member: &Daemon, sql: &str) -> String {
    member.try_sql(sql).await.unwrap_err().to_string()
}

#[tokio::test]
async fn a_joiner_is_rejected_only_for_a_function_that_the_schema_needs() {
    let cluster = cluster(1, &["f", "f/2", "g"]).await;
    let first = cluster.any();
    first.sql("CREATE INDEX by_f ON t (f(a)); CREATE VIEW v AS SELECT g(a) FROM t").await;
    let mut joiner = Daemon::new("c2");
    let (token, address) = (first.token(joiner.name()).await, joiner.address().to_string());
    let init = ["init", "c2", &address, "--token", token.expose()];
    for (functions, lacking) in [(&["g"][..], "f,"), (&["f/2", "g"][..], "f with 1 argument,")] {
        install(&mut joiner, functions);
        joiner.start_again().await;
        assert_has(&microctl(&joiner, &init).await.failed(), &["does not declare", lacking, "the index by_f needs"]);
        first.sql("INSERT INTO t VALUES (g(1))").await;
        microctl(first, &CHECK).await.done();
        assert!(joiner.stop().await.success());
    }

    install(&mut joiner, &["f"]);
    joiner.start_again().await;
    let joined = microctl(&joiner, &init).await;
    assert_eq!(joined.code, Some(0), "{joined:?}");
    let lost = ["g is declared on c1 but not on c2", "f with 2 arguments is declared on c1 but not on c2"];
    assert_has(&joined.stderr, &lost);
    first.sql(USE_F).await;
    assert_has(&rejection(first, "INSERT INTO t VALUES (g(1))").await, &["needs g", "`microctl cluster upgrade`"]);
    assert_eq!(microctl(first, &CHECK).await.code, Some(1));
    assert_has(&microctl(first, &["status", "--check"]).await.done(), &lost);

    // Writes have lost those functions already.
    let mut third = daemon("c3", &["f"]);
    third.start_again().await;
    let (token, address) = (first.token(third.name()).await, third.address().to_string());
    let joined = microctl(&third, &["init", "c3", &address, "--token", token.expose()]).await;
    assert!(joined.code == Some(0) && !joined.stderr.contains("is declared on"), "{joined:?}");
}

#[tokio::test]
async fn a_new_overload_waits_for_all_members_and_the_old_one_does_not() {
    const USE_OVERLOAD: &str = "INSERT INTO t VALUES (f(1, 2))";
    let mut cluster = cluster(2, &["f"]).await;
    cluster.any().sql("CREATE INDEX by_f ON t (f(a))").await;
    let printed = restart(&mut cluster.members[0], &["f", "f/2"]).await;
    assert_has(&printed, &["f with 2 arguments is declared on c1 but not on c2", "fewer functions"]);
    let first = &cluster.members[0];
    eventually("c1 leads", async || {
        microctl(first, &["cluster", "leader", "c1"]).await.code.filter(|it| *it == 0).ok_or("no")
    })
    .await;
    first.sql(USE_F).await;
    for sql in [USE_OVERLOAD, "CREATE TRIGGER later AFTER DELETE ON t BEGIN SELECT f(1, 2); END"] {
        assert_has(&rejection(first, sql).await, &["needs f with 2 arguments", "declare on c2"]);
    }
    assert_eq!(microctl(first, &CHECK).await.code, Some(1));

    assert_has(&restart(&mut cluster.members[1], &["f", "f/2"]).await, &["No upgrade is in progress"]);
    cluster.any().sql(USE_OVERLOAD).await;
    assert!(!status_says(cluster.any(), "healthy").await.contains("is declared on"));
    cluster.all_same(2).await;
}

#[tokio::test]
async fn a_member_that_is_down_can_be_left_out_until_it_returns() {
    let mut cluster = cluster(3, &[]).await;
    let (late, others) = cluster.members.split_last_mut().unwrap();
    late.expect_faults();
    assert!(late.stop().await.success());
    assert_has(&microctl(&others[0], &WITHOUT_C3).await.failed(), &["no upgrade waits for c3"]);
    restart(&mut others[0], &["f"]).await;
    let advice = "`microctl cluster upgrade --without c3`";
    assert_has(&restart(&mut others[1], &["f"]).await, &["c3 is unreachable and blocks", advice]);
    let first = &others[0];
    status_says(first, advice).await;
    assert_eq!(microctl(first, &CHECK).await.code, Some(1));
    assert_has(&rejection(first, USE_F).await, &["declare on c3"]);
    for _ in 0..2 {
        assert_has(&microctl(first, &WITHOUT_C3).await.done(), &["left out", "No upgrade is in progress"]);
    }
    first.sql(USE_F).await;
    microctl(first, &["cluster", "upgrade", "--wait", "50s", "--require-quorum"]).await.done();

    // With the old release, it counts again, and needs a rebuild for the write that it has missed.
    late.spawn();
    status_says(first, "c3 was rebuilt because").await;
    assert_has(&microctl(first, &["status"]).await.done(), &["f is declared on c1, c2 but not on c3"]);
    assert_has(&microctl(first, &WITHOUT_C3).await.failed(), &["c3 is responding"]);
    assert_has(&restart(late, &["f"]).await, &["No upgrade is in progress"]);
    late.sql(USE_F).await;
    cluster.all_same(3).await;
}

/// The member does not restart, as behind a network partition.
#[tokio::test]
async fn the_setting_leaves_a_silent_member_out_and_it_counts_again_when_it_responds() {
    let mut cluster = cluster(3, &[]).await;
    for member in &mut cluster.members[..2] {
        restart(member, &["f"]).await;
    }
    let (first, silent) = (&cluster.members[0], &cluster.members[2]);
    microctl(first, &["cluster", "settings", "--upgrade-without-after", "1s"]).await.done();
    silent.suspend().await;
    let differences =
        async || Ok::<_, microcluster_client::Error>(first.client().daemon_status().await?.declaration_differences);
    let wait_for = async |count: usize| {
        eventually("the differences change", async || match differences().await {
            Ok(found) if found.len() == count => Ok(()),
            other => Err(format!("{other:?}")),
        })
        .await;
    };
    wait_for(0).await;
    silent.resume();
    wait_for(1).await;
}
