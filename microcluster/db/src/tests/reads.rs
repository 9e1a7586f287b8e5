//! Linearizable reads share a request to the quorum, and wait for no writer.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;

use super::virtual_time;
use crate::entry::{Batch, Body, Request, RequestId, Scope, SubmitError, Vote};
use crate::harness::{Cluster, address, until};
use crate::raft::{Call, Follower, Reply};
use crate::{Consistency, NodeId};

/// Much less than the timeout of a read.
const SOON: Duration = Duration::from_secs(3);
const READS: usize = 200;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn linearizable_reads_that_arrive_together_share_a_round_of_the_quorum() {
    let cluster = Cluster::new(3).await;
    let db = cluster.db(cluster.leader().await);
    db.execute("CREATE TABLE t(a)", ()).await.unwrap();
    let rounds = || db.inner.consensus.leadership.read_rounds.load(Ordering::Relaxed);
    let before = rounds();
    let read = || db.query_row(Consistency::Linearizable, "SELECT count(*) FROM t", (), |row| row.get::<_, i64>(0));
    for response in join_all((0..READS).map(|_| read())).await {
        assert_eq!(response.unwrap(), Some(0));
    }
    let taken = rounds() - before;
    assert!((1..READS as u64 / 4).contains(&taken), "{READS} reads took {taken} rounds");
}

/// `Busy` would be final, and fail the reads of healthy members.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_shuts_down_sends_reads_to_its_successor() {
    let mut cluster = Cluster::new(1).await;
    let db = cluster.db(1);
    cluster.kill(1).await;
    let response = db.inner.consensus.read_index.on_leader().await;
    assert_eq!(response, Err(SubmitError::NotLeader { leader: None }));
}

/// The follower and the leader are a majority of three voters.
#[test]
fn a_follower_that_reads_confirms_its_leader_itself() {
    virtual_time::run(async || {
        let cluster = Cluster::new(3).await;
        let leader = cluster.leader().await;
        let id = (1..=3).find(|id| *id != leader).unwrap();
        let (leader, follower) = (cluster.db(leader), cluster.db(id));
        follower.execute("CREATE TABLE t(a)", ()).await.unwrap();
        let vote = || (leader.inner.log.vote(), follower.inner.log.vote());
        until("it follows", async || vote().0 == vote().1).await;
        let rounds = || leader.inner.consensus.leadership.read_rounds.load(Ordering::Relaxed);
        let before = rounds();
        for rows in 0..20 {
            let count =
                follower.query_row(Consistency::Linearizable, "SELECT count(*) FROM t", (), |row| row.get::<_, i64>(0));
            assert_eq!(count.await.unwrap(), Some(rows));
            leader.execute("INSERT INTO t VALUES (1)", ()).await.unwrap();
        }
        // A change of the leader can cost some rounds.
        assert!(rounds() - before < 5, "{} rounds for 20 reads: nobody else is to be asked", rounds() - before);
        // An earlier version sends no vote, and a follower of another leader sends one that does not help.
        // Then the leader asks the other voters.
        let said = follower.inner.consensus.read_index.follower().unwrap();
        let stale = Follower { vote: Vote::new(99, id), ..said };
        until("only what helps is taken", async || {
            let node_id = leader.inner.service.node_id;
            let (before, applied) = (rounds(), *leader.inner.shared.applied.borrow());
            for (asking, more) in [(Some(said), 0), (None, 1), (Some(stale), 2)] {
                let asked =
                    follower.inner.consensus.peers.call(node_id, &address(node_id), Call::ReadIndex(asking)).await;
                // The leader may have changed twice meanwhile.
                if !matches!(asked, Ok(Reply::ReadIndex(Ok(index))) if index >= applied) || rounds() != before + more {
                    return false;
                }
            }
            true
        })
        .await;
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reads_and_transactions_that_only_read_wait_for_no_writer() {
    let cluster = Cluster::new(1).await;
    let db = cluster.db(1);
    db.execute("CREATE TABLE t(a)", ()).await.unwrap();
    let shared = Arc::clone(&db.inner.shared);
    let busy = shared.gate.enter_as_writer();
    let writing = db.clone();
    let write = tokio::spawn(async move { writing.execute("INSERT INTO t VALUES (1)", ()).await });
    let local = db.query_row(Consistency::Local, "SELECT count(*) FROM t", (), |row| row.get::<_, i64>(0));
    assert_eq!(tokio::time::timeout(SOON, local).await.expect("a read waits").unwrap(), Some(0));
    let closure = db.local_transaction(|tx| tx.query_row("SELECT count(*) FROM t", (), |row| row.get::<_, i64>(0)));
    assert_eq!(tokio::time::timeout(SOON, closure).await.expect("a closure that reads waits").unwrap(), 0);
    assert!(!write.is_finished(), "the writer was busy all the time");
    drop(busy);
    write.await.unwrap().unwrap();
}

/// Raft's task on the leader does nothing else while it syncs an entry.
#[test]
fn linearizable_reads_wait_for_no_disk() {
    virtual_time::run(async || {
        let cluster = Cluster::new(3).await;
        cluster.db(1).execute("CREATE TABLE t(a)", ()).await.unwrap();
        let slow_down = |delay| (1..=3).for_each(|id| virtual_time::slow_down_log(id, delay));
        let leader = cluster.leader().await;
        slow_down(Duration::from_secs(2));
        let writing = cluster.db(leader).clone();
        let log = || (writing.inner.log.ends().1, writing.inner.log.stats().fsyncs);
        let (last, syncs) = log();
        let write = {
            let db = writing.clone();
            tokio::spawn(async move { db.execute("INSERT INTO t VALUES (1)", ()).await })
        };
        until("the log is given the entry", async || log().0 != last).await;
        let reads = (1..=3).map(|id| {
            let db = cluster.db(id).clone();
            async move { db.query(Consistency::Linearizable, "SELECT a FROM t", (), |_| Ok(())).await }
        });
        let reads = join_all(reads).await;
        let is_synced = log().1 != syncs;
        slow_down(Duration::ZERO);
        write.await.unwrap().unwrap();
        assert!(reads.iter().all(Result::is_ok), "{reads:?}");
        assert!(!is_synced, "the reads waited for the leader's disk");
    });
}

/// Its own Raft learns of the next leader only when its disk is done.
#[test]
fn a_leader_that_is_replaced_for_its_slow_disk_redirects_its_clients_immediately() {
    virtual_time::run(async || {
        let cluster = Cluster::new(3).await;
        cluster.db(1).execute("CREATE TABLE t(a)", ()).await.unwrap();
        let leader = cluster.leader().await;
        let old = cluster.db(leader).clone();
        let syncs = || old.inner.log.stats().fsyncs;
        virtual_time::slow_down_log(leader, Duration::from_secs(4));
        let (before, led) = (syncs(), old.status().is_leader());
        let written = old.execute("INSERT INTO t VALUES (1)", ()).await;
        let (is_synced, leads) = (syncs() != before, old.status().is_leader());
        virtual_time::slow_down_log(leader, Duration::ZERO);
        written.unwrap();
        assert!(led && !leads, "the leader was not replaced");
        assert!(!is_synced, "the write waited for the slow disk");
    });
}

/// A follower may have applied committed entries, and shown them, before the leader has.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_linearizable_read_sees_what_was_seen_before_on_another_member() {
    let cluster = Cluster::new(3).await;
    let leader = cluster.leader().await;
    let (leader, follower) = (cluster.db(leader), cluster.db(leader % 3 + 1));
    leader.execute("CREATE TABLE t(a)", ()).await.unwrap();
    let shared = &leader.inner.shared;
    let busy = shared.gate.enter_as_writer();
    // The leader is applying the first write, and the second waits behind it, only on this member. The sequencer would
    // wait for the writer thread, so the entries go to Raft directly.
    let mut writes = Vec::new();
    for rows in 1..=2_i64 {
        let id = RequestId { origin: 7, sequence: rows.cast_unsigned() };
        let (scope, body) = (Scope::User, Body::Script("INSERT INTO t VALUES (1)".to_owned()));
        let request =
            Request { id, completed_below: 1, time_ms: 0, seed: 0, only_in_term: None, scope, write: body.into() };
        writes.push(leader.inner.consensus.propose(Batch { requests: vec![request] }.encode().unwrap()).await.unwrap());
        until("the follower applies it", async || {
            let sql = "SELECT count(*) FROM t";
            let count = follower.query_row(Consistency::Local, sql, (), |row| row.get::<_, i64>(0)).await;
            count.is_ok_and(|count| count == Some(rows))
        })
        .await;
    }
    let seen = *follower.inner.shared.applied.borrow();
    assert!(*shared.applied.borrow() < seen, "the leader has applied it");
    assert!(leader.inner.consensus.read_index.on_leader().await.unwrap() >= seen);
    drop(busy);
    for write in writes {
        write.await.unwrap();
    }
}

/// An acknowledged write counts, even if no other task has been notified of it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_linearizable_read_of_the_only_member_sees_what_was_acknowledged() {
    let cluster = Cluster::new(1).await;
    let db = cluster.db(1);
    for sql in ["CREATE TABLE t(a)", "INSERT INTO t VALUES (1)"] {
        db.execute(sql, ()).await.unwrap();
        let seen = db.seen_index();
        assert!(db.inner.consensus.read_index.on_leader().await.unwrap() >= seen);
    }
}

/// A replaced leader may not know its successor. A voter that follows another vote does not confirm the old leader.
#[test]
fn a_voter_confirms_the_vote_that_it_follows_and_no_other() {
    virtual_time::run(async || {
        let cluster = Cluster::new(3).await;
        let old = cluster.leader().await;
        let vote_of = |id: NodeId| cluster.db(id).inner.log.vote().unwrap();
        let vote = vote_of(old);
        let voters: Vec<NodeId> = (1..=3).filter(|id| *id != old).collect();
        let confirms = async |from: NodeId, to: NodeId| {
            let peers = Arc::clone(&cluster.db(from).inner.consensus.peers);
            match peers.call(to, &address(to), Call::Confirm(vote)).await.unwrap() {
                Reply::Confirmed(confirmed) => confirmed,
                reply => panic!("{reply:?}"),
            }
        };
        until("all follow", async || vote_of(voters[0]) == vote && vote_of(voters[1]) == vote).await;
        assert!(confirms(old, voters[0]).await && confirms(old, voters[1]).await);
        cluster.db(voters[0]).inner.consensus.openraft().trigger().elect(false).await.unwrap();
        until("another vote", async || vote_of(voters[0]) != vote && vote_of(voters[1]) != vote).await;
        assert!(!confirms(old, voters[0]).await && !confirms(old, voters[1]).await);
    });
}
