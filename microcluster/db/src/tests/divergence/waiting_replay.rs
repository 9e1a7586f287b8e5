//! Members that cannot repeat a write which was in their log at their start.

use std::assert_matches;
use std::time::Duration;

use rusqlite::Connection;

use super::{INSERT, SCHEMA, has_diverged, lead, plant_row, until_serving};
use crate::harness::{Cluster, number, script, until};
use crate::raft::network::BACKLOG_ENTRIES_MAX;
use crate::state::{Duty, state_file};
use crate::support::internal_handle::AsInternal;
use crate::tests::virtual_time;
use crate::{Error, NodeId};

/// Stand-ins for releases: with the wrong one, [`INSERT`] fails.
const WRONG_RELEASE: &str = "INSERT INTO t VALUES (2)";
const RIGHT_RELEASE: &str = "DELETE FROM t";
/// Longer than any timeout after which a member gives up on another.
const LONG: Duration = Duration::from_secs(30);

/// Changes the state of a stopped member.
fn install(cluster: &Cluster, id: NodeId, release: &str) {
    let path = state_file::current(&cluster.dir(id).join("state")).unwrap();
    Connection::open(path).unwrap().execute(release, []).unwrap();
    cluster.forget_checksums(id);
}

/// A stopped cluster. The members in `behind` have the wrong release, and [`INSERT`] only in their logs, followed by
/// `later_writes`. The members in `marked` have failed to apply it.
async fn after_power_loss(behind: &[NodeId], marked: &[NodeId], later_writes: u64) -> Cluster {
    let mut cluster = Cluster::new(3).await;
    script(&cluster.db(1), SCHEMA).await.unwrap();
    cluster.wait_same().await;
    for id in behind {
        cluster.kill(*id).await;
        cluster.save(*id, "state");
        cluster.start(*id).await;
    }
    for id in marked {
        plant_row(&mut cluster, *id).await;
    }
    lead(&cluster, 1).await;
    cluster.db(1).execute(INSERT, ()).await.unwrap();
    for _ in 0..later_writes {
        cluster.db(1).execute("INSERT INTO other VALUES (1)", ()).await.unwrap();
    }
    let index = cluster.db(1).seen_index();
    until("all have applied the log", || async { (1..=3).all(|id| cluster.db(id).seen_index() >= index) }).await;
    for id in 1..=3 {
        cluster.kill(id).await;
    }
    for id in behind {
        cluster.roll_back(*id, "state");
        install(&cluster, *id, WRONG_RELEASE);
    }
    cluster
}

/// Starts members, and checks that those in `waiting` still wait after a long time.
async fn start(cluster: &mut Cluster, ids: &[NodeId], waiting: &[NodeId]) {
    for id in ids {
        cluster.start(*id).await;
    }
    tokio::time::sleep(LONG).await;
    for db in waiting.iter().map(|id| cluster.db(*id)) {
        assert!(db.internal().waits_before().is_some() && !has_diverged(&db));
        assert_matches!(db.linearize().await, Err(Error::Busy { .. }));
        assert_matches!(db.execute("INSERT INTO other VALUES (2)", ()).await, Err(Error::Busy { .. }));
    }
}

async fn assert_only_correct_member(cluster: &Cluster, correct: NodeId) {
    let is_as_expected = |id| has_diverged(&cluster.db(id)) == (id != correct);
    until("the others are marked", || async { (1..=3).all(is_as_expected) }).await;
    until_serving(cluster, correct).await;
    assert_eq!(number(&cluster.db(correct), "SELECT sum(a) FROM t").await, 3);
}

async fn right_release_on_one_member_is_enough(later_writes: u64, takes_leader: bool) {
    let mut cluster = after_power_loss(&[1, 2, 3], &[], later_writes).await;
    start(&mut cluster, &[1, 2, 3], &[1, 2, 3]).await;
    let chosen = (1..=3).find(|id| cluster.db(*id).status().is_leader() == takes_leader).unwrap();
    cluster.kill(chosen).await;
    install(&cluster, chosen, RIGHT_RELEASE);
    start(&mut cluster, &[chosen], &[]).await;
    assert_only_correct_member(&cluster, chosen).await;
}

#[test]
fn all_members_wait_until_one_has_the_right_release() {
    virtual_time::run(async || right_release_on_one_member_is_enough(1, false).await);
}

#[test]
#[ignore = "slow"]
fn the_right_release_also_helps_if_the_waiting_members_accept_no_more_entries() {
    for takes_leader in [false, true] {
        virtual_time::run(async move || {
            right_release_on_one_member_is_enough(BACKLOG_ENTRIES_MAX + 9, takes_leader).await
        });
    }
}

#[test]
fn a_majority_waits_for_the_only_correct_voter() {
    virtual_time::run(async || {
        let mut cluster = after_power_loss(&[1, 2], &[], 0).await;
        start(&mut cluster, &[1, 2], &[1, 2]).await;
        cluster.start(3).await;
        assert_only_correct_member(&cluster, 3).await;
    });
}

#[test]
fn marked_members_do_not_replace_a_waiting_voter_even_while_it_is_down() {
    virtual_time::run(async || {
        let mut cluster = after_power_loss(&[1], &[2, 3], 0).await;
        start(&mut cluster, &[1, 2, 3], &[1]).await;
        cluster.kill(1).await;
        tokio::time::sleep(LONG).await;
        for db in [2, 3].map(|id| cluster.db(id)) {
            assert_matches!(db.linearize().await, Err(Error::Busy { .. }));
            assert!(!db.internal().condition().may(Duty::SupplyCopy));
        }
        install(&cluster, 1, RIGHT_RELEASE);
        cluster.start(1).await;
        assert_only_correct_member(&cluster, 1).await;
    });
}

#[test]
fn a_new_entry_in_place_of_an_inherited_one_causes_no_wait() {
    virtual_time::run(async || {
        let mut cluster = Cluster::with_schema(3, SCHEMA).await;
        lead(&cluster, 1).await;
        cluster.wait_same().await;
        // The isolated leader logs entries that are never committed.
        cluster.isolate(1);
        let consensus = std::sync::Arc::clone(&cluster.db(1).inner.consensus);
        let end = cluster.db(1).seen_index() + 5;
        for _ in 0..5 {
            let command = crate::entry::Batch { requests: Vec::new() }.encode().unwrap();
            drop(consensus.propose(command).await.unwrap());
        }
        drop(consensus);
        until("it has the entries", || async { cluster.db(1).status().last_log_index >= end }).await;
        cluster.kill(1).await;
        cluster.heal();
        until("the write succeeds", || async { cluster.db(2).execute(INSERT, ()).await.is_ok() }).await;
        let index = cluster.db(2).seen_index();
        assert!(index <= end);
        // No voter is left that could end a wait.
        for id in [2, 3] {
            cluster.db(id).internal().mark_diverged(index, "it differed".to_owned()).await.unwrap();
        }
        install(&cluster, 1, WRONG_RELEASE);
        cluster.start(1).await;
        until("the member is marked", || async { has_diverged(&cluster.db(1)) }).await;
    });
}
