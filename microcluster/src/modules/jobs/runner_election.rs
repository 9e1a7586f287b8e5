//! The job runner role: which member holds it, and when another member takes over.

use std::time::Duration;

use crate::db::{Consistency, Database, Error, NodeId, Status};

/// The table that records the job runner.
pub(super) const TABLE: &str = "core_cluster_runner";
/// How long other members wait for a new leader to become the job runner, and how often they check that a job runs
/// while the leader does not run it.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(300);
/// How long a member that never leads leaves a vacant job to the others, which may just be starting.
pub(super) const LAST_RESORT_DELAY: Duration = Duration::from_secs(5);
/// The job for the absent names of a presence group: this, and the name of the group.
pub(super) const ABSENCE_PREFIX: &str = "on_absent ";

/// The row that says which member runs the jobs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct RunnerLease {
    /// The most recent job runner; 0 before the first one.
    pub member: NodeId,
    /// The term in which it became the runner as the leader, or 0.
    pub term: u64,
    /// Grows with each takeover.
    pub generation: u64,
}

/// The next step of a member that has jobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ElectionStep {
    /// Run the jobs.
    Run,
    /// Run the jobs, and record that the leader does.
    Record,
    /// Become the job runner, because this member is the leader.
    Take,
    /// The leader is not the job runner. Take over unless another member runs the jobs.
    TakeIfFree,
    /// Run nothing.
    Leave,
}

/// The next step of a member that serves, and that runs the jobs of `generation`, if any.
pub(super) fn step(part: RunnerLease, generation: Option<u64>, raft: &Status, last_resorts: &[NodeId]) -> ElectionStep {
    if !raft.has_quorum {
        // Another member may have taken over.
        return ElectionStep::Leave;
    }
    let runs = generation == Some(part.generation);
    let leader_has_it =
        part.term == raft.term && raft.leader == Some(part.member) && !last_resorts.contains(&part.member);
    match (raft.is_leader() && !last_resorts.contains(&raft.node_id), runs, leader_has_it) {
        (true, true, true) | (false, true, false) => ElectionStep::Run,
        (true, true, false) => ElectionStep::Record,
        (true, false, _) => ElectionStep::Take,
        (false, false, false) => ElectionStep::TakeIfFree,
        (false, _, true) => ElectionStep::Leave,
    }
}

/// The members that never lead, in the local replica. As the leader, they act like followers here.
pub(super) async fn last_resorts(db: &Database) -> Result<Vec<NodeId>, Error> {
    let sql = "SELECT id FROM core_cluster_members WHERE never_leads";
    db.query(Consistency::Local, sql, (), |row| row.get::<_, i64>(0).map(i64::cast_unsigned)).await
}

impl RunnerLease {
    /// The row in the local replica.
    pub async fn read(db: &Database) -> Result<RunnerLease, Error> {
        let sql = "SELECT member, term, generation FROM core_cluster_runner";
        let row = db.query_row(Consistency::Local, sql, (), |row| {
            let number = |column| row.get::<_, i64>(column).map(i64::cast_unsigned);
            Ok(RunnerLease { member: number(0)?, term: number(1)?, generation: number(2)? })
        });
        Ok(row.await?.unwrap_or_default())
    }

    /// Makes a member the job runner, with the next generation. Returns that generation, or `None` if another member
    /// was faster.
    pub async fn take(self, db: &Database, member: NodeId, term: u64) -> Result<Option<u64>, Error> {
        let next = self.generation + 1;
        let sql = "UPDATE core_cluster_runner SET member = ?1, term = ?2, generation = ?3 WHERE generation = ?4";
        let taken = db.execute(sql, [member, term, next, self.generation].map(u64::cast_signed)).await?;
        Ok((taken == 1).then_some(next))
    }

    /// Records that the member that runs the jobs leads in this term.
    pub async fn record_term(self, db: &Database, term: u64) -> Result<(), Error> {
        let sql = "UPDATE core_cluster_runner SET term = ?1 WHERE generation = ?2";
        db.execute(sql, [term, self.generation].map(u64::cast_signed)).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::db::RaftState;

    const OWN: NodeId = 1;

    fn raft(leader: Option<NodeId>, term: u64) -> Status {
        let mut status = Status::default();
        (status.node_id, status.term, status.leader, status.has_quorum) = (OWN, term, leader, leader.is_some());
        status.state = if leader == Some(OWN) { RaftState::Leader } else { RaftState::Follower };
        (status.last_log_index, status.applied_index) = (9, 9);
        status
    }

    fn step(part: RunnerLease, generation: Option<u64>, raft: &Status) -> ElectionStep {
        super::step(part, generation, raft, &[])
    }

    #[test]
    fn a_leader_that_never_leads_has_no_claim_to_the_jobs() {
        let step = |part, generation, leader| super::step(part, generation, &raft(Some(leader), 5), &[leader]);
        let of = |member| RunnerLease { member, term: 5, generation: 3 };
        assert_eq!(step(of(2), None, OWN), ElectionStep::TakeIfFree);
        assert_eq!(step(of(OWN), Some(3), OWN), ElectionStep::Run, "until another member takes them");
        assert_eq!(step(of(2), None, 2), ElectionStep::TakeIfFree);
    }

    #[test]
    fn the_leader_takes_the_part_once_in_each_term() {
        let first = RunnerLease::default();
        assert_eq!(step(first, None, &raft(Some(OWN), 1)), ElectionStep::Take);
        let part = RunnerLease { member: OWN, term: 1, generation: 1 };
        assert_eq!(step(part, Some(1), &raft(Some(OWN), 1)), ElectionStep::Run);
        assert_eq!(step(part, None, &raft(Some(OWN), 1)), ElectionStep::Take, "its jobs had to end meanwhile");
        assert_eq!(step(part, Some(1), &raft(Some(OWN), 2)), ElectionStep::Record, "the same leader in a new term");
        let of_other = RunnerLease { member: 2, term: 1, generation: 2 };
        assert_eq!(step(of_other, Some(1), &raft(Some(OWN), 2)), ElectionStep::Take);
    }

    #[test]
    fn a_follower_runs_the_jobs_only_while_the_leader_does_not() {
        let part = RunnerLease { member: 2, term: 5, generation: 3 };
        assert_eq!(step(part, None, &raft(Some(2), 5)), ElectionStep::Leave, "the leader runs them");
        assert_eq!(step(part, None, &raft(Some(2), 6)), ElectionStep::TakeIfFree, "it led before a restart");
        assert_eq!(step(part, None, &raft(Some(3), 6)), ElectionStep::TakeIfFree, "a new leader");
        let own = RunnerLease { member: OWN, term: 5, generation: 3 };
        assert_eq!(step(own, Some(3), &raft(Some(2), 6)), ElectionStep::Run, "until the new leader takes the part");
        assert_eq!(step(own, Some(3), &raft(None, 6)), ElectionStep::Leave, "without a quorum");
        assert_eq!(step(part, Some(2), &raft(Some(2), 5)), ElectionStep::Leave, "the leader has taken the part");
    }
}
