//! A power loss makes a member apply old log entries again, perhaps with another release.

use cluster_tests::machine::Machine;
use cluster_tests::{Daemon, Fixtures, microctl, until};
use serde_json::json;

use super::functions::release;

async fn sole_member() -> (Daemon, Machine) {
    let mut daemon = Daemon::new("c1");
    let machine = Machine::under(&mut daemon);
    machine.expect_power_loss();
    release(Some(0)).install(&mut daemon);
    daemon.start_again().await;
    daemon.bootstrap().await;
    (daemon, machine)
}

/// Otherwise the stored verdict would vouch for rows that the member has lost since.
#[tokio::test]
async fn the_rows_of_a_comparison_are_not_applied_again() {
    let (mut daemon, machine) = sole_member().await;
    daemon.sql("INSERT INTO t VALUES (f(1))").await;
    microctl(&daemon, &["cluster", "verify"]).await.done();
    daemon.sql("INSERT INTO t VALUES (2)").await;
    daemon.kill();
    assert!(machine.lose_unsynced_writes(&daemon));
    release(None).install(&mut daemon);
    daemon.start_again().await;
    assert_eq!(daemon.sql("SELECT sum(a) FROM t").await, [[json!(3)]]);
}

#[tokio::test]
async fn a_valid_token_is_not_rejected_while_its_table_is_created_again() {
    let (mut daemon, machine) = sole_member().await;
    let token = daemon.user_token("alice", &[]).await;
    let user = daemon.anonymous().bearer(token);
    daemon.kill();
    assert!(machine.lose_unsynced_writes(&daemon));
    daemon.spawn();
    until(std::future::pending::<()>(), async || {
        let result = user.who_am_i().await;
        assert_ne!(result.as_ref().err().and_then(|error| error.code()), Some(401));
        result.is_ok()
    })
    .await;
}
