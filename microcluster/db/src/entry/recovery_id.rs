//! Identifies a recovery from quorum loss.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::raft_types::{LogId, NodeId};
use crate::entry::LeaderId;

/// Identifies a recovery by its log id and a random number. All zeros mean no recovery.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[allow(missing_docs)]
pub struct RecoveryId {
    pub term: u64,
    /// The member on which the recovery ran.
    pub node: NodeId,
    pub index: u64,
    /// A random number, because a recovery that was undone and repeated has the same log id.
    pub nonce: u64,
}

impl fmt::Display for RecoveryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}-{}-{}", self.term, self.node, self.index, self.nonce)
    }
}

/// The text is not a recovery mark.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a recovery generation must be four numbers separated by dashes")]
pub struct InvalidRecoveryId;

impl FromStr for RecoveryId {
    type Err = InvalidRecoveryId;

    fn from_str(text: &str) -> Result<Self, InvalidRecoveryId> {
        let mut numbers = text.split('-').map(|number| number.parse::<u64>().map_err(|_| InvalidRecoveryId));
        let mut next = || numbers.next().unwrap_or(Err(InvalidRecoveryId));
        let mark = RecoveryId { term: next()?, node: next()?, index: next()?, nonce: next()? };
        numbers.next().map_or(Ok(mark), |_| Err(InvalidRecoveryId))
    }
}

impl From<RecoveryId> for LogId {
    fn from(RecoveryId { term, node, index, .. }: RecoveryId) -> Self {
        LogId::new(LeaderId { term, node_id: node }, index)
    }
}
