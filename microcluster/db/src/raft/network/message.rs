//! The wire format of the peer protocol: length-delimited frames with a kind, a call number and a body. Entries use the
//! same encoding as in the log.

use std::sync::Arc;

use bytes::{Buf, Bytes};
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult, VoteRequest, VoteResponse};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio_util::codec::LengthDelimitedCodec;

use crate::entry::{
    Claimant, CodecError, LockCall, LockReply, LogId, NodeId, PostcardReadError, PostcardWriteError, Precondition,
    Premise, RecoveryId, Retired, Scope, SnapshotMeta, Submission, SubmitError, Terms, TypeConfig, Vote, WriteResponse,
    codec,
};
use crate::raft::Report;
use crate::state::activity::RunningWorkUnit;
use crate::state::{Digest, Findings, TableSums};
use crate::support::progress::Progress;

/// The version of this protocol, sent in the first frame of each connection.
pub(crate) const VERSION: u16 = 2;
/// The largest frame: a log entry of the largest size, and some space.
const FRAME_BYTES_MAX: usize = 40 << 20;
const _: () = assert!(FRAME_BYTES_MAX > 2 * crate::entry::REQUEST_BYTES_MAX);
/// Kind and call number.
const HEADER_BYTES: usize = 9;
/// A shorter entry is copied out of its frame. The log's cache counts only the entry's own size, but a slice would keep
/// the connection's whole read buffer, which on a quiet cluster is mostly heartbeats.
const SHARED_ENTRY_BYTES_MIN: usize = 32 << 10;

/// The first frame, from the member that connects.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Hello {
    pub version: u16,
    /// The node that the connection is meant for, because an address may have a new owner.
    pub to: NodeId,
    /// The recovery that the sender's database stems from; `None` if it is still empty.
    pub recovery: Option<RecoveryId>,
}

/// The response to [`Hello`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Welcome {
    Accepted { version: u16 },
    WrongVersion { version: u16 },
    WrongNode { node_id: NodeId },
    WrongRecovery { recovery: Option<RecoveryId> },
}

/// What a member asks of another member.
#[derive(Debug)]
pub(crate) enum Call {
    Append(AppendEntriesRequest<TypeConfig>),
    Vote(VoteRequest<TypeConfig>),
    /// Would you vote for a candidate whose log ends with this entry?
    PreVote(Option<LogId>),
    /// Do you follow this vote? Sent by its leader.
    Confirm(Vote),
    /// Which log index must a linearizable read have applied? For the leader.
    ReadIndex(Option<Follower>),
    Ping,
    /// Send the digest of your state at the log index of a mark.
    Digest(u64),
    /// Your state differs from that of the others, for this reason. Stop using it, so that it is rebuilt.
    Condemn(String),
    /// Become a candidate now, because the leader hands over to you.
    Campaign,
    /// List your long steps.
    Progress,
    /// The leader is preparing a snapshot for you. Reply [`Reply::Failed`] if you lack the disk space.
    SnapshotAhead(Progress),
    /// Remove this restore file, which no log entry will name.
    DiscardRestore(u64),
    /// Only for 0.2.0: send your time.
    Clock,
    /// Put this write in order. For the leader.
    Write(Submission, Terms),
    /// A call about the write lock. For the leader.
    Lock(LockCall),
    /// List your running statements and transactions.
    Activity,
    /// Cancel the statement or transaction with this id, if it runs there.
    Cancel(u32),
    /// Send your [version floor](crate::raft::version_floor). Versions up to 0.1.13 reply [`Reply::Failed`].
    VersionFloor,
    /// Only for 0.2.0: send your [`Report`].
    Speed,
    /// Send your [`Report`] and your time.
    Report,
    /// Send the findings that belong to your digest at this index.
    Findings(u64),
    /// A comparison has shown that your replica is corrupt, for this reason.
    Damaged(String),
    /// Have you diverged?
    Divergence,
    /// Send the checksums of the tables that belong to your digest at this index.
    TableSums(u64),
    /// Like [`Call::Divergence`], but a member that has diverged by a failed write replies [`Reply::FailedWrite`].
    DivergenceMark,
    /// Up to which index have you applied the log, if your replica is neither marked nor corrupt?
    IntactIndex,
}

impl Call {
    /// About how many bytes the call has.
    pub fn size(&self) -> usize {
        match self {
            Call::Append(request) => request.entries.iter().map(codec::payload_bytes).sum(),
            Call::Write(submission, _) => submission.request.size(),
            Call::Lock(call) => call.size(),
            Call::Condemn(reason) | Call::Damaged(reason) => reason.len(),
            Call::Vote(_)
            | Call::PreVote(_)
            | Call::Confirm(_)
            | Call::ReadIndex(_)
            | Call::Ping
            | Call::Digest(_)
            | Call::Findings(_)
            | Call::Divergence
            | Call::DivergenceMark
            | Call::IntactIndex
            | Call::TableSums(_)
            | Call::Campaign
            | Call::Progress
            | Call::SnapshotAhead(_)
            | Call::DiscardRestore(_)
            | Call::Clock
            | Call::Activity
            | Call::Cancel(_)
            | Call::Speed
            | Call::Report
            | Call::VersionFloor => 0,
        }
    }
}

/// A follower that asks for its reads, and the vote that it followed after the reads began.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Follower {
    pub node_id: NodeId,
    pub vote: Vote,
}

/// The start of a snapshot, on its own connection. `size` bytes follow in frames of [`kind::CHUNK`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SnapshotStart {
    pub vote: Vote,
    pub meta: SnapshotMeta,
    pub size: u64,
    /// CRC-32C of all bytes.
    pub checksum: u32,
}

/// The start of a file for a restore, on its own connection. `size` bytes follow in frames of [`kind::CHUNK`].
#[derive(Debug)]
pub(crate) struct RestoreFileStart {
    /// The name of the file in the log.
    pub file: u64,
    pub size: u64,
    /// CRC-32C of all bytes.
    pub checksum: u32,
}

impl RestoreFileStart {
    pub fn put(&self, buffer: &mut Vec<u8>) -> Result<(), MessageError> {
        let RestoreFileStart { file, size, checksum } = *self;
        put_frame(buffer, kind::RESTORE_FILE, 1, &(file, size, checksum))
    }

    pub fn of(frame: &Frame) -> Result<RestoreFileStart, MessageError> {
        let (file, size, checksum) = frame.decode()?;
        Ok(RestoreFileStart { file, size, checksum })
    }
}

/// The start of a state that was asked for with [`kind::STATE`]. `size` bytes follow in frames of [`kind::CHUNK`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct StateStart {
    pub index: u64,
    pub size: u64,
    /// CRC-32C of all bytes.
    pub checksum: u32,
}

/// The response to [`Call::Ping`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Pong {
    /// Its Raft node id.
    pub node_id: NodeId,
    /// The last log index that it has applied.
    pub applied_index: u64,
}

/// The response to a [`Call`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Reply {
    Append(AppendResponse),
    Vote(VoteResponse<TypeConfig>),
    Confirmed(bool),
    Submit(Result<WriteResponse, SubmitError>),
    ReadIndex(Result<u64, SubmitError>),
    Pong(Pong),
    Campaigning,
    Condemned,
    Digest(Digest),
    Snapshot(Vote),
    /// The member could not run the call, for this reason.
    Failed(String),
    WouldVote(bool),
    /// Milliseconds since 1970.
    Clock(i64),
    /// The file of a restore is on stable storage.
    Stored,
    HasRoom(Retired),
    Lock(Result<LockReply, SubmitError>),
    Activity(Vec<RunningWorkUnit>),
    /// Whether the member had something to cancel.
    Cancelled(bool),
    Probe(Retired),
    Floor(Retired),
    Speed(Report),
    Progress(Vec<Progress>),
    Done,
    Findings(Option<Findings>),
    VersionFloor(u64),
    Divergence {
        has_diverged: bool,
        /// The member's applied index, if it leads or could lead, and has not withdrawn.
        serves_at: Option<u64>,
    },
    TableSums(TableSums),
    /// The member has diverged because it could not repeat the write of the log entry `index`.
    FailedWrite {
        index: u64,
        serves_at: Option<u64>,
    },
    /// The response to [`Call::DivergenceMark`] of a member that waits before an entry.
    Waiting,
    IntactIndex(Option<u64>),
    /// With the member's time in milliseconds since 1970.
    Report(Report, i64),
}

/// The response to [`Call::Append`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum AppendResponse {
    Success,
    /// The member has accepted the entries only up to this one.
    PartialSuccess(Option<LogId>),
    /// The member's log lacks the entry before the first one.
    Conflict,
    HigherVote(Vote),
}

impl From<AppendResult<TypeConfig>> for AppendResponse {
    fn from(result: AppendResult<TypeConfig>) -> AppendResponse {
        match result {
            Ok(_) => AppendResponse::Success,
            Err(AppendError::Conflict { .. }) => AppendResponse::Conflict,
            Err(AppendError::HigherVote(vote)) => AppendResponse::HigherVote(vote),
        }
    }
}

impl Reply {
    /// Whether this is the reply of a member that follows the leader whose entries it got.
    pub fn accepts_leader(&self) -> bool {
        matches!(self, Reply::Append(response) if !matches!(response, AppendResponse::HigherVote(_)))
    }
}

/// The kinds of frames. Earlier versions used 3, 11, 15, 17, 22 and 23, which must not get another meaning.
pub(crate) mod kind {
    pub const HELLO: u8 = 0;
    pub const APPEND: u8 = 1;
    pub const VOTE: u8 = 2;
    pub const READ_INDEX: u8 = 4;
    pub const PING: u8 = 5;
    pub const CAMPAIGN: u8 = 6;
    pub const SNAPSHOT: u8 = 7;
    pub const CHUNK: u8 = 8;
    pub const DIGEST: u8 = 9;
    pub const CONDEMN: u8 = 10;
    pub const CONFIRM: u8 = 12;
    pub const PRE_VOTE: u8 = 13;
    pub const CLOCK: u8 = 14;
    /// Asks for a state at this log index or later.
    pub const STATE: u8 = 16;
    pub const WRITE: u8 = 18;
    pub const LOCK: u8 = 19;
    pub const ACTIVITY: u8 = 20;
    pub const CANCEL: u8 = 21;
    /// With a body, it asks for the time too. 0.2.0 ignores the body, and replies as without one.
    pub const REPORT: u8 = 24;
    /// A [`WRITE`] that names its claimant.
    pub const CLAIMED_WRITE: u8 = 25;
    pub const VERSION_FLOOR: u8 = 26;
    /// A [`CLAIMED_WRITE`] with the queries of its preconditions.
    pub const AUTHORIZED_WRITE: u8 = 30;
    pub const PROGRESS: u8 = 40;
    pub const SNAPSHOT_AHEAD: u8 = 41;
    pub const DISCARD_RESTORE: u8 = 42;
    pub const RESTORE_FILE: u8 = 43;
    pub const FINDINGS: u8 = 50;
    pub const DAMAGED: u8 = 51;
    pub const DIVERGENCE: u8 = 52;
    pub const TABLE_SUMS: u8 = 53;
    pub const DIVERGENCE_MARK: u8 = 54;
    pub const INTACT_INDEX: u8 = 55;
    pub const REPLY: u8 = 128;
}

/// Why a frame could not be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MessageError {
    #[error("a frame of {0} bytes is too short")]
    Short(usize),
    #[error("a frame has the unknown kind {0}")]
    Kind(u8),
    #[error("a frame cannot be decoded")]
    Malformed(#[from] PostcardReadError),
    #[error("a frame cannot be encoded")]
    Encoding(#[from] PostcardWriteError),
    #[error("a log entry in a frame cannot be decoded")]
    Entry(#[from] CodecError),
}

/// A frame, split into its parts.
#[derive(Debug)]
pub(crate) struct Frame {
    pub kind: u8,
    pub number: u64,
    pub body: Bytes,
}

/// The codec that cuts the stream into frames.
pub(crate) fn frames() -> LengthDelimitedCodec {
    LengthDelimitedCodec::builder().little_endian().length_field_length(4).max_frame_length(FRAME_BYTES_MAX).new_codec()
}

/// The kind of the frame at the start of `unread`, if that much of it has arrived.
pub(crate) fn next_kind(unread: &[u8]) -> Option<u8> {
    unread.get(size_of::<u32>()).copied()
}

impl Frame {
    /// Splits the bytes of a frame.
    pub fn parse(mut bytes: Bytes) -> Result<Frame, MessageError> {
        if bytes.len() < HEADER_BYTES {
            return Err(MessageError::Short(bytes.len()));
        }
        let kind = bytes.get_u8();
        let number = bytes.get_u64_le();
        Ok(Frame { kind, number, body: bytes })
    }

    /// The body as `T`.
    pub fn decode<T: DeserializeOwned>(&self) -> Result<T, MessageError> {
        Ok(postcard::from_bytes(&self.body)?)
    }

    /// The call in the frame.
    pub fn call(self) -> Result<Call, MessageError> {
        Ok(match self.kind {
            kind::APPEND => Call::Append(decode_append(self.body)?),
            kind::VOTE => self.decode().map(|(vote, last)| Call::Vote(VoteRequest::new(vote, last)))?,
            kind::PRE_VOTE => Call::PreVote(self.decode()?),
            kind::CONFIRM => Call::Confirm(self.decode()?),
            kind::READ_INDEX if self.body.is_empty() => Call::ReadIndex(None),
            kind::READ_INDEX => Call::ReadIndex(Some(self.decode()?)),
            kind::PING => Call::Ping,
            kind::CAMPAIGN => Call::Campaign,
            kind::PROGRESS => Call::Progress,
            kind::SNAPSHOT_AHEAD => Call::SnapshotAhead(self.decode()?),
            kind::DISCARD_RESTORE => Call::DiscardRestore(self.decode()?),
            kind::CLOCK => Call::Clock,
            kind::WRITE => self.decode().map(|(submission, terms)| write_call(submission, terms, Vec::new()))?,
            kind::CLAIMED_WRITE => {
                let (submission, terms, claimant) = self.decode()?;
                write_call(submission, Terms { claimant, ..terms }, Vec::new())
            }
            kind::AUTHORIZED_WRITE => {
                let (submission, terms, claimant, queries) = self.decode()?;
                write_call(submission, Terms { claimant, ..terms }, queries)
            }
            kind::REPORT if self.body.is_empty() => Call::Speed,
            kind::REPORT => Call::Report,
            kind::LOCK => Call::Lock(self.decode()?),
            kind::ACTIVITY => Call::Activity,
            kind::CANCEL => Call::Cancel(self.decode()?),
            kind::VERSION_FLOOR => Call::VersionFloor,
            kind::DIGEST => Call::Digest(self.decode()?),
            kind::FINDINGS => Call::Findings(self.decode()?),
            kind::DAMAGED => Call::Damaged(self.decode()?),
            kind::DIVERGENCE => Call::Divergence,
            kind::DIVERGENCE_MARK => Call::DivergenceMark,
            kind::INTACT_INDEX => Call::IntactIndex,
            kind::TABLE_SUMS => Call::TableSums(self.decode()?),
            kind::CONDEMN => Call::Condemn(self.decode()?),
            unknown => return Err(MessageError::Kind(unknown)),
        })
    }
}

/// A frame omits [`Precondition::Migrated`]: all writes of the application have it, except those that migrate.
fn write_call(submission: Submission, terms: Terms, queries: Vec<Premise>) -> Call {
    let needs_migrations = submission.request.scope == Scope::User && terms.claimant != Claimant::Cluster;
    let preconditions = Precondition::list(needs_migrations, queries.into_iter().map(Arc::new));
    Call::Write(submission, Terms { preconditions, ..terms })
}

/// Appends a whole frame, with its length, to `buffer`.
pub(crate) fn put_frame<T: Serialize>(
    buffer: &mut Vec<u8>,
    kind: u8,
    number: u64,
    body: &T,
) -> Result<(), MessageError> {
    let start = begin_frame(buffer, kind, number);
    postcard::to_extend(body, buffer)?;
    end_frame(buffer, start);
    Ok(())
}

/// Appends a whole frame with raw bytes to `buffer`.
pub(crate) fn put_raw_frame(buffer: &mut Vec<u8>, kind: u8, number: u64, body: &[u8]) {
    let start = begin_frame(buffer, kind, number);
    buffer.extend_from_slice(body);
    end_frame(buffer, start);
}

/// Appends a call's frame to `buffer`.
pub(crate) fn put_call(buffer: &mut Vec<u8>, number: u64, call: &Call) -> Result<(), MessageError> {
    match call {
        Call::Append(request) => put_append(buffer, kind::APPEND, number, request),
        Call::Confirm(vote) => put_frame(buffer, kind::CONFIRM, number, vote),
        Call::Vote(request) => put_frame(buffer, kind::VOTE, number, &(request.vote, request.last_log_id)),
        Call::PreVote(last) => put_frame(buffer, kind::PRE_VOTE, number, last),
        Call::ReadIndex(None) => put_frame(buffer, kind::READ_INDEX, number, &()),
        Call::ReadIndex(Some(follower)) => put_frame(buffer, kind::READ_INDEX, number, follower),
        Call::Ping => put_frame(buffer, kind::PING, number, &()),
        Call::Campaign => put_frame(buffer, kind::CAMPAIGN, number, &()),
        Call::Progress => put_frame(buffer, kind::PROGRESS, number, &()),
        Call::SnapshotAhead(progress) => put_frame(buffer, kind::SNAPSHOT_AHEAD, number, progress),
        Call::DiscardRestore(file) => put_frame(buffer, kind::DISCARD_RESTORE, number, file),
        Call::Clock => put_frame(buffer, kind::CLOCK, number, &()),
        Call::Speed => put_frame(buffer, kind::REPORT, number, &()),
        Call::Report => put_frame(buffer, kind::REPORT, number, &true),
        Call::Write(submission, terms) if terms.preconditions.iter().any(|it| it.query().is_some()) => {
            let queries: Vec<_> = terms.preconditions.iter().filter_map(Precondition::query).collect();
            put_frame(buffer, kind::AUTHORIZED_WRITE, number, &(submission, terms, terms.claimant, queries))
        }
        Call::Write(submission, terms) if terms.claimant != Claimant::Unknown => {
            put_frame(buffer, kind::CLAIMED_WRITE, number, &(submission, terms, terms.claimant))
        }
        Call::Write(submission, terms) => put_frame(buffer, kind::WRITE, number, &(submission, terms)),
        Call::Lock(call) => put_frame(buffer, kind::LOCK, number, call),
        Call::Activity => put_frame(buffer, kind::ACTIVITY, number, &()),
        Call::Cancel(id) => put_frame(buffer, kind::CANCEL, number, id),
        Call::VersionFloor => put_frame(buffer, kind::VERSION_FLOOR, number, &()),
        Call::Digest(index) => put_frame(buffer, kind::DIGEST, number, index),
        Call::Findings(index) => put_frame(buffer, kind::FINDINGS, number, index),
        Call::Damaged(reason) => put_frame(buffer, kind::DAMAGED, number, reason),
        Call::Divergence => put_frame(buffer, kind::DIVERGENCE, number, &()),
        Call::DivergenceMark => put_frame(buffer, kind::DIVERGENCE_MARK, number, &()),
        Call::IntactIndex => put_frame(buffer, kind::INTACT_INDEX, number, &()),
        Call::TableSums(index) => put_frame(buffer, kind::TABLE_SUMS, number, index),
        Call::Condemn(reason) => put_frame(buffer, kind::CONDEMN, number, reason),
    }
}

fn put_append(
    buffer: &mut Vec<u8>,
    kind: u8,
    number: u64,
    request: &AppendEntriesRequest<TypeConfig>,
) -> Result<(), MessageError> {
    let start = begin_frame(buffer, kind, number);
    encode_append(buffer, request)?;
    end_frame(buffer, start);
    Ok(())
}

fn begin_frame(buffer: &mut Vec<u8>, kind: u8, number: u64) -> usize {
    let start = buffer.len();
    buffer.extend_from_slice(&[0; 4]);
    buffer.push(kind);
    buffer.extend_from_slice(&number.to_le_bytes());
    start
}

fn end_frame(buffer: &mut [u8], start: usize) {
    // Bounded by the size of requests and of log reads, far below 4 GiB.
    let length = (buffer.len() - start - 4) as u32;
    buffer[start..start + 4].copy_from_slice(&length.to_le_bytes());
}

/// The append request without its entries.
#[derive(Serialize, Deserialize)]
struct AppendHead {
    vote: Vote,
    prev_log_id: Option<LogId>,
    leader_commit: Option<LogId>,
    entries: u32,
}

fn encode_append(buffer: &mut Vec<u8>, request: &AppendEntriesRequest<TypeConfig>) -> Result<(), MessageError> {
    let head = AppendHead {
        vote: request.vote,
        prev_log_id: request.prev_log_id,
        leader_commit: request.leader_commit,
        entries: request.entries.len() as u32,
    };
    postcard::to_extend(&head, buffer)?;
    for entry in &request.entries {
        let start = buffer.len();
        buffer.extend_from_slice(&[0; 4]);
        codec::encode_entry(entry, buffer);
        end_frame(buffer, start);
    }
    Ok(())
}

fn decode_append(body: Bytes) -> Result<AppendEntriesRequest<TypeConfig>, MessageError> {
    let (head, rest): (AppendHead, _) = postcard::take_from_bytes(&body)?;
    let mut rest = body.slice_ref(rest);
    let mut entries = Vec::with_capacity((head.entries as usize).min(rest.len() / 8));
    for _ in 0..head.entries {
        if rest.len() < 4 {
            return Err(MessageError::Short(rest.len()));
        }
        let length = rest.get_u32_le() as usize;
        if rest.len() < length {
            return Err(MessageError::Short(rest.len()));
        }
        let entry = rest.split_to(length);
        let entry = if length < SHARED_ENTRY_BYTES_MIN { Bytes::copy_from_slice(&entry) } else { entry };
        entries.push(codec::decode_entry(entry)?);
    }
    Ok(AppendEntriesRequest {
        vote: head.vote,
        prev_log_id: head.prev_log_id,
        leader_commit: head.leader_commit,
        entries,
    })
}

#[cfg(test)]
mod tests;
