//! What the application's constraints and triggers on `core_machines` can prevent, and what they cannot.

use std::io::Cursor;

use cluster_tests::DEADLINE;
use microcluster::MACHINES_TABLE;
use microcluster::db::Consistency;
use microcluster::testing::Cluster;
use microcluster_client::{ChangeKind, MemberUpdate};
use tokio::time::timeout;

use super::{STATES, assert_conflict, backup, execute, start, texts, wait_for_texts};
use crate::lifecycle::journal::{join, microctl_at, names, remove, token};

const DISKS: &str = "CREATE TABLE disks (machine INTEGER PRIMARY KEY REFERENCES core_machines ON DELETE CASCADE)";
const ADD_DISKS: &str = "INSERT INTO disks SELECT id FROM core_machines";

#[tokio::test(flavor = "multi_thread")]
async fn every_kind_of_veto_precedes_the_hook_and_the_leadership_transfer() {
    let (cluster, journal) = start(2, &[MACHINES_TABLE, DISKS]).await;
    let leader = cluster.member(0);
    let term = || leader.state().database().unwrap().status().term;
    let first_term = term();
    execute(leader, ADD_DISKS).await;
    let table =
        |key| format!("CREATE TABLE veto (disk REFERENCES disks {key}); INSERT INTO veto SELECT machine FROM disks");
    let trigger = |body| format!("CREATE TRIGGER veto AFTER DELETE ON disks BEGIN {body}; END");
    for (definition, reason) in [
        (table("ON DELETE RESTRICT"), "rows of veto still depend on it"),
        (table("DEFERRABLE INITIALLY DEFERRED"), "rows of veto still depend on it"),
        (trigger("SELECT RAISE(ROLLBACK, 'never')"), "never"),
        (trigger("DELETE FROM missing"), "no such table"),
        (trigger("DELETE FROM core_cluster_users"), "core_cluster_users belongs to the cluster"),
    ] {
        execute(leader, &definition).await;
        for member in cluster.members() {
            assert_conflict(leader.client().remove_cluster_member(member.name(), true).await, reason);
        }
        execute(leader, "DROP TABLE IF EXISTS veto; DROP TRIGGER IF EXISTS veto").await;
    }
    assert_eq!((journal.lines(""), term()), (Vec::new(), first_term));
    assert_eq!(texts(leader, "SELECT count(*) || '' FROM disks").await, "2");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_row_from_during_the_hook_vetoes_the_commit() {
    let leases = "CREATE TABLE leases (machine REFERENCES core_machines)";
    let (cluster, journal) = start(2, &[MACHINES_TABLE, leases]).await;
    let (leader, client) = (cluster.member(0), cluster.member(0).client());
    journal.hold("n2 pre_remove");
    let meanwhile = async {
        journal.wait_for("n2 pre_remove").await;
        execute(leader, "INSERT INTO leases SELECT id FROM core_machines").await;
        journal.heal();
    };
    let (removed, ()) = tokio::join!(client.remove_cluster_member(cluster.member(1).name(), true), meanwhile);
    assert_conflict(removed, "rows of leases still depend on it");
    assert!(client.daemon_status().await.unwrap().operations.is_empty(), "the reservation is released");
    assert_eq!(texts(leader, STATES).await, "n1=member n2=member");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_trigger_can_reject_a_join_but_not_its_rollback_or_a_removal_that_keeps_the_rows() {
    let (mut cluster, journal) = start(2, &[MACHINES_TABLE]).await;
    cluster.add_uninitialised().await;
    let (leader, joiner) = (cluster.member(0), cluster.member(2));
    let block = |event: &str| {
        format!("CREATE TRIGGER no_{event} BEFORE {event} ON core_machines BEGIN SELECT RAISE(ROLLBACK, 'no'); END;")
    };
    execute(leader, &["INSERT", "UPDATE", "DELETE"].map(block).concat()).await;
    let token = token(leader, joiner).await;
    assert_conflict(join(joiner, &token).await, "rejects the row of n3 in core_machines: no");

    execute(leader, "DROP TRIGGER no_insert").await;
    journal.fail("n3 on_joining");
    assert_conflict(join(joiner, &token).await, "on_joining");
    leader.client().remove_cluster_member_keeping_rows(cluster.member(1).name(), false, false).await.unwrap();
    assert_eq!(names(leader).await, ["n1"]);

    assert_eq!(texts(leader, STATES).await, "n1=member n2=member n3=joining");
    execute(leader, "DROP TRIGGER no_update").await;
    wait_for_texts(leader, STATES, "n1=member n2=absent n3=absent").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_leader_copies_facts_and_a_cascade_reaches_feeds_and_watches() {
    let cluster =
        Cluster::start(2, |builder| builder.schema([MACHINES_TABLE, DISKS]).feed("disks", ["disks"]).failure_domain(7));
    let cluster = cluster.await;
    let (first, second) = (cluster.member(0), cluster.member(1));
    let update = MemberUpdate::default().label("rack".parse().unwrap(), "a1".parse().unwrap());
    first.client().update_cluster_member(second.name(), &update).await.unwrap();
    let facts = "SELECT concat_ws(' ', address, failure_domain, labels) FROM core_machines ORDER BY name";
    let expected = format!(r#"{} 7 {{}} {} 7 {{"rack":"a1"}}"#, first.address(), second.address());
    wait_for_texts(first, facts, &expected).await;

    execute(first, ADD_DISKS).await;
    let mut feed = first.state().feed_after("disks", 2).await.unwrap();
    let mut watch = first.state().database().unwrap().watch_rows(["disks"]);
    remove(first, second, false).await;
    timeout(DEADLINE, watch.changed()).await.unwrap().unwrap();
    let change = timeout(DEADLINE, feed.next()).await.unwrap().unwrap();
    assert_eq!((change.kind, change.key.get()), (ChangeKind::Delete, "1000002"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_own_table_of_that_name_is_left_alone() {
    let own = "CREATE TABLE core_machines (id INTEGER PRIMARY KEY, name, state, address, failure_domain, labels);
        INSERT INTO core_machines (name, state) VALUES ('n2', 'own'), ('n9', 'own')";
    let (cluster, _) = start(2, &[own]).await;
    let client = cluster.member(0).client();
    remove(cluster.member(0), cluster.member(1), false).await;
    assert_eq!(client.remove_cluster_member(&"n9".parse().unwrap(), false).await.unwrap_err().code(), Some(404));
    assert_eq!(texts(cluster.member(0), STATES).await, "n2=own n9=own");
    assert!(client.daemon_status().await.unwrap().absent_machines.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_never_shows_the_members_of_the_backup() {
    let (mut cluster, _) = start(2, &[MACHINES_TABLE]).await;
    let file = backup(cluster.member(0)).await;
    cluster.add_uninitialised().await;
    let (leader, joiner) = (cluster.member(0), cluster.member(2));
    join(joiner, &token(leader, joiner).await).await.unwrap();
    remove(leader, cluster.member(1), false).await;

    let (client, database) = (leader.client(), leader.state().database().unwrap());
    let mut watch = database.watch_rows(["core_machines"]);
    let first_states = async {
        loop {
            watch.changed().await.unwrap();
            let states = database.query_as::<String>(Consistency::Local, STATES, ()).await.unwrap_or_default();
            if states.iter().any(|state| state.starts_with("n2")) {
                return states.join(" ");
            }
        }
    };
    let (report, states) = tokio::join!(client.restore(Cursor::new(file), false), timeout(DEADLINE, first_states));
    report.unwrap();
    assert_eq!(states.unwrap(), "n1=member n2=absent n3=member");
    assert!(leader.state().database().is_ok(), "the member serves once the restore has returned");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_acknowledged_label_is_in_the_row() {
    let (cluster, _) = start(1, &[MACHINES_TABLE]).await;
    for rack in ["a1", "a2", "a3"] {
        microctl_at(cluster.member(0).dir(), &["cluster", "label", "n1", &format!("rack={rack}")]).await.done();
        assert_eq!(texts(cluster.member(0), "SELECT labels ->> 'rack' FROM core_machines").await, rack);
    }
}
