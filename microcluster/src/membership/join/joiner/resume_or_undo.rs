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
//! elect a leader without that vote. A recovery from quorum loss ends the join too, and the joiner then keeps its
//! database in `database.removed`.
//!
//! When `on_new_member` fails on any member, the leader drops the joiner before it votes. When a hook of the
//! joiner fails, it has the leader remove it (`Withdraw`) before it deletes its log. In both cases the token can be
//! used again, because the joiner spends it last.

/// What a joiner does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum JoinStep {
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
    /// Tell the leader that this joiner gives up.
    Undo,
    /// This daemon is a member.
    Joined,
    /// This daemon is not a member, and deletes all files of the join.
    NotJoined,
    /// The join pauses, and continues at the next start of the daemon.
    Suspended,
}

/// How a step ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StepOutcome {
    Done,
    /// The leader says that this daemon is not joining, or the cluster was recovered without it.
    Gone,
    /// A hook of the application has failed, or its migrations differ from the cluster's.
    Rejected,
    /// The step has failed, or its outcome is still unknown after the timeout.
    Failed,
}

impl JoinStep {
    /// The step that follows.
    pub fn next(self, outcome: StepOutcome) -> JoinStep {
        use StepOutcome::{Done, Failed, Gone, Rejected};
        match (self, outcome) {
            (step @ (JoinStep::Joined | JoinStep::NotJoined | JoinStep::Suspended), _) => step,
            (JoinStep::Record, Done) => JoinStep::Open,
            (JoinStep::Open | JoinStep::Reopen, Done) => JoinStep::Prepare,
            (JoinStep::Prepare, Done) => JoinStep::Confirm,
            (JoinStep::Confirm, Done) => JoinStep::Await,
            (JoinStep::Await, Done) => JoinStep::Commit,
            (JoinStep::Commit, Done) => JoinStep::Joined,
            (JoinStep::Prepare | JoinStep::Commit, Rejected) => JoinStep::Withdraw,
            (JoinStep::Withdraw, Done) => JoinStep::Undo,
            (JoinStep::Undo, Done) => JoinStep::NotJoined,
            // The joiner cannot vote yet. If the leader is unreachable, it drops the row after its timeout.
            (JoinStep::Record | JoinStep::Open, Failed | Rejected) => JoinStep::Undo,
            // The joiner may vote already; only the leader knows.
            (JoinStep::Reopen | JoinStep::Prepare | JoinStep::Confirm | JoinStep::Await | JoinStep::Commit, Failed)
            | (JoinStep::Withdraw | JoinStep::Undo, Failed)
            | (
                JoinStep::Reopen | JoinStep::Confirm | JoinStep::Await | JoinStep::Withdraw | JoinStep::Undo,
                Rejected,
            ) => JoinStep::Suspended,
            (JoinStep::Undo, Gone) => JoinStep::NotJoined,
            (_, Gone) => JoinStep::Undo,
        }
    }

    /// The name of the test breakpoint after this step, for the steps of a successful join.
    pub fn done(self) -> Option<&'static str> {
        match self {
            JoinStep::Record => Some("recorded"),
            JoinStep::Open => Some("opened"),
            JoinStep::Confirm => Some("confirmed"),
            JoinStep::Await => Some("awaited"),
            _ => None,
        }
    }

    /// The step with which a suspended join continues.
    pub fn again(self) -> JoinStep {
        match self {
            // The leader may have removed this member meanwhile.
            JoinStep::Await | JoinStep::Commit | JoinStep::Withdraw => JoinStep::Confirm,
            step => step,
        }
    }

    pub fn is_final(self) -> bool {
        matches!(self, JoinStep::Joined | JoinStep::NotJoined | JoinStep::Suspended)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_steps_of_a_join_in_order() {
        let mut step = JoinStep::Record;
        let mut taken = vec![step];
        while !step.is_final() {
            step = step.next(StepOutcome::Done);
            taken.push(step);
        }
        assert_eq!(
            taken,
            [
                JoinStep::Record,
                JoinStep::Open,
                JoinStep::Prepare,
                JoinStep::Confirm,
                JoinStep::Await,
                JoinStep::Commit,
                JoinStep::Joined
            ]
        );
    }

    #[test]
    fn after_a_confirm_only_the_leader_can_undo_the_join() {
        for step in [
            JoinStep::Reopen,
            JoinStep::Prepare,
            JoinStep::Confirm,
            JoinStep::Await,
            JoinStep::Commit,
            JoinStep::Withdraw,
        ] {
            assert_eq!(step.next(StepOutcome::Failed), JoinStep::Suspended, "{step:?}");
        }
        assert_eq!(
            JoinStep::Commit.next(StepOutcome::Rejected),
            JoinStep::Withdraw,
            "the leader has to remove the member first"
        );
        assert_eq!(JoinStep::Withdraw.next(StepOutcome::Done), JoinStep::Undo);
        for step in [JoinStep::Record, JoinStep::Open, JoinStep::Confirm, JoinStep::Await, JoinStep::Withdraw] {
            assert_eq!(step.next(StepOutcome::Gone), JoinStep::Undo, "{step:?}");
        }
        for step in [JoinStep::Record, JoinStep::Open] {
            assert_eq!(step.next(StepOutcome::Failed), JoinStep::Undo, "{step:?}");
        }
        assert_eq!(JoinStep::Undo.next(StepOutcome::Done), JoinStep::NotJoined);
    }

    /// The leader can remove a member while its join waits.
    #[test]
    fn a_suspended_join_asks_the_leader_again() {
        for (step, next) in [
            (JoinStep::Reopen, JoinStep::Reopen),
            (JoinStep::Confirm, JoinStep::Confirm),
            (JoinStep::Await, JoinStep::Confirm),
            (JoinStep::Commit, JoinStep::Confirm),
            (JoinStep::Withdraw, JoinStep::Confirm),
            (JoinStep::Undo, JoinStep::Undo),
        ] {
            assert_eq!(step.again(), next);
        }
    }
}
