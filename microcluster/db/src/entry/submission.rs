//! Requests to the leader's sequencer, and its responses.

use serde::{Deserialize, Serialize};

use super::raft_types::{NodeId, Peer};
use super::request::{NO_SPACE, Outcome, Request};
use super::request_id::RequestId;

/// A request to the leader's sequencer.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Submission {
    pub request: Request,
    pub reserved: Option<Retired>,
    /// The request is a retry, and may be in the log already.
    pub resent: bool,
}

impl Submission {
    pub fn new(request: Request) -> Submission {
        Submission { request, reserved: None, resent: false }
    }
}

/// Holds the place of a variant or an optional field that only earlier versions used, because the wire format
/// identifies both by their position. It has no value, so such a message can be neither sent nor decoded.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) enum Retired {}

/// Why a request was not sequenced, or got no response. Only after [`SubmitError::Lost`], the request may be in the
/// log.
#[derive(Debug, Clone, PartialEq, thiserror::Error, Serialize, Deserialize)]
pub enum SubmitError {
    /// Another member leads.
    #[error("this member is not the leader")]
    NotLeader { leader: Option<(NodeId, Peer)> },
    /// A majority of the voters does not respond.
    #[error("the leader cannot reach a majority of the voters")]
    NoQuorum,
    /// The transaction's lease has expired.
    #[error("the transaction conflicts with one sequenced before it")]
    Conflict,
    /// Too many requests wait.
    #[error("too many requests are waiting for the leader")]
    Busy,
    /// The leader stopped before it responded.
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
