//! Tests elections among in-process members under network partitions.

use crate::entry::LeaderId;
use crate::support::internal_handle::AsInternal;
use tokio::time::sleep;

use super::*;
use crate::harness::simulated_network::{Blocked, Links};
use crate::harness::{Cluster, DEADLINE, number, script, until};
use crate::tests::virtual_time;

#[test]
fn each_voter_but_the_leader_has_a_position() {
    let of = |node_id| position(&[3, 1, 7], Some(3), &BTreeSet::new(), node_id);
    assert_eq!([1, 7, 3, 4].map(of), [Some(0), Some(1), None, None]);
    assert_eq!(position(&[3, 1, 7], Some(3), &BTreeSet::from([3, 7]), 7), Some(0), "a preferred voter goes first");
}

#[test]
fn rejects_a_pre_vote_during_the_lease_and_for_a_shorter_log() {
    virtual_time::run(async || {
        let mut cluster = Cluster::new(3).await;
        let leader = cluster.leader().await;
        let follower = cluster.db(leader % 3 + 1).inner.clone();
        let (elections, last) = (&follower.consensus.elections, follower.log.ends().1);
        until("the leader is heard of", async || !elections.would_vote(last)).await;
        until("the leader leads", async || !cluster.db(leader).inner.consensus.elections.would_vote(last)).await;
        let other = (leader + 1) % 3 + 1;
        cluster.kill(leader).await;
        cluster.isolate(other);
        until("the lease is over", async || elections.would_vote(follower.log.ends().1)).await;
        assert!(!elections.would_vote(None));
        assert!(
            !elections.would_vote(Some(LogId::new(LeaderId { term: 0, node_id: 9 }, u64::MAX))),
            "of an earlier term"
        );
    });
}

#[test]
fn a_voter_rejects_candidates_only_during_the_lease() {
    virtual_time::run(async || {
        let cluster = Cluster::new(3).await;
        let inner = cluster.db(2).inner.clone();
        let (elections, last) = (&inner.consensus.elections, inner.log.ends().1);
        let votes = async || elections.vote(VoteRequest::new(Vote::new(9, 3), last)).await.unwrap().vote_granted;
        sleep(elections.vote_lease * 2).await;
        assert!(!votes().await);
        cluster.isolate(2);
        sleep(elections.vote_lease).await;
        assert!(votes().await);
    });
}

#[test]
fn of_two_candidates_the_one_with_the_smaller_vote_gives_way() {
    virtual_time::run(async || {
        let mut cluster = Cluster::new(3).await;
        let term = cluster.db(1).status().term;
        cluster.wait_same().await;
        cluster.kill(1).await;
        for id in [2, 3] {
            virtual_time::slow_down_log(id, Duration::from_millis(50));
            cluster.db(id).inner.consensus.openraft().trigger().elect(false).await.unwrap();
        }
        until("one leads", async || cluster.db(2).status().leader == Some(3)).await;
        assert_eq!(cluster.db(3).status().term, term + 1);
    });
}

#[test]
fn a_late_request_to_campaign_does_not_depose_the_leader() {
    virtual_time::run(async || {
        let cluster = Cluster::new(3).await;
        let term = cluster.db(1).status().term;
        cluster.db(2).inner.consensus.campaign().await;
        sleep(Duration::from_secs(1)).await;
        assert_eq!(cluster.db(2).status().term, term);
    });
}

/// Followers may have entries that the leader has lost. New entries must not get the same log ids.
#[test]
fn a_leader_that_restarts_does_not_lead_in_the_same_term() {
    virtual_time::run(async || {
        let mut cluster = Cluster::new(1).await;
        let term = cluster.db(1).status().term;
        cluster.kill(1).await;
        cluster.start(1).await;
        assert_eq!((cluster.leader().await, cluster.db(1).status().term), (1, term + 1));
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
        let later = VoteRequest::new(Vote::new(elections.role().vote.leader_id.term + 5, leader), last);
        until("it votes", async || elections.vote(later.clone()).await.unwrap().vote_granted).await;
        cluster.heal();
        until("the other member leads", async || cluster.db(longer).status().is_leader()).await;
    });
}

#[test]
fn a_failed_candidate_starts_no_more_terms() {
    virtual_time::run(async || {
        let mut cluster = Cluster::new(3).await;
        cluster.isolate(2);
        cluster.kill(1).await;
        let term = cluster.db(2).status().term + 1;
        cluster.db(2).inner.consensus.openraft().trigger().elect(false).await.unwrap();
        sleep(Duration::from_secs(3)).await;
        assert_eq!(cluster.db(2).status().term, term);
        cluster.heal();
        cluster.db(2).execute("CREATE TABLE t(a)", ()).await.unwrap();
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

#[test]
fn the_leader_crashes_when_only_the_demoted_voter_knows_of_its_demotion() {
    virtual_time::run(async || {
        let links = Links::new(1);
        let mut cluster = Cluster::on(4, &links).await;
        let leader = cluster.db(1);
        leader.internal().set_voters([1, 2, 3].into()).await.unwrap();
        script(&leader, "CREATE TABLE t(a); INSERT INTO t VALUES (1)").await.unwrap();
        cluster.wait_same().await;
        links.shape(4, |from, to| (Duration::from_millis(if from == 3 || to == 3 { 1 } else { 40 }), 0.0));
        let mut status = cluster.db(3).status_watch();
        tokio::select! {
            _ = leader.internal().set_voters([1, 2, 4].into()) => panic!("the change overtook the demoted voter"),
            _ = status.wait_for(|status| !status.voters.contains(&3)) => links.silence(1, true),
        }
        cluster.kill(1).await;
        sleep(Duration::from_millis(100)).await;
        assert!([2, 4].iter().all(|id| cluster.db(*id).status().voters.contains(&3)));

        script(&cluster.db(2), "INSERT INTO t VALUES (2)").await.unwrap();
        assert_eq!(number(&cluster.db(3), "SELECT sum(a) FROM t").await, 3);
    });
}

/// Member 1 needs the stand-by's vote, and member 3 needs that of member 1. Neither could win if the stand-by had the
/// second leader's entry.
#[test]
fn two_leaders_fail_while_a_vote_moves_to_a_stand_by() {
    virtual_time::run(async || {
        let links = Links::new(1);
        let cluster = Cluster::on(4, &links).await;
        let first = cluster.db(1);
        first.internal().set_voters([1, 2, 3].into()).await.unwrap();
        script(&first, "CREATE TABLE t(a); INSERT INTO t VALUES (1)").await.unwrap();
        cluster.wait_same().await;
        links.shape(4, |from, to| (Duration::from_millis(if from == 3 || to == 3 { 20 } else { 1 }), 0.0));
        cluster.db(3).inner.consensus.elections.avoid_leadership(true);

        links.silence(1, true);
        timeout(Duration::from_millis(50), first.internal().set_voters([1, 2, 4].into())).await.unwrap_err();
        assert!(first.status().voters.contains(&4));

        let second = cluster.db(2).inner.consensus.openraft().wait(Some(DEADLINE));
        second.state(ServerState::Leader, "the second leader").await.unwrap();
        links.block(Blocked::Packets([(2, 3)].into()));
        sleep(Duration::from_millis(150)).await;
        links.silence(2, true);
        links.silence(1, false);

        script(&cluster.db(3), "INSERT INTO t VALUES (2)").await.unwrap();
        assert_eq!(number(&cluster.db(4), "SELECT sum(a) FROM t").await, 3);
    });
}
