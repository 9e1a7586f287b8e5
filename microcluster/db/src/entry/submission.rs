//! Requests to the leader's sequencer, and its responses.

use serde::{Deserialize, Serialize};

use super::accessed_tables::AccessedTables;
use super::raft_types::{NodeId, Peer};
use super::request::{Body, Failure, NO_SPACE, Outcome, Request, RequestId};

/// A request to the leader's sequencer.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Submission {
    pub request: Request,
    /// The snapshot and the tables of a transaction that ran without the write lock. Only 0.1.5 and 0.1.6 send this,
    /// while their replica is catching up with an old part of the log.
    pub unlocked: Option<(u64, AccessedTables)>,
    /// The request is a retry, and may be in the log already.
    pub resent: bool,
}

impl Submission {
    pub fn new(request: Request) -> Submission {
        Submission { request, unlocked: None, resent: false }
    }

    /// Replaces a transaction that ran without the write lock by a conflict, so that its member runs it again.
    pub fn reject_unlocked(mut self) -> Submission {
        if self.unlocked.take().is_some() {
            self.request.body = Body::Rejected(Failure::Conflict);
        }
        self
    }
}

/// Why a request was not sequenced, or got no answer. Only after [`SubmitError::Lost`], the request may be in the log.
#[derive(Debug, Clone, PartialEq, thiserror::Error, Serialize, Deserialize)]
pub enum SubmitError {
    /// Another member leads.
    #[error("this member is not the leader")]
    NotLeader { leader: Option<(NodeId, Peer)> },
    /// A majority of the voters does not answer.
    #[error("the leader cannot reach a majority of the voters")]
    NoQuorum,
    /// The transaction's lease has expired.
    #[error("the transaction conflicts with one sequenced before it")]
    Conflict,
    /// Too many requests wait.
    #[error("too many requests are waiting for the leader")]
    Busy,
    /// The leader stopped before it answered.
    #[error("the leader stopped before it responded")]
    Lost,
    /// The disk of the leader is full.
    #[error("{NO_SPACE}")]
    NoRoom,
    /// The write's id is so far behind its member's later ones that it would soon block them. It needs a new one.
    #[error("many later writes have overtaken the write")]
    Overtaken,
}

/// The outcome of a request and the log index that it was applied at.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct WriteResponse {
    pub index: u64,
    pub outcome: Outcome,
}

/// A request, the log index at which it was applied, and its outcome.
pub(crate) type CompletedWrite = (RequestId, u64, Outcome);
