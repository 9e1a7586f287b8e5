//! Tests elections among in-process members under network partitions.

use openraft::CommittedLeaderId;

use super::*;
use crate::harness::{Cluster, until};
use crate::tests::virtual_time;

#[test]
fn each_voter_but_the_leader_has_a_position() {
    let of = |node_id| position(&[3, 1, 7], Some(3), &BTreeSet::new(), node_id);
    assert_eq!([1, 7, 3, 4].map(of), [Some(0), Some(1), None, None]);
    assert_eq!(position(&[3, 1, 7], Some(3), &BTreeSet::from([3, 7]), 7), Some(0), "a preferred voter goes first");
}

#[test]
fn refuses_a_pre_vote_during_the_lease_and_for_a_shorter_log() {
    virtual_time::run(async || {
        let mut cluster = Cluster::new(3).await;
        let leader = cluster.leader().await;
        let follower = cluster.db(leader % 3 + 1).inner.clone();
        let (elections, last) = (&follower.consensus.elections, follower.log.ends().1);
        until("the leader is heard of", async || !elections.would_vote(last).await).await;
        until("the leader leads", async || !cluster.db(leader).inner.consensus.elections.would_vote(last).await).await;
        let other = (leader + 1) % 3 + 1;
        cluster.kill(leader).await;
        cluster.isolate(other);
        until("the lease is over", async || elections.would_vote(follower.log.ends().1).await).await;
        assert!(!elections.would_vote(None).await);
        assert!(
            !elections.would_vote(Some(LogId::new(CommittedLeaderId::new(0, 9), u64::MAX))).await,
            "of an earlier term"
        );
    });
}

/// Otherwise they would vote for each other, and both wait for the result.
#[test]
fn of_two_candidates_the_one_with_the_smaller_vote_gives_way() {
    virtual_time::run(async || {
        let mut cluster = Cluster::new(3).await;
        let leader = cluster.leader().await;
        let one = leader % 3 + 1;
        cluster.isolate(one);
        cluster.kill(leader).await;
        let inner = cluster.db(one).inner.clone();
        let (elections, last) = (&inner.consensus.elections, inner.log.ends().1);
        let vote = |term, id| VoteRequest::new(Vote::new(term, id), last);
        let term = elections.vote_and_state().0.leader_id.term + 1;
        until("its lease is over", async || elections.lease_ends() <= Instant::now()).await;
        until("it may be a candidate", async || {
            elections.begin_candidacy(Vote::new(term, 9)).map(std::mem::forget).is_some()
        })
        .await;
        assert!(elections.begin_candidacy(Vote::new(term, 9)).is_none(), "it does already");
        assert!(!elections.vote(vote(term, 8)).await.unwrap().vote_granted);
        until("it votes", async || elections.vote(vote(term, 10)).await.unwrap().vote_granted).await;
        until("its vote is known", async || elections.vote_and_state().0 == Vote::new(term, 10)).await;
        assert!(elections.vote.lock().candidacy.is_none());
    });
}

/// The log of `shorter` ends earlier, so it cannot win. The other member has to learn its later vote.
#[test]
#[ignore = "slow"]
fn a_later_vote_of_a_voter_with_a_shorter_log_does_not_block_an_election() {
    virtual_time::run(async || {
        let mut cluster = Cluster::new(3).await;
        cluster.db(1).execute("CREATE TABLE t(a)", ()).await.unwrap();
        let leader = cluster.leader().await;
        let (longer, shorter) = (leader % 3 + 1, (leader + 1) % 3 + 1);
        cluster.isolate(shorter);
        cluster.db(longer).execute("INSERT INTO t VALUES (1)", ()).await.unwrap();
        cluster.kill(leader).await;
        let (inner, last) = (cluster.db(shorter).inner.clone(), cluster.db(longer).inner.log.ends().1);
        let elections = &inner.consensus.elections;
        let later = VoteRequest::new(Vote::new(elections.vote_and_state().0.leader_id.term + 5, leader), last);
        until("it votes", async || elections.vote(later.clone()).await.unwrap().vote_granted).await;
        cluster.heal();
        until("the other member leads", async || cluster.db(longer).status().is_leader()).await;
    });
}

/// With slow disks, it would otherwise begin one term after the other, and never get an answer in time.
#[test]
fn becomes_a_follower_again_after_a_failed_election() {
    virtual_time::run(async || {
        let mut cluster = Cluster::new(3).await;
        let leader = cluster.leader().await;
        let one = leader % 3 + 1;
        cluster.isolate(one);
        cluster.kill(leader).await;
        let inner = cluster.db(one).inner.clone();
        let elections = &inner.consensus.elections;
        let own = Vote::new(elections.vote_and_state().0.leader_id.term + 1, one);
        inner.consensus.openraft().trigger().elect().await.unwrap();
        until("it is a candidate", async || elections.vote_and_state() == (own, ServerState::Candidate)).await;
        let nobody = Vote::new(own.leader_id.term, NOBODY);
        let is_follower = async || {
            // It does this itself only if a majority would vote for it, and here no other member answers.
            elections.step_down(own).await;
            elections.vote_and_state() == (nobody, ServerState::Follower)
        };
        until("it is a follower", is_follower).await;
        cluster.heal();
        cluster.leader().await;
        cluster.db(one).execute("CREATE TABLE t(a)", ()).await.unwrap();
    });
}

#[test]
fn a_voter_that_is_cut_off_does_not_raise_the_term() {
    virtual_time::run(async || {
        let cluster = Cluster::new(3).await;
        let leader = cluster.leader().await;
        let away = leader % 3 + 1;
        cluster.isolate(away);
        until("it knows of no leader", async || cluster.db(away).status().leader.is_none()).await;
        let term = cluster.db(away).status().term;
        // Without PreVote, it would begin three terms a second.
        sleep(Duration::from_secs(2)).await;
        assert_eq!(cluster.db(away).status().term, term);
        cluster.heal();
        until("it follows", async || cluster.db(away).status().leader.is_some()).await;
        cluster.db(away).execute("CREATE TABLE t(a)", ()).await.unwrap();
        cluster.wait_same().await;
    });
}
