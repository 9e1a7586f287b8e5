//! The join protocol as a state machine without I/O: whether the joiner continues, pauses or undoes its join.
//!
//! The order of the steps makes a crash at any point safe:
//!
//! - **reach**: the joiner listens at its address and presents its certificate there. The leader
//!   checks the token, then connects to that address.
//! - **present**: the joiner sends its token, and the leader inserts a `PENDING` row with a new id.
//!   After a crash the leader drops the row when its timeout expires. A retry with the same token
//!   finds the row.
//! - **record**: the joiner writes its join record. After a crash from here on, the next start
//!   continues the join.
//! - **open**: the joiner opens its database and its listener.
//! - **prepare**: the joiner asks for the log. The leader adds it to Raft as a learner, and the joiner
//!   runs `on_joining`.
//! - **confirm**: the joiner asks to become a member. When it is its turn, the leader has all members
//!   run `on_new_member`, lets it vote, then gives its row a role. A retry completes the remaining steps.
//! - **await**: the joiner waits for its own row as a member.
//! - **commit**: the joiner runs `post_join`, spends the token, writes `daemon.yaml`, and removes
//!   the record.
//!
//! A leader that cannot connect to the joiner rejects the join with the reason.
//!
//! The joiner may be a voter from its first request for the log onwards. It then deletes its log only after
//! the leader has confirmed that it is not a member (`Gone`), because a two-member cluster could not
//! elect a leader without that vote.
//!
//! When `on_new_member` fails on any member, the leader drops the joiner before it votes. When a hook of the
//! joiner fails, it has the leader remove it (`Withdraw`) before it deletes its log. In both cases the token can be
//! used again, because the joiner spends it last.

/// What a joiner does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Record,
    Open,
    /// As `Open`, but after a restart: the joiner may vote already, so it must keep its log.
    Reopen,
    Prepare,
    Confirm,
    Await,
    Commit,
    /// The application has rejected the join: have the leader remove this member.
    Withdraw,
    /// Tell the leader, and delete all files of the join.
    Undo,
    /// This daemon is a member.
    Joined,
    /// This daemon is not a member, and nothing of the join is left.
    NotJoined,
    /// The join pauses, and continues at the next start of the daemon.
    Suspended,
}

/// How a step ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Done,
    /// The leader says that this daemon is not joining.
    Gone,
    /// A hook of the application has failed, or its migrations differ from the cluster's.
    Rejected,
    /// The step has failed, or its outcome is still unknown after the timeout.
    Failed,
}

impl Step {
    /// The step that follows.
    pub fn next(self, outcome: Outcome) -> Step {
        use Outcome::{Done, Failed, Gone, Rejected};
        match (self, outcome) {
            (step @ (Step::Joined | Step::NotJoined | Step::Suspended), _) => step,
            (Step::Record, Done) => Step::Open,
            (Step::Open | Step::Reopen, Done) => Step::Prepare,
            (Step::Prepare, Done) => Step::Confirm,
            (Step::Confirm, Done) => Step::Await,
            (Step::Await, Done) => Step::Commit,
            (Step::Commit, Done) => Step::Joined,
            (Step::Prepare | Step::Commit, Rejected) => Step::Withdraw,
            (Step::Withdraw, Done) => Step::Undo,
            (Step::Undo, Done) => Step::NotJoined,
            // The joiner cannot vote yet. If the leader is unreachable, it drops the row after its timeout.
            (Step::Record | Step::Open, Failed | Rejected) => Step::Undo,
            // The joiner may vote already; only the leader knows.
            (Step::Reopen | Step::Prepare | Step::Confirm | Step::Await | Step::Commit, Failed)
            | (Step::Withdraw | Step::Undo, Failed)
            | (Step::Reopen | Step::Confirm | Step::Await | Step::Withdraw | Step::Undo, Rejected) => Step::Suspended,
            (Step::Undo, Gone) => Step::NotJoined,
            (_, Gone) => Step::Undo,
        }
    }

    /// The name of the test breakpoint after this step, for the steps of a successful join.
    pub fn done(self) -> Option<&'static str> {
        match self {
            Step::Record => Some("recorded"),
            Step::Open => Some("opened"),
            Step::Confirm => Some("confirmed"),
            Step::Await => Some("awaited"),
            _ => None,
        }
    }

    /// The step with which a suspended join continues.
    pub fn again(self) -> Step {
        match self {
            // The leader may have removed this member meanwhile.
            Step::Await | Step::Commit | Step::Withdraw => Step::Confirm,
            step => step,
        }
    }

    pub fn is_final(self) -> bool {
        matches!(self, Step::Joined | Step::NotJoined | Step::Suspended)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_steps_of_a_join_in_order() {
        let mut step = Step::Record;
        let mut taken = vec![step];
        while !step.is_final() {
            step = step.next(Outcome::Done);
            taken.push(step);
        }
        assert_eq!(
            taken,
            [Step::Record, Step::Open, Step::Prepare, Step::Confirm, Step::Await, Step::Commit, Step::Joined]
        );
    }

    #[test]
    fn after_a_confirm_only_the_leader_can_undo_the_join() {
        for step in [Step::Reopen, Step::Prepare, Step::Confirm, Step::Await, Step::Commit, Step::Withdraw] {
            assert_eq!(step.next(Outcome::Failed), Step::Suspended, "{step:?}");
        }
        assert_eq!(Step::Commit.next(Outcome::Rejected), Step::Withdraw, "the leader has to remove the member first");
        assert_eq!(Step::Withdraw.next(Outcome::Done), Step::Undo);
        for step in [Step::Record, Step::Open, Step::Confirm, Step::Await, Step::Withdraw] {
            assert_eq!(step.next(Outcome::Gone), Step::Undo, "{step:?}");
        }
        for step in [Step::Record, Step::Open] {
            assert_eq!(step.next(Outcome::Failed), Step::Undo, "{step:?}");
        }
        assert_eq!(Step::Undo.next(Outcome::Done), Step::NotJoined);
    }

    /// The leader can remove a member while its join waits.
    #[test]
    fn a_suspended_join_asks_the_leader_again() {
        for (step, next) in [
            (Step::Reopen, Step::Reopen),
            (Step::Confirm, Step::Confirm),
            (Step::Await, Step::Confirm),
            (Step::Commit, Step::Confirm),
            (Step::Withdraw, Step::Confirm),
            (Step::Undo, Step::Undo),
        ] {
            assert_eq!(step.again(), next);
        }
    }
}
