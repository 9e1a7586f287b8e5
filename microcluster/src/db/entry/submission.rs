//! Requests to the leader's sequencer, and its responses.

use serde::{Deserialize, Serialize};

use super::accessed_tables::AccessedTables;
use super::raft_types::{NodeId, Peer};
use super::request::{Failure, NO_SPACE, Outcome, Request, RequestId};

/// A request to the leader's sequencer.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Submission {
    pub request: Request,
    /// Set for a transaction that ran without the write lock, in a cluster with members of 0.1.2 or earlier.
    pub seen: Option<Seen>,
    /// The request is a retry, and may be in the log already.
    pub resent: bool,
}

/// The snapshot that an interactive transaction ran on, and the tables that it touched there.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Seen {
    pub index: u64,
    pub touched: AccessedTables,
}

/// Why a request was not sequenced, or got no answer. Only after [`SubmitError::Lost`], the request may be in the log.
#[derive(Debug, Clone, PartialEq, thiserror::Error, Serialize, Deserialize)]
pub(crate) enum SubmitError {
    /// Another member leads.
    #[error("this member is not the leader")]
    NotLeader { leader: Option<(NodeId, Peer)> },
    /// A majority of the voters does not answer.
    #[error("the leader cannot reach a majority of the voters")]
    NoQuorum,
    /// The transaction's lease has expired, or the tables that it used without the lock have changed.
    #[error("the transaction conflicts with one sequenced before it")]
    Conflict,
    /// Too many requests wait.
    #[error("too many requests are waiting for the leader")]
    Busy,
    /// The leader stopped before it answered.
    #[error("the leader stopped before it responded")]
    Lost,
    /// The disk of the leader is full. Version 8040838 gets [`WriteResponse::disk_full_for_0_1_1`] instead.
    #[error("{NO_SPACE}")]
    NoRoom,
}

/// The outcome of a request and the log index that it was applied at.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct WriteResponse {
    pub index: u64,
    pub outcome: Outcome,
}

impl WriteResponse {
    /// [`SubmitError::NoRoom`] in the form that version 8040838 sends and knows.
    pub fn disk_full_for_0_1_1() -> WriteResponse {
        WriteResponse { index: 0, outcome: Outcome::Failed(Failure::Refused { message: NO_SPACE.to_owned() }) }
    }
}

/// A request, the log index at which it was applied, and its outcome.
pub(crate) type CompletedWrite = (RequestId, u64, Outcome);
