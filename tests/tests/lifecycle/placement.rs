//! Where the votes go when members stop and return, and what `status` and `shutdown` say about it.

use std::time::Duration;

use futures_util::future::join_all;
use microcluster::db::WriteTimeouts;
use microcluster::testing::{Cluster, Member, eventually};
use microcluster_client::{ClusterSettingsUpdate, DaemonConfigUpdate, RoleWish, ShutdownRequest};
use serde_json::{Value, json};

use crate::lifecycle::journal::{Journal, microctl_at, names, status_shows};
use crate::lifecycle::stops::{NO_HEARTBEATS, cluster, stop_together, voters};

/// The fourth member may vote only once all have their domains, so that no vote moves.
async fn cluster_in(domains: &[u64]) -> Cluster {
    let cluster = cluster(domains.len()).await;
    let (client, fourth) = (cluster.member(0).client(), cluster.member(3).name());
    client.wish_role(fourth, RoleWish::NEVER_VOTE).await.unwrap();
    set_domains(&cluster, domains).await;
    client.wish_role(fourth, RoleWish::MAY_VOTE).await.unwrap();
    join_all(cluster.members().map(names)).await;
    cluster
}

async fn set_domains(cluster: &Cluster, domains: &[u64]) {
    for (index, domain) in domains.iter().enumerate() {
        let update = DaemonConfigUpdate { failure_domain: Some(*domain), ..Default::default() };
        let member = cluster.member(index);
        member.client().change_daemon_config(&update).await.unwrap();
        let sql = format!("SELECT failure_domain FROM core_cluster_members WHERE name = '{}'", member.name());
        eventually("the domain is recorded", async || {
            let rows = member.app().sql(&sql).await.map_err(|e| e.to_string())?.into_iter().find_map(|it| it.rows);
            if rows == Some(vec![vec![json!(domain)]]) { Ok(()) } else { Err(format!("{rows:?}")) }
        })
        .await;
    }
    join_all(cluster.members().map(names)).await;
}

async fn status_json(member: &Member) -> Value {
    eventually("the leader reports the fault tolerance", async || {
        let status = microctl_at(member.dir(), &["status", "-f", "json"]).await;
        serde_json::from_str::<Value>(&status.stdout)
            .ok()
            .filter(|it| it["fault_tolerance"].is_object())
            .ok_or(status.stderr)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_majority_leaves_its_site_only_to_keep_the_quorum_and_returns() {
    let mut cluster = cluster_in(&[1, 1, 2, 2]).await;
    let settings = ClusterSettingsUpdate::default().leader_domain(1);
    cluster.member(0).client().change_cluster_settings(&settings).await.unwrap();
    let healthy = "Any 1 member can fail. Failure domain 2 can fail. The quorum depends on failure domain 1.";
    status_shows(cluster.member(3).dir(), healthy).await;
    eventually("the leader exports the same", async || {
        let metrics = cluster.member(cluster.leader().await).state().metrics_text().await.unwrap();
        let lines = ["member_failures 1", "domain_failure{domain=\"1\"} 0", "domain_failure{domain=\"2\"} 1"];
        lines.iter().all(|line| metrics.contains(line)).then_some(()).ok_or(metrics)
    })
    .await;

    cluster.member_mut(1).stop().await;
    assert_eq!(voters(cluster.member(3)).await, [1, 2, 3].into());
    let expected = json!({"members": 0, "domains": [], "critical_domains": [1, 2], "better_voters": []});
    assert_eq!(status_json(cluster.member(3)).await["fault_tolerance"], expected);

    cluster.member_mut(0).stop().await;
    assert_eq!(voters(cluster.member(3)).await, [2, 3, 4].into());
    status_shows(cluster.member(3).dir(), "Warning: the votes would be placed better on n1, n2, ").await;
    assert!(!status_json(cluster.member(3)).await["problems"].to_string().contains("votes"));

    cluster.member_mut(0).start().await;
    cluster.member_mut(1).start().await;
    eventually("the majority returns", async || {
        let round = json!({"begin_round": true});
        cluster.member(3).client().query::<Value>(http::Method::POST, "/core/internal/heartbeat", round).await.ok();
        let voters = voters(cluster.member(3)).await;
        if voters.is_superset(&[1, 2].into()) { Ok(()) } else { Err(format!("{voters:?}")) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_complete_shutdown_can_keep_the_votes() {
    let (mut cluster, _) =
        Journal::cluster_with(4, |index, builder| builder.heartbeat_interval(NO_HEARTBEATS).keep_vote(index == 0))
            .await;
    join_all(cluster.members().map(names)).await;
    cluster.member_mut(0).stop().await;
    let mut request = ShutdownRequest::default();
    request.keep_vote = true;
    assert!(cluster.member(1).client().shutdown_with(&request).await.unwrap().loses_quorum);
    for index in 1..4 {
        cluster.member_mut(index).stop().await;
    }
    for index in 0..2 {
        cluster.member_mut(index).start().await;
    }
    assert_eq!(voters(cluster.member(0)).await, [1, 2, 3].into());
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_shutdowns_that_require_a_quorum_leave_one() {
    let mut cluster = cluster(4).await;
    let mut request = ShutdownRequest::default();
    request.require_quorum = true;
    let results =
        join_all((0..3).map(async |index| cluster.member(index).client().shutdown_with(&request).await)).await;
    assert!(results.iter().any(Result::is_ok), "{results:?}");
    for (index, result) in results.into_iter().enumerate() {
        match result {
            Ok(_) => cluster.member_mut(index).stop().await,
            Err(error) => assert_eq!(error.code(), Some(409), "{error}"),
        }
    }
    assert_eq!(voters(cluster.member(3)).await.len(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_transfer_outlasts_a_long_transaction() {
    // The usual extra time would hide a transfer timeout that is too short.
    let extra = Duration::from_millis(1400);
    let mut cluster =
        Cluster::start(5, move |builder| builder.heartbeat_interval(NO_HEARTBEATS).extra_response_time(extra)).await;
    join_all(cluster.members().map(names)).await;
    let (leader, long) = (cluster.leader().await, Duration::from_mins(1));
    let database = cluster.member(leader).state().database().unwrap();
    let transaction =
        database.with_timeouts(WriteTimeouts::default().idle(long).execution(long)).begin().await.unwrap();
    let hold = async {
        tokio::time::sleep(Duration::from_millis(4500)).await;
        drop(transaction);
    };
    let followers = [(leader + 1) % 3, (leader + 2) % 3];
    tokio::join!(hold, stop_together(&mut cluster, &followers));
    assert_eq!(voters(cluster.member(leader)).await, [leader as u64 + 1, 4, 5].into());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_vote_goes_to_a_member_that_waits_for_an_upgrade_rather_than_to_a_half_connected_one() {
    let starts = std::sync::atomic::AtomicUsize::new(0);
    let mut cluster = Cluster::start_each(5, move |_, builder| {
        let is_upgraded = starts.fetch_add(1, std::sync::atomic::Ordering::Relaxed) >= 5;
        let builder = builder.heartbeat_interval(NO_HEARTBEATS).extra_response_time(Duration::from_secs(2));
        builder.schema(is_upgraded.then_some("CREATE TABLE t (a)"))
    })
    .await;
    join_all(cluster.members().map(names)).await;
    cluster.member_mut(4).stop().await;
    cluster.member_mut(4).start().await;
    cluster_tests::status_finds(&cluster.member(4).client(), "waits").await;
    let leader = cluster.leader().await;
    let (stopping, staying) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster.cut_link(3, staying);
    cluster.member_mut(stopping).stop().await;
    assert_eq!(voters(cluster.member(leader)).await, [leader as u64 + 1, staying as u64 + 1, 5].into());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_without_a_domain_is_shown_and_yields_its_vote_even_as_the_leader() {
    let cluster = cluster_in(&[0, 1, 2, 2]).await;
    let dir = cluster.member(1).dir();
    let claim = "Any 1 member can fail. It is unknown whether the quorum survives the loss of failure domain 1 or 2.";
    status_shows(dir, claim).await;
    status_shows(dir, "Warning: no failure domain is set on n1,").await;
    let listed = async |format| microctl_at(dir, &["cluster", "list", "-f", format]).await.done();
    let table = listed("compact").await;
    let domains: Vec<_> = table.lines().filter_map(|line| line.split_whitespace().last()).collect();
    assert_eq!(domains, ["DOMAIN", "none", "1", "2", "2"]);
    assert!(listed("csv").await.lines().all(|line| line.split(',').count() == 5));
    assert!(microctl_at(dir, &["cluster", "show", "n3", "-f", "csv"]).await.done().ends_with("failure domain,2\n"));

    set_domains(&cluster, &[0, 1, 2, 3]).await;
    status_shows(dir, "Failure domain 1 or 2 or 3 can fail.").await;
    assert_eq!(voters(cluster.member(1)).await, [2, 3, 4].into());
}
