//! Prevents split brain after disaster recovery, by isolating members of different recovery generations.
//!
//! After a recovery from quorum loss, some members may still have the old database: either the recovery dropped them,
//! or it was a mistake and they are the surviving cluster. In both cases the two sides must not accept each other's
//! requests. Over Raft, an old member would introduce its votes and entries; over the API, one side could remove the
//! other's members. Every Raft connection and every request between members therefore carries the sender's recovery
//! generation, and a member of a different generation rejects it. Installing the recovery archive moves a member to the
//! recovered cluster.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::entry::RecoveryId;
use crate::state::Replica;

/// The recovery that a member's database stems from.
#[derive(Default)]
pub struct RecoveryGeneration {
    source: RecoveryEvidence,
    /// Whether the log already says what to do.
    is_reported: AtomicBool,
}

/// Where the recovery is known from.
#[derive(Default)]
enum RecoveryEvidence {
    /// There is no database yet.
    #[default]
    Unknown,
    /// The state, which can change.
    State {
        state: Arc<Replica>,
        /// Whether the state or its log had any content when they were opened.
        has_begun: bool,
    },
    /// A note next to a lost database.
    Noted(RecoveryId),
}

impl RecoveryGeneration {
    /// For a state. `has_begun` says whether the state or its log has any content.
    pub fn new(state: Arc<Replica>, has_begun: bool) -> RecoveryGeneration {
        RecoveryGeneration { source: RecoveryEvidence::State { state, has_begun }, is_reported: AtomicBool::default() }
    }

    /// For a lost database.
    pub fn noted(recovery: RecoveryId) -> RecoveryGeneration {
        RecoveryGeneration { source: RecoveryEvidence::Noted(recovery), is_reported: AtomicBool::default() }
    }

    /// What this member reports: the last recovery, or all zeros if there was none. `None` for a node that is still
    /// empty, because the member that admits it sends it a state.
    pub fn own(&self) -> Option<RecoveryId> {
        match &self.source {
            RecoveryEvidence::Unknown => None,
            RecoveryEvidence::State { state, has_begun } => {
                (*has_begun || *state.applied.borrow() > 0).then(|| *state.recovery.borrow())
            }
            RecoveryEvidence::Noted(recovery) => Some(*recovery),
        }
    }

    /// Whether this member may talk to a member of the recovery `other`; if not, why. The first time that this member
    /// needs attention, the reason is logged too.
    pub fn check(&self, other: Option<RecoveryId>) -> Result<(), String> {
        compare(self.own(), other).map_err(|difference| {
            if difference.is_own && !self.is_reported.swap(true, Ordering::Relaxed) {
                tracing::error!("{}", difference.reason);
            }
            difference.reason.to_owned()
        })
    }

    /// Whether this member may talk to a member of the recovery `other`.
    pub fn is_same(&self, other: Option<RecoveryId>) -> bool {
        compare(self.own(), other).is_ok()
    }
}

impl fmt::Debug for RecoveryGeneration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Era").field(&self.own()).finish()
    }
}

/// Why two members do not talk to each other.
#[derive(Debug, PartialEq)]
struct Difference {
    reason: &'static str,
    /// Whether this member needs attention, perhaps in addition to the other.
    is_own: bool,
}

fn compare(local: Option<RecoveryId>, other: Option<RecoveryId>) -> Result<(), Difference> {
    let (Some(local), Some(other)) = (local, other) else { return Ok(()) };
    if local == other {
        return Ok(());
    }
    if local.term > other.term {
        let reason = "its database predates the cluster's recovery; `microctl status` says what to do";
        return Err(Difference { reason, is_own: false });
    }
    let reason = if local.term < other.term {
        "another member was recovered from quorum loss, and this member's database predates that recovery; start no \
         further member and delete no data before you have run `microctl status`"
    } else {
        "the cluster was recovered more than once, independently; start no further member and delete no data before \
         you have run `microctl status`"
    };
    Err(Difference { reason, is_own: true })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_members_of_the_same_recovery_talk_to_each_other() {
        let mark = |term, nonce| Some(RecoveryId { term, node: 1, index: 7, nonce });
        let (new, before, after) = (None, Some(RecoveryId::default()), mark(5, 1));
        for generation in [before, after] {
            assert_eq!(compare(generation, generation), Ok(()));
            assert_eq!(compare(generation, new), Ok(()), "a joiner");
            assert_eq!(compare(new, generation), Ok(()));
        }
        let rejected = |own, other, is_own: bool, hint: &str| {
            let found = compare(own, other);
            assert!(found.as_ref().is_err_and(|d| d.is_own == is_own && d.reason.contains(hint)), "{hint}: {found:?}");
        };
        rejected(before, after, true, "another member was recovered");
        rejected(after, before, false, "its database predates");
        rejected(after, mark(5, 2), true, "more than once");
    }
}
