//! The join protocol as a state machine without I/O: what the joiner does next.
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
//! - **confirm**: the joiner asks to become a member. The leader adds it to Raft as a learner, has
//!   all members run `on_new_member`, lets it vote, then gives its row a role. A retry completes the
//!   remaining steps.
//! - **await**: the joiner waits for its own row as a member.
//! - **commit**: the joiner runs `post_join`, spends the token, writes `daemon.yaml`, and removes
//!   the record.
//!
//! A leader that cannot connect to the joiner rejects the join with the reason.
//!
//! The joiner may be a voter from the first confirm request onwards. It then deletes its log only after
//! the leader has confirmed that it is not a member (`Gone`), because a two-member cluster could not
//! elect a leader without that vote.
//!
//! When `on_new_member` fails on any member, the leader drops the joiner before it votes. When `post_join` fails, the
//! joiner has the leader remove it (`Withdraw`) before it deletes its log. In both cases the token can be used again,
//! because the joiner spends it last.

pub(super) mod admission;
pub(crate) mod divergence_repair;
pub(crate) mod eligibility;
mod reachability;
pub mod readmission;
pub mod tokens;
mod version_check;

use microcluster_client::{Address, InitConfig, MemberLocal, Name, Secret};
use serde::{Deserialize, Serialize};

pub(crate) use self::admission::{AdmitError, ConfirmError, JoinerState};
use crate::db::{Level, ModuleVersions, NodeId};

/// What a joiner needs to continue after a crash. It stores this before it does anything else.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct JoinRecord {
    pub id: NodeId,
    pub name: Name,
    pub address: Address,
    /// The DNS name that `address` was resolved from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<microcluster_client::HostAddress>,
    /// For the application's hooks.
    pub config: InitConfig,
    /// The secret of the token, which authenticates the joiner to the leader.
    pub secret: Secret,
    pub cluster_cert: String,
    pub cluster_key: Secret,
    /// The members to ask for the confirmation. The first one is the member that answered last.
    pub members: Vec<MemberLocal>,
    /// This is a member with corrupt files that joins again. Its application's hooks do not run.
    #[serde(default)]
    pub is_rebuild: bool,
    /// The hook `post_join` does not run again: it has succeeded, or the join cannot be undone any more.
    #[serde(default)]
    pub is_agreed: bool,
    #[serde(default)]
    pub failure_domain: u64,
}

/// Sent in one JSON object with the `JoinRequest`. A 0.1.0 leader ignores it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct JoinerVersions {
    /// How many schema updates of each module the joiner has.
    #[serde(default, skip_serializing_if = "ModuleVersions::is_empty")]
    pub modules: ModuleVersions,
    /// The lowest level of a cluster in which the joiner serves. Earlier releases serve at their own level alone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub serves_since: Option<Level>,
}

/// What an admitted joiner sends with the request to confirm it or to drop it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Claim {
    pub member_id: NodeId,
    pub secret: Secret,
}

/// What a joiner does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Record,
    Open,
    /// As `Open`, but after a restart: the joiner may vote already, so it must keep its log.
    Reopen,
    Confirm,
    Await,
    Commit,
    /// The hook `post_join` has failed: have the leader remove this member.
    Withdraw,
    /// Tell the leader, and delete all files of the join.
    Undo,
    /// This is a member.
    Joined,
    /// This is not a member, and nothing of the join is left.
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
    /// A hook of the application has failed.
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
            (Step::Open | Step::Reopen, Done) => Step::Confirm,
            (Step::Confirm, Done) => Step::Await,
            (Step::Await, Done) => Step::Commit,
            (Step::Commit, Done) => Step::Joined,
            (Step::Commit, Rejected) => Step::Withdraw,
            (Step::Withdraw, Done) => Step::Undo,
            (Step::Undo, Done) => Step::NotJoined,
            // The joiner cannot vote yet. If the leader cannot be told, it drops the row after its timeout.
            (Step::Record | Step::Open, Failed | Rejected) => Step::Undo,
            // The joiner may vote already; only the leader knows.
            (Step::Reopen | Step::Confirm | Step::Await | Step::Commit | Step::Withdraw | Step::Undo, Failed)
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
            Step::Await | Step::Commit => Step::Confirm,
            Step::Withdraw => Step::Commit,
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
        assert_eq!(taken, [Step::Record, Step::Open, Step::Confirm, Step::Await, Step::Commit, Step::Joined]);
    }

    #[test]
    fn after_a_confirm_only_the_leader_can_undo_the_join() {
        for step in [Step::Reopen, Step::Confirm, Step::Await, Step::Commit, Step::Withdraw] {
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
            (Step::Withdraw, Step::Commit),
            (Step::Undo, Step::Undo),
        ] {
            assert_eq!(step.again(), next);
        }
    }
}
