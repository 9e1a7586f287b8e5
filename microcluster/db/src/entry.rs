//! The data types of the Raft log and the peer protocol (identifiers, requests and values), and their encoding.

mod accessed_tables;
mod binding;
pub(crate) mod chunk;
pub(crate) mod codec;
mod counter;
mod deserialize;
mod error;
mod execution_header;
mod failure;
mod lock_messages;
mod log_entries;
mod monotonic_clock;
mod named_parameters;
mod nesting;
mod parameters;
mod permissions;
mod precondition;
mod premise;
mod raft_types;
mod receipt;
mod recording;
mod recovery_id;
mod request;
mod request_id;
mod round_trip;
mod script_parameters;
mod seed;
mod serialize;
mod shortage;
mod size_limits;
mod snapshot;
mod spool;
mod statement;
mod statement_result;
mod submission;
mod value;
mod write;

pub(crate) use accessed_tables::AccessedTables;
pub(crate) use binding::{Borrowed, RawText};
pub(crate) use codec::{CodecError, LOG_ID_BYTES, PostcardReadError, PostcardWriteError, payload_bytes};
pub use counter::Counter;
pub use deserialize::from_row;
pub(crate) use deserialize::{from_values, require_returning};
pub use error::Error;
pub(crate) use error::{is_checksum_mismatch, is_corruption, is_local_fault};
pub(crate) use execution_header::Execution;
pub(crate) use failure::{CLOSED_FENCE, Failure};
pub use failure::{KeyReused, Undone};
pub(crate) use lock_messages::{Claimant, LockCall, LockGrant, LockReply, Outcomes, Shares, Terms, TransactionGroup};
pub(crate) use log_entries::CLUSTER_DIGITS;
pub use log_entries::{InvalidLogEntries, LogEntries};
pub(crate) use monotonic_clock::ClusterClock;
pub use named_parameters::Named;
pub use parameters::{InPlaceOrder, Parameters, Params};
pub(crate) use parameters::{check_dollar_order, places};
pub use permissions::Permissions;
pub(crate) use permissions::TableAccess;
pub(crate) use precondition::{Precondition, Unmet};
pub use premise::Premise;
pub(crate) use raft_types::{
    Applied, Command, ERA_TERMS, Entry, LeaderId, LogId, Membership, NOBODY, Snapshot, SnapshotData, SnapshotMeta,
    SnapshotSource, SnapshotStream, StoredMembership, TypeConfig, Vote,
};
pub use raft_types::{NodeId, Peer};
pub(crate) use receipt::Receipt;
pub(crate) use recording::{EncodedValues, Malformed, Recording};
pub use recovery_id::RecoveryId;
pub use request::EntryOutline;
pub(crate) use request::{
    Batch, DecodeError, NO_SPACE, Outcome, Request, Scope, TEST_WRITE, command_of, is_mark, is_restore, now_ms,
};
pub(crate) use request_id::RequestId;
pub(crate) use seed::{RandomKey, Seed};
pub use shortage::Shortage;
pub use size_limits::REQUEST_BYTES_MAX;
pub(crate) use size_limits::{PATTERN_BYTES_MAX, RESULT_BYTES_MAX, VALUE_BYTES_MAX};
pub(crate) use snapshot::IncomingSnapshot;
pub(crate) use spool::Spool;
pub use statement::{QueryResult, Statement};
pub use statement_result::{Column, Description, StatementResult};
pub(crate) use submission::{CompletedWrite, Retired, Submission, SubmitError, WriteResponse};
pub use value::Value;
pub use write::RestoreParameters;
pub(crate) use write::{Body, IdempotencyKey, Randomness, Write};
