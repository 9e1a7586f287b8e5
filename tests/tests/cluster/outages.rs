//! The harness fails a test whose daemons reject a request without a cause.

use std::pin::pin;

use cluster_tests::{Daemon, until};

/// Reads from a daemon that rejects the first attempt, because it belongs to no cluster yet.
async fn read_through_an_outage(daemon: &Daemon) {
    let mut read = pin!(daemon.sql("SELECT 1"));
    assert_eq!(until(&mut read, async || daemon.retries() == 1).await, None);
    daemon.bootstrap().await;
    assert_eq!(read.await, [[1]]);
}

#[tokio::test]
#[should_panic(expected = "rejected a request without an injected fault or an election")]
async fn an_outage_without_a_cause_fails_the_test() {
    read_through_an_outage(&Daemon::start("c1").await).await;
}

#[tokio::test]
async fn a_declared_wait_explains_an_outage() {
    let daemon = Daemon::start("c1").await;
    daemon.expect_waits();
    read_through_an_outage(&daemon).await;
}

#[tokio::test]
async fn a_fault_of_another_daemon_explains_an_outage() {
    let (daemon, mut other) = (Daemon::start("c1").await, Daemon::start("c2").await);
    other.kill();
    read_through_an_outage(&daemon).await;
}
