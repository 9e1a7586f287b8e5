//! Graceful shutdown, and the state directory lock.

use std::io::ErrorKind;

use cluster_tests::{DEADLINE, Daemon, Fixtures, TestCluster, Writers, eventually};
use rustix::process::Signal;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;

#[tokio::test]
async fn a_daemon_stops_cleanly_on_a_signal_and_on_request() {
    let mut daemon = Daemon::start("c1").await;
    assert_eq!(daemon.stop().await.code(), Some(0), "before it is initialised");
    daemon.start_again().await;
    daemon.bootstrap().await;
    daemon.sql("CREATE TABLE t (a); INSERT INTO t VALUES (1)").await;
    assert_eq!(daemon.stop().await.code(), Some(0));
    daemon.start_again().await;
    daemon.client().shutdown().await.unwrap();
    assert_eq!(daemon.ended().await.code(), Some(0));
    daemon.start_again().await;
    cluster_tests::microctl(&daemon, &["shutdown"]).await.done();
    assert_eq!(daemon.ended().await.code(), Some(0));
    daemon.start_again().await;
    assert_eq!(daemon.sql("SELECT a FROM t").await.len(), 1);
}

#[tokio::test]
async fn a_shutdown_that_costs_the_quorum_is_reported_or_rejected() {
    let mut cluster = TestCluster::start(2).await;
    let rejected = cluster_tests::microctl(&cluster.members[1], &["shutdown", "--require-quorum"]).await.failed();
    assert!(rejected.contains("c2 keeps running, because the cluster would have no quorum"), "{rejected}");
    cluster.members[1].sql("CREATE TABLE t (a)").await;
    let stopped = cluster_tests::microctl(&cluster.members[0], &["shutdown", "--keep-vote"]).await;
    assert!(stopped.stderr.contains("no quorum without this member. To resume writes, start: c1"), "{stopped:?}");
    stopped.done();
    assert_eq!(cluster.members[0].ended().await.code(), Some(0));
}

/// Clients lose no write when members stop, not even when the leader does.
#[tokio::test]
async fn no_write_is_lost_when_leaders_stop() {
    let mut cluster = TestCluster::start(3).await;
    let mut writers = Writers::start(&cluster, 3).await;
    for _ in 0..3 {
        writers.advance(10).await;
        let leader = cluster.leader().await;
        assert_eq!(cluster.members[leader].stop().await.code(), Some(0));
        writers.advance(10).await;
        cluster.members[leader].start_again().await;
    }
    writers.stop_and_check(&cluster).await;
    cluster.replicas_agree().await;
}

/// The leader hands over before it drains its clients, so the others need not detect its death.
#[tokio::test]
async fn a_stopping_leader_hands_over_before_it_drains_its_clients() {
    let mut cluster = TestCluster::start(3).await;
    let leader = cluster.leader().await;
    let name = cluster.members[leader].name().clone();
    // This request never sends its body. The daemon asks for the body once it handles the request.
    let mut held = UnixStream::connect(cluster.members[leader].dir().join("control.socket")).await.unwrap();
    let head = "POST /core/control/tokens HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\nExpect: 100-continue\r\n\r\n";
    held.write_all(head.as_bytes()).await.unwrap();
    let asked = "HTTP/1.1 100 Continue\r\n\r\n";
    let mut said = vec![0; asked.len()];
    held.read_exact(&mut said).await.unwrap();
    assert_eq!(String::from_utf8(said).unwrap(), asked);
    cluster.members[leader].signal(Signal::TERM);
    for index in (0..3).filter(|index| *index != leader) {
        let other = &cluster.members[index];
        eventually("another member leads", async || {
            let status = other.status().await.map_err(|e| e.to_string())?;
            let seen = status.leader.map(|leader| leader.name);
            let is_so = status.quorum && seen.as_ref().is_some_and(|leader| *leader != name);
            is_so.then_some(()).ok_or_else(|| format!("{seen:?}"))
        })
        .await;
    }
    let waiting = held.try_read(&mut [0_u8]).map_err(|e| e.kind());
    assert_eq!(waiting, Err(ErrorKind::WouldBlock), "the stopping leader did not wait for its client");
    drop(held);
    assert_eq!(cluster.members[leader].ended().await.code(), Some(0));
}

#[tokio::test]
async fn a_second_daemon_on_the_same_directory_is_rejected() {
    let first = Daemon::start("c1").await;
    first.bootstrap().await;
    let mut command = first.command();
    let output = command.stderr(std::process::Stdio::piped()).output().unwrap();
    assert_eq!(output.status.code(), Some(1));
    let said = String::from_utf8(output.stderr).unwrap();
    let state_dir = first.dir();
    assert!(said.contains("another daemon") && said.contains(state_dir.to_str().unwrap()), "{said}");
    first.client().ready().await.expect("the first daemon still runs");
}

/// The files that a killed daemon leaves on disk do not stop its next start.
#[tokio::test]
async fn a_daemon_starts_after_a_kill() {
    let mut daemon = Daemon::start("c1").await;
    daemon.kill();
    assert!(daemon.dir().join("control.socket").exists());
    daemon.start_again().await;
    daemon.is_uninitialised().await.unwrap();
}

/// The daemon stops while a request waits for a quorum. The request may or may not be applied
/// later, and its error says so.
#[tokio::test]
async fn a_request_that_a_stop_interrupts_fails_with_an_unknown_outcome() {
    let mut cluster = TestCluster::start(3).await;
    let leader = cluster.leader().await;
    for index in (0..3).filter(|index| *index != leader) {
        cluster.members[index].kill();
    }
    let member = &cluster.members[leader];
    let client = member.tls_client(&member.trust()).timeout(DEADLINE);
    client.ready().await.ok();
    let nobody = "nobody".parse().unwrap();
    let mut request = Box::pin(client.revoke_token(&nobody));
    // This request follows on the same connection. Once it has a response, the daemon has the first request too.
    tokio::select! {
        biased;
        early = &mut request => panic!("a request was answered without a quorum: {early:?}"),
        status = client.status() => drop(status.unwrap()),
    }
    member.signal(Signal::TERM);
    let error = request.await.unwrap_err();
    assert_eq!(error.code(), Some(504), "{error}");
    assert!(error.to_string().contains("unknown"), "{error}");
    assert_eq!(cluster.members[leader].ended().await.code(), Some(0));
}

/// An operator who does not want to wait sends the signal again.
#[tokio::test]
async fn a_second_signal_ends_a_stop_that_hangs() {
    let mut daemon = Daemon::start("c1").await;
    daemon.bootstrap().await;
    // This request never sends its body, so the stop waits for it.
    let mut held = UnixStream::connect(daemon.dir().join("control.socket")).await.unwrap();
    let head = "POST /core/control/tokens HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\nExpect: 100-continue\r\n\r\n";
    held.write_all(head.as_bytes()).await.unwrap();
    held.read_exact(&mut [0; 25]).await.unwrap();
    daemon.signal(Signal::TERM);
    eventually("the daemon stops", async || {
        let response = daemon.client().query_raw(http::Method::GET, "/readyz", "").await;
        match response {
            Ok(response) if response.status() == 200 => Err("it is still ready".to_owned()),
            _ => Ok(()),
        }
    })
    .await;
    daemon.signal(Signal::INT);
    // This exit is immediate, so it can leave the control socket behind, like a crash.
    let status = eventually("the daemon exits", async || daemon.take_exit().ok_or("it still runs")).await;
    assert_eq!(status.code(), Some(1));
    daemon.start_again().await;
}
