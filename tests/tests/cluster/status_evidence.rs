//! `microctl status` rests on evidence from all members: test writes, pings, settings and certificates.

use std::fs;

use cluster_tests::{
    Authority, Daemon, Network, TestCluster, address_free, eventually, microctl, self_signed, status_says,
};
use futures_util::future::join_all;
use rustix::process::Signal;
use serde_json::Value;

const HEALTHY: &str = "The cluster is healthy.";

/// Drops or passes all packets between two hosts, by giving one a wrong or the right hardware address of the other.
fn set_link(network: &Network, from: usize, to: usize, is_up: bool) {
    let (ip, hardware) = (network.address(to).ip(), if is_up { to + 1 } else { 0xff });
    let change = format!("neigh replace {ip} lladdr 02:00:00:00:00:{hardware:02x} dev eth0 nud permanent");
    assert!(network.command(from, "ip").args(change.split(' ')).status().unwrap().success());
}

#[tokio::test]
async fn a_broken_link_between_followers_is_named_by_all_and_no_removal_is_advised() {
    let Some(network) = Network::new(3).await else { return };
    let cluster = TestCluster::on(&network).await;
    let leader = cluster.leader().await;
    let [one, other] = [1, 2].map(|step| (leader + step) % 3);
    let name = |index: usize| cluster.members[index].name().as_str();
    status_says(&cluster.members[one], HEALTHY).await;

    set_link(&network, one, other, false);
    let sentences = [(leader, one, other), (one, one, other), (other, other, one)]
        .map(|(asked, from, to)| (asked, format!("{} cannot reach {}, which is running", name(from), name(to))));
    let said = sentences.iter().map(|(asked, sentence)| status_says(&cluster.members[*asked], sentence));
    for status in join_all(said).await {
        assert!(!status.contains("--force"), "{status}");
    }
    let details = microctl(&cluster.members[leader], &["status", "-f", "csv"]).await.done();
    let pings = details.lines().find(|line| line.starts_with(&format!("ping from {}", name(one)))).unwrap();
    assert!(pings.contains(&format!("{} UNREACHABLE", name(other))), "{details}");

    set_link(&network, one, other, true);
    status_says(&cluster.members[leader], HEALTHY).await;
}

/// The third member reaches everyone and has a quorum, so only the evidence of the others shows the fault.
#[tokio::test]
async fn a_member_that_cannot_write_is_reported_by_one_that_can() {
    let Some(network) = Network::new(3).await else { return };
    let cluster = TestCluster::on(&network).await;
    let leader = cluster.leader().await;
    let [cut_off, third] = [1, 2].map(|step| (leader + step) % 3);
    // For a voter's sake, the third member would take over the leadership.
    let member = &cluster.members[cut_off];
    microctl(&cluster.members[leader], &["cluster", "role", member.name().as_str(), "--never-vote"]).await.done();
    status_says(member, &format!("{} is a spare", member.name())).await;
    set_link(&network, cut_off, leader, false);
    let failed = format!("A test write through {} failed", cluster.members[cut_off].name());
    let status = status_says(&cluster.members[third], &failed).await;
    assert!(!status.contains("--force"), "{status}");
    status_says(&cluster.members[cut_off], "Other members still accept writes.").await;
}

#[tokio::test]
async fn many_callers_share_one_test_write() {
    let mut daemon = Daemon::new("c1");
    daemon.start_again().await;
    daemon.bootstrap().await;
    let (client, index) = (daemon.client(), async || daemon.status().await.unwrap().database.last_log_index);
    let before = index().await;
    // One after the other, because concurrent writes would share a log entry anyway.
    for _ in 0..100 {
        assert_eq!(client.probe().await.unwrap().write.error, None);
    }
    // The rest are the cluster's own writes.
    assert!((1..50).contains(&(index().await - before)));
}

/// The harness writes with `DROP TABLE`, which fails for a view, while the test write of the status succeeds.
#[tokio::test]
async fn the_harness_notices_a_healthy_status_while_its_writes_fail() {
    let cluster = TestCluster::start(1).await;
    cluster.any().sql("CREATE VIEW status_invariant AS SELECT 1").await;
    cluster.any().expect_faults();
    let violation = eventually("a violation", async || cluster.any().take_status_violation().ok_or("none")).await;
    assert!(violation.contains("writes through c1 have failed") && violation.contains(HEALTHY), "{violation}");
}

#[tokio::test]
async fn members_with_different_settings_are_reported() {
    let files = tempfile::tempdir().unwrap();
    // Nothing listens there.
    let issuer = address_free();
    let daemon = |(name, group, kinds): (&str, &str, &[&str])| {
        let file = files.path().join(name);
        let text = format!("- name: corp\n  url: http://{issuer}\n  audience: db\n  groups: {{ops: {group}}}\n");
        fs::write(&file, text).unwrap();
        let (mut daemon, api) = (Daemon::new(name), address_free().to_string());
        daemon.arguments(["--issuers", file.to_str().unwrap(), "--apiserver", &api].iter().chain(kinds).copied());
        daemon
    };
    let daemons = [("c1", "admins", &[][..]), ("c2", "viewers", &["--kinds", "kubernetes"])].map(daemon);
    let cluster = TestCluster::of(daemons.into()).await;
    let status = status_says(cluster.any(), "The members differ in --kinds: kubernetes on c2; none on c1.").await;
    assert!(status.contains("The members differ in --issuers: corp:"), "{status}");
}

#[tokio::test]
async fn a_new_short_lived_certificate_is_healthy_and_a_rejected_one_is_reported() {
    let cluster = TestCluster::start(2).await;
    let (asked, other) = (&cluster.members[0], &cluster.members[1]);
    let offer = |daemon: &Daemon, pair: microcluster_client::KeyPair| {
        fs::write(daemon.dir().join("server_next.key"), pair.key.expose()).unwrap();
        fs::write(daemon.dir().join("server_next.crt"), pair.cert).unwrap();
        daemon.signal(Signal::HUP);
    };
    offer(other, self_signed("c9"));
    status_says(asked, "c2 cannot switch to its next certificate: the certificate is for c9").await;

    offer(other, Authority::new().sign("c2", 0, 7));
    status_says(asked, HEALTHY).await;
    status_says(other, HEALTHY).await;
    let details: Value = serde_json::from_str(&microctl(other, &["status", "-f", "json"]).await.done()).unwrap();
    assert_eq!(details["probes"]["c2"]["renewal_error"], Value::Null, "{details}");
    assert!(details["probes"]["c1"]["links"]["c2"]["round_trip_us"].is_u64(), "{details}");

    offer(other, Authority::new().sign("c2", -20, 4));
    status_says(asked, "The certificate server of c2 expires in 3 days.").await;
}
