//! The data types of the Raft log and the peer protocol (identifiers, requests and values), and their encoding.

mod binding;
mod client_write;
mod clock;
pub(crate) mod codec;
mod error;
mod execution;
mod lock;
mod named_parameters;
mod parameters;
pub(crate) mod piece;
mod raft_types;
mod recovery_mark;
mod request;
mod restoration;
mod snapshot;
mod split;
mod statement_result;
mod submission;
mod touched;
mod value;

pub(crate) use binding::{Borrowed, RawText};
pub(crate) use client_write::{ClientWrite, IdempotencyKey, KeyReused, Permissions, TableAccess};
pub(crate) use clock::ClusterClock;
pub(crate) use codec::{CodecError, LOG_ID_BYTES, payload_bytes};
pub use error::Error;
pub(crate) use error::is_corruption;
pub(crate) use execution::Execution;
pub(crate) use lock::{Grant, LockCall, LockReply, Outcomes, Terms, TransactionGroup};
pub use named_parameters::Named;
pub(crate) use named_parameters::places;
pub use parameters::{Parameters, Params};
pub(crate) use raft_types::{
    Applied, Command, ERA_TERMS, Entry, LogId, NOBODY, Snapshot, SnapshotData, SnapshotMeta, StorageError,
    StorageIOError, StoredMembership, TypeConfig, Vote,
};
pub use raft_types::{NodeId, Peer};
pub(crate) use recovery_mark::RecoveryMark;
pub(crate) use request::{
    Batch, Body, DecodeError, Failure, NO_ROOM, Outcome, Request, RequestId, Scope, is_mark, is_restore, now_ms,
};
pub use request::{QueryResult, Statement};
pub use restoration::Counter;
pub(crate) use restoration::Restoration;
pub(crate) use snapshot::{IncomingSnapshot, SnapshotSource};
pub use statement_result::{Column, Description, StatementResult};
pub(crate) use submission::{Answer, Answered, Seen, Submission, SubmitError};
pub(crate) use touched::Touched;
pub(crate) use value::VALUE_BYTES_MAX;
pub use value::Value;
