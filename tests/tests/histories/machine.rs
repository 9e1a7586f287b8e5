//! The faults of a machine reach its daemon.

use cluster_tests::Daemon;
use cluster_tests::machine::{Machine, Setting};

/// Without this test, faults that do not reach the daemon would look like faults that it survives.
#[tokio::test]
async fn a_daemon_has_the_clock_and_the_disk_of_its_machine() {
    let mut daemon = Daemon::new("c1");
    let machine = Machine::under(&mut daemon);
    machine.set(Setting::ClockSpeed, 200);
    daemon.start_again().await;
    daemon.bootstrap().await;
    let clock = async || daemon.sql("SELECT unixepoch('subsec')").await[0][0].as_f64().unwrap();
    let before = clock().await;
    tokio::time::sleep(std::time::Duration::from_millis(500)).await;
    assert!(clock().await - before > 0.99, "the clock has twice the speed");
    machine.set(Setting::ClockAhead, 86_400);
    assert!(clock().await - before > 86_400.0, "the clock has jumped");

    machine.set(Setting::DiskFull, 1);
    daemon.try_sql("CREATE TABLE t (a)").await.unwrap_err();
    let has_logged = async || daemon.log().contains("No space left").then_some(()).ok_or("it has not");
    cluster_tests::eventually("the daemon logs the error of its disk", has_logged).await;
}
