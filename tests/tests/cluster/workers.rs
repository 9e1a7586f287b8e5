//! Workers: users that follow the members and renew their own certificates.

use std::assert_matches;
use std::path::{Path, PathBuf};
use std::time::Duration;

use cluster_tests::{Daemon, TestCluster, eventually, microctl};
use http::Method;
use microcluster_client::{CredentialKind, Fingerprint, Invitation, UserRequest, Worker, WorkerError};
use serde_json::Value;
use tokio::time::{Instant, sleep};

/// A renewal is due after 5 s.
const SHORT_LIFETIME: &str = "15s";

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_renews_its_certificate_while_all_members_are_replaced() {
    replace_all_members(SHORT_LIFETIME, Duration::ZERO).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes five minutes"]
async fn a_worker_with_a_certificate_of_one_minute_runs_for_five() {
    replace_all_members("1m", Duration::from_mins(5)).await;
}

async fn replace_all_members(lifetime: &str, duration: Duration) {
    let (mut cluster, dir) = (TestCluster::start(3).await, tempfile::tempdir().unwrap());
    let invitation = invite(cluster.any(), &["--renewable", "--expire-after", lifetime]).await;
    let (worker, started_at) = (Worker::open(dir.path(), &invitation).await.unwrap(), Instant::now());
    let refresh = async {
        loop {
            worker.refresh().await.ok();
            sleep(Duration::from_millis(500)).await;
        }
    };
    let operate = async {
        let names = ["c1", "c2", "c3", "c4", "c5", "c6"];
        for round in 0..3 {
            cluster.add(names[round + 3]).await;
            cluster.members[1].remove(cluster.members[0].name()).await;
            cluster.members[0].wait_uninitialised().await;
            cluster.members.remove(0);
            cluster.settled(&names[round + 1..round + 4]).await;
            next_renewal(&worker).await;
        }
        microctl(cluster.any(), &["certificates", "renew", "cluster"]).await.done();
        next_renewal(&worker).await;
        while started_at.elapsed() < duration {
            next_renewal(&worker).await;
        }
    };
    tokio::select! {
        () = refresh => {}
        () = operate => {}
    }
    drop(worker);
    let worker = reopen(dir.path(), &invitation).await;
    eventually("the worker continues after a restart", async || worker.refresh().await).await;
    assert_eq!(certificates(cluster.any()).await.len(), 1, "each renewal has replaced its predecessor");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_survives_a_lost_response_but_not_the_revocation_of_its_first_certificate() {
    let (cluster, dir) = (TestCluster::start(1).await, tempfile::tempdir().unwrap());
    let daemon = cluster.any();
    let invitation = invite(daemon, &["--renewable", "--expire-after", SHORT_LIFETIME]).await;
    let worker = Worker::open(dir.path(), &invitation).await.unwrap();
    let second = Worker::open(dir.path(), &invitation).await.unwrap_err();
    assert!(second.to_string().contains("another worker"), "{second}");
    let (first, old_client, mut before) = (certificates(daemon).await, worker.client().await, stored(dir.path()));
    eventually("a renewal", async || {
        worker.refresh().await.unwrap();
        if certificates(daemon).await == first { Err("not yet") } else { Ok(()) }
    })
    .await;
    assert_eq!(old_client.who_am_i().await.unwrap_err().code(), Some(403));

    // The file of a worker that has crashed while the cluster accepted its new certificate.
    drop(worker);
    before["next"] = stored(dir.path())["identity"].clone();
    std::fs::write(file(dir.path()), before.to_string()).unwrap();
    let worker = reopen(dir.path(), &invitation).await;
    worker.refresh().await.unwrap();
    assert_eq!(worker.client().await.who_am_i().await.unwrap().name, "w1");

    microctl(daemon, &["users", "revoke", "w1", &first[0].to_string()[..12]]).await.done();
    assert_eq!(daemon.client().users().await.unwrap()[0].credentials, []);
    let rejected = worker.refresh().await.unwrap_err();
    assert_matches!(&rejected, WorkerError::Cluster(error) if error.code() == Some(403), "{rejected}");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_an_admin_allows_renewals_and_only_for_certificates() {
    let (cluster, dir) = (TestCluster::start(1).await, tempfile::tempdir().unwrap());
    let invitation = invite(cluster.any(), &[]).await;
    let client = Worker::open(dir.path(), &invitation).await.unwrap().client().await;
    let rejected = client.query::<String>(Method::POST, "/core/1.0/whoami/renewal", ()).await.unwrap_err();
    assert!(rejected.code() == Some(409) && rejected.to_string().contains("--renewable"), "{rejected}");
    let mut request = UserRequest::invitation("w1".parse().unwrap());
    request.renewable = true;
    assert_eq!(client.add_user(&request).await.unwrap_err().code(), Some(403));
    request.token = true;
    assert_eq!(cluster.any().client().add_user(&request).await.unwrap_err().code(), Some(400));
    let used = Worker::open(dir.path().join("other"), &invitation).await.unwrap_err();
    assert!(used.to_string().contains("invitation cannot be used"), "{used}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cluster_key_alone_vouches_for_no_certificate() {
    let (mut cluster, dir) = (TestCluster::start(1).await, tempfile::tempdir().unwrap());
    let second = Daemon::start("c2").await;
    let invitation = invite(cluster.any(), &["--address", &second.address().to_string()]).await;
    let worker = Worker::open(dir.path(), &invitation).await.unwrap();
    let known = stored(dir.path())["cluster"].clone();

    // The worker misses this. To it, c2 is only a server with the cluster's key.
    second.join_retrying(&cluster.any().token(second.name()).await).await;
    cluster.members.push(second);
    cluster.settled(&["c1", "c2"]).await;
    cluster.members[1].remove(cluster.members[0].name()).await;
    cluster.members[0].wait_uninitialised().await;
    cluster.members.remove(0);
    eventually("c2 responds", async || match worker.refresh().await {
        Err(WorkerError::UnknownMembers) => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await;
    worker.client().await.who_am_i().await.unwrap();

    microctl(cluster.any(), &["certificates", "renew", "cluster"]).await.done();
    worker.refresh().await.unwrap_err();
    for field in ["fingerprint", "members"] {
        assert_eq!(stored(dir.path())["cluster"][field], known[field], "{field}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_learns_nothing_from_a_member_without_a_quorum() {
    let (mut cluster, dir) = (TestCluster::start(1).await, tempfile::tempdir().unwrap());
    let worker = Worker::open(dir.path(), &invite(cluster.any(), &[]).await).await.unwrap();
    let before = stored(dir.path());
    cluster.add("c2").await;
    cluster.settled(&["c1", "c2"]).await;
    cluster.members[1].kill();
    let has_quorum = async || cluster.members[0].status().await.is_ok_and(|status| status.quorum);
    eventually("the quorum is lost", async || if has_quorum().await { Err("not yet") } else { Ok(()) }).await;
    worker.refresh().await.unwrap_err();
    assert_eq!(stored(dir.path()), before);
}

async fn invite(daemon: &Daemon, flags: &[&str]) -> Invitation {
    microctl(daemon, &[&["users", "add", "w1"][..], flags].concat()).await.done().parse().unwrap()
}

/// Waits until a request of the worker succeeds with a later certificate than its first one.
async fn next_renewal(worker: &Worker) {
    let mut first = None;
    eventually("a renewal", async || -> Result<(), String> {
        let caller = worker.client().await.who_am_i().await.map_err(|e| e.to_string())?;
        if caller.expires_at > *first.get_or_insert(caller.expires_at) { Ok(()) } else { Err("not yet".to_owned()) }
    })
    .await;
}

/// A child process of another test may share the directory's lock until it has started.
async fn reopen(dir: &Path, invitation: &Invitation) -> Worker {
    eventually("the directory is unlocked", async || Worker::open(dir, invitation).await).await
}

async fn certificates(daemon: &Daemon) -> Vec<Fingerprint> {
    let credentials = daemon.client().users().await.unwrap().remove(0).credentials;
    credentials.iter().filter(|it| it.kind == CredentialKind::Certificate).map(|it| it.fingerprint).collect()
}

fn file(dir: &Path) -> PathBuf {
    std::fs::read_dir(dir).unwrap().next().unwrap().unwrap().path()
}

fn stored(dir: &Path) -> Value {
    serde_json::from_slice(&std::fs::read(file(dir)).unwrap()).unwrap()
}
