//! Clock skew between members, and joins that fail because of it.

use std::time::Duration;

use cluster_tests::evolving::Release;
use cluster_tests::machine::{Machine, Setting};
use cluster_tests::{Daemon, Fixtures, TestCluster, eventually, microctl};
use http::Method;
use microcluster_client::{TicketRequest, Timestamp, TokenRequest, UserRequest};

const INSERT_TIME: &str = "INSERT INTO t VALUES (unixepoch())";

/// Waits until every member reports the expected clock differences, in the order of the members.
async fn wait_for_clocks(cluster: &TestCluster, is_expected: impl Fn(&[Option<i64>]) -> bool) {
    for member in &cluster.members {
        eventually(&format!("{} reports the clock differences", member.name()), async || {
            let members = member.client().cluster_members().await.map_err(|e| e.to_string())?;
            let clocks: Vec<_> = members.iter().map(|member| member.clock_ahead_ms).collect();
            is_expected(&clocks).then_some(()).ok_or_else(|| format!("{clocks:?}"))
        })
        .await;
    }
}

#[tokio::test]
async fn a_wrong_clock_is_logged_once_and_reported_until_it_is_right() {
    let mut cluster = TestCluster::start(3).await;
    wait_for_clocks(&cluster, |clocks| clocks == [None; 3]).await;
    let wrong = cluster.follower().await;
    let name = cluster.members[wrong].name().to_string();
    let restart = async |daemon: &mut Daemon, seconds| {
        assert_eq!(daemon.stop().await.code(), Some(0));
        Machine::under(daemon).set(Setting::ClockAhead, seconds);
        daemon.start_again().await;
    };
    restart(&mut cluster.members[wrong], -3600).await;
    wait_for_clocks(&cluster, |clocks| {
        let is_right = |index: usize, ahead: Option<i64>| match ahead {
            Some(ahead) => index == wrong && (-3_605_000..-3_595_000).contains(&ahead),
            None => index != wrong,
        };
        clocks.len() == 3 && clocks.iter().enumerate().all(|(index, ahead)| is_right(index, *ahead))
    })
    .await;
    let warning = format!("the clock of {name} is 3600 s behind");
    let warnings = |text: &str| cluster.members.iter().map(|member| member.log().matches(text).count()).sum::<usize>();
    eventually("the leader warns of the clock", async || {
        (warnings(&warning) > 0).then_some(()).ok_or("no member has warned")
    })
    .await;
    let listed = microctl(&cluster.members[0], &["cluster", "list"]).await;
    assert!(listed.stderr.contains(&warning), "{listed:?}");
    let detail = microctl(&cluster.members[0], &["cluster", "show", &name, "-f", "csv"]).await.done();
    assert!(detail.contains("clock,3600 s behind"), "{detail}");
    // By now the leader has compared the clocks many times.
    assert_eq!(warnings(&warning), 1, "the leader warns once");

    restart(&mut cluster.members[wrong], 0).await;
    wait_for_clocks(&cluster, |clocks| clocks == [None; 3]).await;
    let is_logged = |text: &str| cluster.members.iter().any(|member| member.log().contains(text));
    let right = format!("the clock of {name} is correct again");
    eventually("the leader logs that the clock is right", async || {
        is_logged(&right).then_some(()).ok_or("no member has logged it")
    })
    .await;
}

#[tokio::test]
async fn the_first_transaction_of_a_joiner_or_a_restarted_member_has_the_cluster_time() {
    let release = Release::of(&["CREATE TABLE t (a)"]);
    let mut daemons = ["c1", "c2", "c3", "c4"].map(Daemon::new);
    daemons.iter_mut().for_each(|daemon| release.install(daemon));
    Machine::under(&mut daemons[3]).set(Setting::ClockAhead, 7_200);
    for daemon in &mut daemons {
        daemon.start_again().await;
    }
    daemons[0].bootstrap().await;
    for joiner in &daemons[1..] {
        joiner.join_retrying(&daemons[0].token(joiner.name()).await).await;
    }
    for is_restarted in [false, true] {
        if is_restarted {
            daemons[3].kill();
            daemons[3].spawn();
        }
        let client = daemons[3].client();
        let insert = || client.query::<serde_json::Value>(Method::POST, "/1.0/transaction", INSERT_TIME);
        eventually("the member runs a transaction", async || insert().await).await;
        let ahead = daemons[0].sql("SELECT max(a) - unixepoch() FROM t").await[0][0].as_i64().unwrap();
        assert!(ahead < 60, "{ahead} s ahead; restarted: {is_restarted}");
    }
}

/// One member is two years ahead, and one is two years behind. What they do counts as if their clocks were right.
#[tokio::test]
async fn wrong_clocks_delete_nothing_and_date_nothing() {
    const DAY: Duration = Duration::from_hours(24);
    const YEARS: i64 = 2 * 365 * 86_400;
    let mut cluster = TestCluster::start(3).await;
    let right = cluster.leader().await;
    let wrong = [1, 2].map(|step| (right + step) % 3);
    let request = |name: &str| UserRequest::token(name.parse().unwrap()).groups(["viewers".parse().unwrap()]);
    let token = cluster.members[right].client().add_user(&request("prometheus")).await.unwrap();
    for (index, seconds) in wrong.into_iter().zip([YEARS, -YEARS]) {
        let daemon = &mut cluster.members[index];
        assert_eq!(daemon.stop().await.code(), Some(0));
        Machine::under(daemon).set(Setting::ClockAhead, seconds);
        daemon.arguments(["--backup-every", "2s", "--backup-keep", "1"]);
        daemon.start_again().await;
        eventually("the member knows the right time", async || {
            let user = daemon.anonymous().bearer(token.clone());
            user.cluster_members().await.map(drop)?;
            Ok::<_, microcluster_client::Error>(())
        })
        .await;
        let until_agreed = async || {
            let log = daemon.log();
            log.contains("using the cluster time").then_some(()).ok_or("it has not compared the clocks")
        };
        eventually("the member corrects its time", until_agreed).await;
    }
    cluster.settled(&["c1", "c2", "c3"]).await;
    let now = Timestamp::now();
    let is_soon = |time: Timestamp, days: u32| {
        let [earliest, latest] = [days - 1, days + 1].map(|days| now.checked_add(DAY * days).unwrap());
        earliest < time && time < latest
    };
    for index in wrong {
        let daemon = &cluster.members[index];
        let client = daemon.client();
        client.add_user(&request("ci")).await.unwrap();
        let join = TokenRequest { name: format!("n{index}").parse().unwrap(), expire_after: Some(DAY * 3) };
        client.add_token(&join).await.unwrap();
        let users = client.users().await.unwrap();
        let credentials: Vec<_> = users.iter().flat_map(|user| &user.credentials).collect();
        assert!(users.iter().all(|user| !user.credentials.is_empty()), "{users:?}");
        assert!(credentials.iter().all(|credential| is_soon(credential.expires_at, 30)), "{users:?}");
        let tokens = client.tokens().await.unwrap();
        assert!(tokens.iter().any(|token| token.name == join.name), "{tokens:?}");
        assert!(tokens.iter().all(|token| is_soon(token.expires_at, 3)), "{tokens:?}");
        let ticket = TicketRequest::new(format!("t{index}").parse().unwrap()).expire_after(DAY * 3);
        client.add_ticket(&ticket).await.unwrap();
        assert!(client.tickets().await.unwrap().iter().all(|ticket| is_soon(ticket.expires_at, 3)));
        eventually("the member has a backup of today", async || {
            let backups = client.daemon_status().await.map_err(|e| e.to_string())?.backups.unwrap_or_default();
            let today = now.checked_add(DAY).unwrap().unix_seconds();
            let is_of_today = backups.newest.is_some_and(|at| (today - 2 * 86_400..today).contains(&at.unix_seconds()));
            (is_of_today && backups.error.is_none()).then_some(()).ok_or(format!("{backups:?}"))
        })
        .await;
    }
    assert_eq!(cluster.members[right].client().tickets().await.unwrap().len(), 2);
    let events = cluster.members[right].client().newest_events(100).await.unwrap();
    assert!(events.iter().all(|event| now.since(event.at).is_none_or(|age| age < DAY)), "{events:?}");
    cluster.any().sql("CREATE TABLE t (at)").await;
    // Now one of the other two leads.
    assert_eq!(cluster.members[right].stop().await.code(), Some(0));
    let daemon = &cluster.members[wrong[0]];
    eventually("the others have a leader", async || daemon.try_sql("INSERT INTO t VALUES (unixepoch())").await).await;
    let at = daemon.sql("SELECT max(at) FROM t").await[0][0].as_i64().unwrap();
    assert!((at - now.unix_seconds()).abs() < 86_400, "{at}");
}

/// A renewal with that clock would cut off all clients.
#[tokio::test]
async fn a_certificate_that_is_not_valid_yet_points_to_the_clock() {
    let mut cluster = TestCluster::start(1).await;
    let daemon = &mut cluster.members[0];
    daemon.kill();
    let machine = Machine::under(daemon);
    machine.set(Setting::ClockAhead, -12 * 365 * 86_400);
    daemon.start_again().await;
    let said = cluster_tests::status_says(daemon, "The certificate cluster cannot be used yet").await;
    assert!(said.contains("Check the clock of c1 first") && !said.contains("To replace it"), "{said}");
    machine.set(Setting::ClockAhead, 0);
    cluster_tests::status_says(daemon, "The cluster is healthy").await;
}

/// Cluster time stays wrong without a quorum. If the advice remained, its next step would be a new certificate.
#[tokio::test]
async fn correcting_the_clock_ends_that_advice_without_a_quorum() {
    let mut cluster = TestCluster::start(3).await;
    cluster.members.iter_mut().for_each(Daemon::kill);
    let daemon = &mut cluster.members[0];
    let machine = Machine::under(daemon);
    machine.set(Setting::ClockAhead, -12 * 365 * 86_400);
    daemon.spawn();
    cluster_tests::status_says(daemon, "The certificate cluster cannot be used yet").await;
    machine.set(Setting::ClockAhead, 0);
    let said = cluster_tests::status_says(daemon, "This member has no quorum").await;
    assert!(!said.contains("cannot be used yet"), "{said}");
}

/// With a clock that is days ahead, the joiner's own certificate is not valid yet for the other members.
#[tokio::test]
async fn a_join_that_fails_because_of_a_clock_names_the_clock() {
    let mut cluster = TestCluster::start(1).await;
    let mut joiner = Daemon::new("c2");
    Machine::under(&mut joiner).set(Setting::ClockAhead, 3 * 86_400);
    joiner.start_again().await;
    let token = cluster.members[0].token(joiner.name()).await;
    let rejected = joiner.join(&token).await.unwrap_err();
    assert_eq!(rejected.code(), Some(400), "{rejected}");
    let text = rejected.to_string();
    assert!(
        text.contains("not valid before")
            && text.contains(" 25920")
            && text.contains(" s ahead of that of the leader c1"),
        "{text}"
    );
    joiner.is_uninitialised().await.unwrap();
    assert_eq!(joiner.stop().await.code(), Some(0));
    Machine::under(&mut joiner).set(Setting::ClockAhead, 0);
    joiner.start_again().await;
    joiner.join(&token).await.unwrap();
    cluster.members.push(joiner);
    cluster.settled(&["c1", "c2"]).await;
}
