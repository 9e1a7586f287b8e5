//! Cluster certificate rotation: under load, while a member is down, and with a CA.

use std::assert_matches;
use std::fs;

use cluster_tests::{Authority, Daemon, Fixtures, TestCluster, Writers, eventually, microctl, self_signed};
use microcluster::App;
use microcluster_client::{Client, Error, Fingerprint, KeyPair, ServerTrust};

const CLUSTER: &str = "cluster";

/// Waits until every running member presents this certificate to clients and has it on disk.
async fn wait_certificate(cluster: &TestCluster, pair: &KeyPair) {
    let expected = Fingerprint::of_pem(&pair.cert).unwrap();
    for member in cluster.running() {
        let what = format!("{} has the new certificate", member.name());
        eventually(&what, async || {
            let shown = member.shown_certificate().await.map_err(|e| e.to_string())?;
            let is_so = shown == expected && member.read("cluster.crt") == pair.cert;
            is_so.then_some(()).ok_or_else(|| format!("the member presents {shown}"))
        })
        .await;
        assert_eq!(member.read("cluster.key"), pair.key.expose());
    }
}

#[tokio::test]
async fn a_new_certificate_interrupts_no_write() {
    let mut cluster = TestCluster::start(3).await;
    let before = cluster.members[0].trust();
    let old_token = cluster.members[0].token(&"c4".parse().unwrap()).await;
    let open = cluster.members[0].tls_client(&before);
    assert_eq!(open.cluster_members().await.unwrap().len(), 3);
    let mut writers = Writers::start(&cluster, 3).await;
    writers.advance(20).await;
    let files = tempfile::tempdir().unwrap();
    let path = |name: &str| files.path().join(name).to_str().unwrap().to_owned();
    let mut rounds_in_place = 0;
    for round in 0..3 {
        let pair = self_signed("cluster.example");
        fs::write(path("crt"), &pair.cert).unwrap();
        fs::write(path("key"), pair.key.expose()).unwrap();
        let set = ["certificates", "set", CLUSTER, "--cert", &path("crt"), "--key", &path("key")];
        microctl(&cluster.members[round], &set).await.done();
        // The command waits for all members that respond in time, so at least one round must find
        // the certificate everywhere at once.
        let mut shown = Vec::new();
        for member in &cluster.members {
            shown.push(member.shown_certificate().await.unwrap());
        }
        rounds_in_place += usize::from(shown == [Fingerprint::of_pem(&pair.cert).unwrap(); 3]);
        wait_certificate(&cluster, &pair).await;
        // Keeps the client from closing its connection as idle.
        open.ready().await.unwrap();
        writers.advance(20).await;
    }
    assert!(rounds_in_place > 0, "the command did not wait for the members");
    // The open connection still works. A new connection rejects the old certificate.
    assert_eq!(open.cluster_members().await.unwrap().len(), 3);
    let late = cluster.members[0].tls_client(&before).cluster_members().await.unwrap_err();
    assert_matches!(late, Error::Tls { .. }, "{late}");
    assert_eq!(cluster.members[0].tls_client(&cluster.members[1].trust()).cluster_members().await.unwrap().len(), 3);

    let joiner = Daemon::start("c4").await;
    let rejected = joiner.join(&old_token).await.unwrap_err();
    assert_eq!(rejected.code(), Some(403), "{rejected}");
    assert!(rejected.to_string().contains("microctl tokens"), "{rejected}");
    let listed = cluster.members[1].client().tokens().await.unwrap().remove(0);
    joiner.join(&listed.token).await.unwrap();
    cluster.members.push(joiner);
    writers.advance(20).await;
    let ledger = writers.stop().await;
    assert_eq!(ledger.unknown.len(), 0, "a write was interrupted");
    for member in &cluster.members {
        ledger.check(member).await;
    }
    cluster.replicas_agree().await;
}

/// The member that was down has missed the renewal of all certificates, and the cluster needs it for a quorum.
#[tokio::test]
async fn a_member_that_was_down_gets_the_new_certificate() {
    let mut cluster = TestCluster::start(3).await;
    cluster.members[0].sql("CREATE TABLE t (a)").await;
    cluster.members[2].kill();
    let renew = async |index: usize| cluster.members[index].client().renew_member_certificate().await.unwrap();
    tokio::join!(renew(0), renew(1));
    let mut pair = self_signed("one.example");
    for name in ["one.example", "two.example"] {
        pair = self_signed(name);
        cluster.members[0].client().set_certificate(&CLUSTER.parse().unwrap(), &pair).await.unwrap();
    }
    wait_certificate(&cluster, &pair).await;
    cluster.members[1].kill();
    cluster.members[2].start_again().await;
    eventually("both members write", async || cluster.members[2].try_sql("INSERT INTO t VALUES (1)").await).await;
    wait_certificate(&cluster, &pair).await;
    cluster.members[1].start_again().await;
    cluster.settled(&["c1", "c2", "c3"]).await;
    wait_certificate(&cluster, &pair).await;
}

/// After all members were killed, each has the new certificate with its key, never files of two different pairs.
#[tokio::test]
async fn a_new_certificate_survives_the_death_of_all_members() {
    let mut cluster = TestCluster::start(3).await;
    for round in 0..4 {
        let pair = self_signed("cluster.example");
        let client = cluster.members[round % 3].client();
        let sent = tokio::spawn({
            let pair = pair.clone();
            async move { client.set_certificate(&CLUSTER.parse().unwrap(), &pair).await }
        });
        let killed = cluster.members[(round + 1) % 3].dir().join("cluster.crt");
        if round % 2 == 0 {
            eventually("the certificate file changes", async || {
                (fs::read_to_string(&killed).is_ok_and(|now| now == pair.cert)).then_some(()).ok_or("not yet")
            })
            .await;
        } else {
            sent.await.unwrap().unwrap();
        }
        cluster.members.iter_mut().for_each(Daemon::kill);
        cluster.start_all().await;
        wait_certificate(&cluster, &pair).await;
    }
}

/// Clients that trust an authority accept each new certificate without a change.
#[tokio::test]
async fn clients_can_trust_an_authority() {
    let cluster = TestCluster::start(2).await;
    let member = &cluster.members[1];
    let authority = Authority::new();
    let set = async |pair: &KeyPair| member.client().set_certificate(&CLUSTER.parse().unwrap(), pair).await;
    let trust = ServerTrust::Authority { certificate: authority.pem().to_owned(), name: "cluster.example".into() };
    let mut before: Option<Client> = None;
    for days in [10, 40] {
        let pair = authority.sign("cluster.example", days - 365, days);
        set(&pair).await.unwrap();
        wait_certificate(&cluster, &pair).await;
        // A new client reads the authority from the disk. The client of the previous round must
        // accept the new certificate.
        let remote = App::new(member.dir()).remote_client(cluster.members[0].address()).unwrap();
        for client in [Some(remote.clone()), before.replace(remote)].into_iter().flatten() {
            assert_eq!(client.cluster_members().await.unwrap().len(), 2);
        }
        for member in &cluster.members {
            assert_eq!(member.read("cluster.ca").trim(), authority.pem().trim());
            assert_eq!(member.tls_client(&trust).cluster_members().await.unwrap().len(), 2);
        }
        let what = format!("the log warns of {days} remaining days if they are few");
        eventually(&what, async || {
            let is_logged = member.log().contains(&format!("days={}", days - 1));
            (is_logged == (days < 30)).then_some(()).ok_or("the log does not match")
        })
        .await;
    }
    // A certificate of the same authority for another name is rejected.
    let other = ServerTrust::Authority { certificate: authority.pem().to_owned(), name: "other.example".into() };
    assert_matches!(member.tls_client(&other).ready().await, Err(Error::Tls { .. }));
    let without = self_signed("cluster.example");
    set(&without).await.unwrap();
    wait_certificate(&cluster, &without).await;
    for member in &cluster.members {
        assert!(!member.dir().join("cluster.ca").exists());
        assert_matches!(member.tls_client(&trust).ready().await, Err(Error::Tls { .. }));
        let remote = App::new(member.dir()).remote_client(cluster.members[0].address()).unwrap();
        assert_eq!(remote.cluster_members().await.unwrap().len(), 2, "the client does not pin the new certificate");
    }
}

/// A certificate file that was changed by hand on one member does not change the cluster's certificate.
#[tokio::test]
async fn a_certificate_file_changed_by_hand_is_restored() {
    let cluster = TestCluster::start(1).await;
    let pair = self_signed("cluster.example");
    let member = &cluster.members[0];
    let own = member.read("cluster.crt");
    eventually("the log names the right command", async || {
        // Until the signal comes, a change of the cluster can restore the files, without that line.
        fs::write(member.dir().join("cluster.crt"), &pair.cert).unwrap();
        fs::write(member.dir().join("cluster.key"), pair.key.expose()).unwrap();
        member.signal(rustix::process::Signal::HUP);
        eventually("the file is restored", async || {
            (member.read("cluster.crt") == own).then_some(()).ok_or("it is still changed")
        })
        .await;
        member.log().contains("microctl certificates set").then_some(()).ok_or("no such line")
    })
    .await;
    assert_eq!(member.shown_certificate().await.unwrap(), Fingerprint::of_pem(&own).unwrap());
}
