//! A member renews the certificate that identifies it to the other members.

use std::fs;

use cluster_tests::{
    Authority, Daemon, Fixtures, Requests, TestCluster, Unretried, eventually, microctl, self_signed, until_held,
};
use microcluster_client::{Client, KeyPair, Secret};
use rcgen::{CertificateParams, DnType};
use rustix::process::Signal;
use time::{Duration, OffsetDateTime};

use crate::upgrade::{assert_has, cluster_of};

/// Waits until the member uses another certificate than `old`, and the cluster trusts that one alone.
async fn wait_renewed(member: &Daemon, old: &str) {
    eventually("the renewal is finished", async || {
        let sql = "SELECT certificate FROM core_cluster_members WHERE replaced_certificate IS NULL AND name =";
        let rows = member.try_sql(&format!("{sql} '{}'", member.name())).await.map_err(|e| e.to_string())?;
        let in_use = member.read("server.crt");
        let is_so = in_use != old && rows == [[in_use]] && !member.dir().join("server_next.key").exists();
        is_so.then_some(()).ok_or_else(|| format!("{rows:?}"))
    })
    .await;
}

fn give_next(member: &Daemon, pair: &KeyPair) {
    for (extension, text) in [("key", pair.key.expose()), ("ca", &pair.ca), ("crt", &pair.cert)] {
        fs::write(member.dir().join(format!("server_next.{extension}")), text).unwrap();
    }
    member.signal(Signal::HUP);
}

#[tokio::test(flavor = "multi_thread")]
async fn all_members_renew_under_load_while_one_is_down() {
    let mut cluster = cluster_of(3, 1).await;
    assert!(cluster.members[2].stop().await.success());
    let (clients, old) = (Unretried::start(cluster.running(), Requests::Product), cluster.members[0].identity());
    for member in cluster.running() {
        let before = member.read("server.crt");
        assert_has(&microctl(member, &["certificates", "renew", "server"]).await.done(), &["a new certificate"]);
        wait_renewed(member, &before).await;
        clients.advance().await;
    }
    println!("{:?}", clients.stop().await);
    let other = &cluster.members[1];
    let with_old = Client::tls(other.address(), Some(&old), &other.trust()).unwrap();
    eventually("the old certificate is refused", async || match with_old.cluster_members().await {
        Err(error) if error.code() == Some(403) => Ok(()),
        response => Err(format!("{response:?}")),
    })
    .await;
    // This member knows none of the present certificates.
    cluster.members[2].start_again().await;
    cluster.settled(&["c1", "c2", "c3"]).await;
    cluster.all_same(3).await;
}

/// Of two members, each needs the other one for its quorum.
#[tokio::test]
async fn a_renewal_is_finished_after_a_crash_of_all_members_at_any_step() {
    let mut cluster = TestCluster::of(["c1", "c2"].map(Daemon::steppable).into()).await;
    for step in ["certificate written", "certificate recorded", "certificate in use"] {
        let member = &cluster.members[1];
        let (before, client) = (member.read("server.crt"), member.client());
        until_held(&[member], step, client.renew_member_certificate()).await.expect(step);
        for member in &mut cluster.members {
            member.kill();
            member.release();
        }
        cluster.start_all().await;
        wait_renewed(&cluster.members[1], &before).await;
        cluster.settled(&["c1", "c2"]).await;
    }
}

#[tokio::test]
async fn an_operator_gives_a_certificate_by_command_or_as_files() {
    let cluster = TestCluster::start(2).await;
    let (member, authority, server) = (&cluster.members[1], Authority::new(), "server".parse().unwrap());
    let rejected = member.client().set_certificate(&server, &self_signed("c1")).await.unwrap_err();
    assert_has(&rejected.to_string(), &["is for c1, not for c2"]);

    let first = authority.sign("c2", -1, 90);
    member.client().set_certificate(&server, &first).await.unwrap();
    assert_eq!(cluster.members[0].client().cluster_member(member.name()).await.unwrap().certificate, first.cert);
    assert_has(&microctl(member, &["certificates", "renew", "server"]).await.failed(), &["certificates set server"]);

    give_next(member, &authority.sign("c2", -9, -2));
    let is_logged = async || member.log().contains("the certificate expired").then_some(()).ok_or("not yet");
    eventually("the member refuses the files", is_logged).await;
    assert_eq!(member.read("server.crt"), first.cert);
    let second = authority.sign("c2", -1, 90);
    give_next(member, &second);
    wait_renewed(member, &first.cert).await;
    assert_eq!(member.read("server.crt"), second.cert);
    cluster.settled(&["c1", "c2"]).await;
}

#[tokio::test]
async fn a_generated_certificate_is_renewed_before_its_end() {
    let mut parameters = CertificateParams::new(["c1".to_owned()]).unwrap();
    parameters.distinguished_name.push(DnType::OrganizationName, "microcluster");
    parameters.not_after = OffsetDateTime::now_utc() + Duration::days(59);
    let key = rcgen::KeyPair::generate().unwrap();
    let cert = parameters.self_signed(&key).unwrap().pem();
    let ending = KeyPair { cert, key: Secret::new(key.serialize_pem()), ca: String::new() };
    let mut cluster = TestCluster::start(2).await;
    let member = &mut cluster.members[0];
    member.client().set_certificate(&"server".parse().unwrap(), &ending).await.unwrap();
    assert!(member.stop().await.success());
    member.start_again().await;
    wait_renewed(member, &ending.cert).await;
    cluster.settled(&["c1", "c2"]).await;
}
