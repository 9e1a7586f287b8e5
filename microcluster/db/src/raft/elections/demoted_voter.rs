//! The vote of a member that has the entry which demotes it, while the remaining voters may not.
//!
//! If the leader crashes then, the others still have the joint configuration, and may need this member's vote. Raft
//! would elect the member itself, because its log is the longest, but openraft lets no learner campaign. So the member
//! votes for a shorter log, if that is a prefix of its own and contains the joint configuration.
//!
//! No committed entry can be lost. Both configurations need a majority of the remaining voters, so such a majority has
//! every entry that was committed since. The candidate needs a majority of the same voters, and they compare logs as
//! usual.

use openraft::ServerState;

use super::Elections;
use crate::entry::LogId;

impl Elections {
    /// Whether this member votes for a log that ends with `last`, although its own is longer.
    pub(super) async fn accepts_shorter_log(&self, last: Option<LogId>) -> bool {
        if matches!(self.vote_and_state().1, ServerState::Follower | ServerState::Candidate) {
            return false;
        }
        let node_id = self.node_id;
        let accepts = self.raft.with_raft_state(move |state| {
            let (joint, demotion) = (state.membership_state.committed(), state.membership_state.effective());
            let (Some(last), Some(joint), Some(end)) = (last, *joint.log_id(), *demotion.log_id()) else {
                return false;
            };
            demotion.voter_ids().all(|id| id != node_id) && ends_between(last, joint, end)
        });
        accepts.await.unwrap_or(false)
    }
}

/// Whether the log that ends with `last` certainly has the entry `joint`, and is a prefix of the log with `demotion`.
fn ends_between(last: LogId, joint: LogId, demotion: LogId) -> bool {
    last.leader_id == demotion.leader_id && (joint.index..demotion.index).contains(&last.index)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::harness::simulated_network::Links;
    use crate::harness::{Cluster, number, script};
    use crate::tests::virtual_time;

    #[test]
    fn only_a_prefix_with_the_joint_configuration_is_accepted() {
        let id = |term, index| LogId::new(openraft::CommittedLeaderId::new(term, 1), index);
        let accepted = [(3, 9), (3, 10), (3, 11), (3, 12), (2, 11)]
            .map(|(term, index)| ends_between(id(term, index), id(3, 10), id(3, 12)));
        assert_eq!(accepted, [false, true, true, false, false]);
    }

    #[test]
    fn the_leader_crashes_when_only_the_demoted_voter_knows_of_its_demotion() {
        virtual_time::run(async || {
            let links = Links::new(1);
            let mut cluster = Cluster::on(4, &links).await;
            let leader = cluster.db(1);
            leader.set_voters([1, 2, 3].into()).await.unwrap();
            script(&leader, "CREATE TABLE t(a); INSERT INTO t VALUES (1)").await.unwrap();
            cluster.wait_same().await;
            links.shape(4, |from, to| (Duration::from_millis(if from == 3 || to == 3 { 1 } else { 40 }), 0.0));
            let mut status = cluster.db(3).status_watch();
            tokio::select! {
                _ = leader.set_voters([1, 2, 4].into()) => panic!("the change was faster than the demoted voter"),
                _ = status.wait_for(|status| !status.voters.contains(&3)) => links.silence(1, true),
            }
            cluster.kill(1).await;
            tokio::time::sleep(Duration::from_millis(100)).await;
            assert!([2, 4].iter().all(|id| cluster.db(*id).status().voters.contains(&3)));

            script(&cluster.db(2), "INSERT INTO t VALUES (2)").await.unwrap();
            assert_eq!(number(&cluster.db(3), "SELECT sum(a) FROM t").await, 3);
        });
    }
}
