//! The RPC server for other members: reads calls from a connection, runs them concurrently and writes the replies.

mod log_divergence;
mod receive_snapshot;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt, WriteHalf};
use tokio::sync::Semaphore;
use tokio_util::codec::FramedRead;
use tokio_util::sync::CancellationToken;

use super::entry::{NodeId, Outcome, Submission, Terms, Vote, WriteResponse, now_ms};
use super::log::LogStore;
use super::raft::network::connection::next_frame;
use super::raft::network::message::{self, Call, Frame, Hello, Pong, Reply, VERSION, Welcome, kind};
use super::raft::{Consensus, PeerStream, Route};
use super::state::{Duty, Level, Replica};
use super::write::{IN_FLIGHT_MAX, Sequencer};
use crate::entry::SnapshotSource;
use crate::raft::network::connection::Frames;
use crate::raft::network::message::{RestoreFileStart, StateStart};
use crate::raft::network::receive_file::receive_file as receive;
use crate::raft::network::send_snapshot::{CHUNK_BYTES, CHUNK_TIMEOUT, bounded, measure};
use crate::state::disk::condemnation;
use crate::state::{OwnState, check_space, restore, state_file};
use crate::support::tasks::{self, blocking};
use crate::support::{files, state_files};

/// How many calls of one connection run concurrently. Further ones wait unread. A member seldom has more in flight,
/// including calls that it has given up, so its pings are still read and handled.
const CALLS_MAX: usize = 3 * IN_FLIGHT_MAX;
/// How many bytes these calls may have. Further ones wait unread.
const CALL_BYTES_MAX: usize = 64 << 20;
/// Maximum concurrent writes of one connection in the sequencer. The others wait here, because it rejects what exceeds
/// its queue.
const SUBMITS_MAX: usize = 1_024;
/// About how many bytes go into one write to the socket.
const WRITE_BYTES: usize = 256 << 10;

/// The parts of the database that respond to the calls.
pub(crate) struct Service {
    pub node_id: NodeId,
    /// The folder of the database.
    pub dir: PathBuf,
    pub consensus: Arc<Consensus>,
    pub log: LogStore,
    pub sequencer: Sequencer,
    pub shared: Arc<Replica>,
}

impl Service {
    /// Records that this member's state must no longer be used, and has the daemon rebuild it.
    pub fn condemn(&self, reason: &str) {
        if let Err(error) = condemnation::condemn(&self.dir, self.node_id, reason) {
            // The member is rebuilt anyway, unless the daemon stops before.
            tracing::error!(%error, "cannot record that the database is corrupt");
        }
        self.shared.condemnation.send_replace(Some(reason.to_owned()));
    }
}

/// Serves one connection until it closes. If it was the leader's, this member may start an election.
pub(crate) async fn serve(service: &Service, stream: PeerStream) -> io::Result<()> {
    let followed = Mutex::new(None);
    let ended = converse(service, stream, &followed).await;
    if let Some(vote) = followed.into_inner() {
        service.consensus.succeed(vote).await;
    }
    ended
}

/// Sets `followed` to the vote of the leader that has used this connection.
async fn converse(service: &Service, stream: PeerStream, followed: &Mutex<Option<Vote>>) -> io::Result<()> {
    let (reader, mut writer) = tokio::io::split(stream);
    let mut frames = FramedRead::new(reader, message::frames());
    let mut buffer = Vec::new();

    let hello: Hello = next_frame(&mut frames).await?.decode().map_err(io::Error::other)?;
    let recovery = service.consensus.generation.own();
    let welcome = if hello.version != VERSION {
        Welcome::WrongVersion { version: VERSION }
    } else if hello.to != service.node_id {
        Welcome::WrongNode { node_id: service.node_id }
    } else if let Err(reason) = service.consensus.generation.check(hello.recovery) {
        tracing::debug!(reason, "rejected a member of a different recovery generation");
        Welcome::WrongRecovery { recovery }
    } else {
        Welcome::Accepted { version: VERSION }
    };
    message::put_frame(&mut buffer, kind::HELLO, 0, &welcome).map_err(io::Error::other)?;
    writer.write_all(&buffer).await?;
    writer.flush().await?;
    buffer.clear();
    if !matches!(welcome, Welcome::Accepted { .. }) {
        return Ok(());
    }

    let caller = PeerConnection { submits: Semaphore::new(SUBMITS_MAX), closed: CancellationToken::new() };
    let _closes = caller.closed.drop_guard_ref();
    let mut running = FuturesUnordered::new();
    let mut bytes = 0;
    loop {
        tokio::select! {
            biased;
            Some(responded) = running.next(), if !running.is_empty() => {
                put_reply(&mut buffer, &responded)?;
                bytes -= responded.bytes;
            }
            frame = next_frame(&mut frames), if running.len() < CALLS_MAX && bytes < CALL_BYTES_MAX => {
                let frame = frame?;
                if frame.kind == kind::SNAPSHOT {
                    let number = frame.number;
                    let reply = receive_snapshot::receive(service, frame, &mut frames).await?;
                    put_reply(&mut buffer, &CompletedCall { number, reply, bytes: 0 })?;
                } else if frame.kind == kind::RESTORE_FILE {
                    let number = frame.number;
                    let reply = receive_restore_file(service, frame, &mut frames).await?;
                    put_reply(&mut buffer, &CompletedCall { number, reply, bytes: 0 })?;
                } else if frame.kind == kind::STATE {
                    send_state(service, &frame, &mut writer).await?;
                } else {
                    bytes += frame.body.len();
                    let has_next = message::next_kind(frames.read_buffer()) == Some(kind::APPEND);
                    running.push(response(service, &caller, followed, frame, has_next));
                }
            }
        }
        // Send the replies together that are ready together.
        while buffer.len() < WRITE_BYTES
            && let Some(Some(responded)) = futures_util::FutureExt::now_or_never(running.next())
        {
            put_reply(&mut buffer, &responded)?;
            bytes -= responded.bytes;
        }
        if !buffer.is_empty() {
            writer.write_all(&buffer).await?;
            writer.flush().await?;
            buffer.clear();
            buffer.shrink_to(WRITE_BYTES);
        }
    }
}

/// The member at the other end of a connection.
struct PeerConnection {
    submits: Semaphore,
    /// Cancelled when the connection closes, which releases the write lock if the member holds it.
    closed: CancellationToken,
}

/// A finished call.
struct CompletedCall {
    number: u64,
    reply: Reply,
    /// The bytes of the call.
    bytes: usize,
}

fn put_reply(buffer: &mut Vec<u8>, responded: &CompletedCall) -> io::Result<()> {
    message::put_frame(buffer, kind::REPLY, responded.number, &responded.reply).map_err(io::Error::other)
}

/// `has_next` says that an AppendEntries call has arrived behind this call.
async fn response(
    service: &Service,
    caller: &PeerConnection,
    followed: &Mutex<Option<Vote>>,
    frame: Frame,
    has_next: bool,
) -> CompletedCall {
    let (number, bytes) = (frame.number, frame.body.len());
    // The connection for large calls also ends when it is idle, so its end says nothing about the leader.
    let followed = (Route::of(frame.body.len()) == Route::Prompt).then_some(followed);
    let reply = match frame.call() {
        Ok(call) => run(service, caller, followed, call, has_next).await,
        Err(error) => Reply::Failed(error.to_string()),
    };
    CompletedCall { number, reply, bytes }
}

async fn run(
    service: &Service,
    caller: &PeerConnection,
    followed: Option<&Mutex<Option<Vote>>>,
    call: Call,
    has_next: bool,
) -> Reply {
    match call {
        Call::Append(request) => {
            let vote = request.vote;
            service.consensus.note_leader(vote);
            let reply = service.append(request, has_next).await;
            if let Some(followed) = followed.filter(|_| reply.accepts_leader()) {
                *followed.lock() = Some(vote);
            }
            reply
        }
        Call::Vote(request) => service.consensus.vote(request).await,
        Call::PreVote(last) => Reply::WouldVote(service.consensus.would_vote(last)),
        Call::Confirm(vote) => {
            Reply::Confirmed(service.log.vote().is_some_and(|stored| stored.leader_id() == vote.leader_id()))
        }
        Call::Write(submission, terms) => submit(service, caller, submission, terms).await,
        Call::Lock(call) => {
            let _open_call = service.consensus.open_call();
            Reply::Lock(service.sequencer.lock(call, Some(&caller.closed)).await)
        }
        Call::Activity => Reply::Activity(service.shared.activity.list()),
        Call::Cancel(id) => {
            service.sequencer.withdraw(id);
            Reply::Cancelled(service.shared.activity.cancel(id))
        }
        Call::ReadIndex(follower) => {
            let _open_call = service.consensus.open_call();
            Reply::ReadIndex(service.consensus.read_index.for_follower(follower).await)
        }
        Call::Ping => Reply::Pong(Pong { node_id: service.node_id, applied_index: *service.shared.applied.borrow() }),
        Call::Speed => Reply::Speed(service.consensus.report()),
        Call::Report => Reply::Report(service.consensus.report(), now_ms()),
        Call::VersionFloor => Reply::VersionFloor(Level::FLOOR),
        Call::Clock => Reply::Clock(now_ms()),
        Call::Digest(index) => Reply::Digest(service.shared.digest(index)),
        Call::Findings(index) => Reply::Findings(service.shared.digests.findings(index)),
        Call::Damaged(reason) => {
            service.shared.corruption.report_comparison(reason);
            Reply::Done
        }
        Call::Divergence => divergence(service, false),
        Call::DivergenceMark if service.shared.inherited.waits_before().is_some() => Reply::Waiting,
        Call::DivergenceMark => divergence(service, true),
        Call::IntactIndex => Reply::IntactIndex(intact_index(&service.shared)),
        Call::TableSums(index) => Reply::TableSums(service.shared.digests.table_sums(index)),
        Call::Progress => Reply::Progress(service.shared.steps.list()),
        Call::SnapshotAhead(progress) => receive_snapshot::prepare(service, progress),
        Call::DiscardRestore(file) => discard_restore_file(service, file).await,
        Call::Condemn(reason) => {
            service.condemn(&reason);
            Reply::Condemned
        }
        Call::Campaign if !service.consensus.condition().may(Duty::Campaign) => {
            Reply::Failed("the state of this member is corrupt".to_owned())
        }
        Call::Campaign => {
            service.consensus.campaign().await;
            Reply::Campaigning
        }
    }
}

/// Whether this member has diverged, and whether it can serve in place of the caller.
fn divergence(service: &Service, names_failed_write: bool) -> Reply {
    let (shared, is_leader) = (&service.shared, service.consensus.status().is_leader());
    let serves = service.consensus.condition().may(Duty::Lead) || is_leader && !shared.divergence.is_withdrawn();
    let (divergence, serves_at) = (shared.divergence.current(), serves.then(|| *shared.applied.borrow()));
    match divergence.as_ref().and_then(|it| it.failed_write_on(service.node_id)).filter(|_| names_failed_write) {
        Some(index) => Reply::FailedWrite { index, serves_at },
        None => Reply::Divergence { has_diverged: divergence.is_some(), serves_at },
    }
}

/// The applied index, if this replica can be the source of a rebuild.
fn intact_index(shared: &Replica) -> Option<u64> {
    // The index is read first, because a mark is published before the index of its entry.
    let applied = *shared.applied.borrow();
    (!shared.divergence.is_known() && shared.condition().may(Duty::SupplyCopy)).then_some(applied)
}

async fn submit(service: &Service, caller: &PeerConnection, submission: Submission, terms: Terms) -> Reply {
    let _open_call = service.consensus.open_call();
    // The semaphore is never closed.
    let _place = caller.submits.acquire().await;
    let mut response = service.sequencer.submit(submission, terms).await;
    // Only for 0.2.0: it cannot decode this outcome.
    if let Ok(WriteResponse { outcome, .. }) = &mut response
        && let Outcome::Unchanged(results) = outcome
        && !service.shared.has_version(Level::EXACT_GUARDS)
    {
        *outcome = Outcome::Done(std::mem::take(results));
    }
    Reply::Submit(response)
}

/// Stores the file that `start` announces, where the log entry of the restore finds it.
async fn receive_restore_file(service: &Service, start: Frame, frames: &mut Frames) -> io::Result<Reply> {
    let start = RestoreFileStart::of(&start).map_err(io::Error::other)?;
    let dir = service.dir.join(state_files::STATE);
    if let Err(error) = check_space(&dir, start.size) {
        return Ok(Reply::Failed(error.to_string()));
    }
    tracing::info!(size = start.size, "receiving a restore file");
    let step = service.shared.steps.start("receiving a restore file", start.size);
    let received = receive(frames, &dir, (start.size, start.checksum), &step, || ()).await?;
    let incoming = match received.map_err(|error| error.to_string()).and_then(|file| file.intact("file")) {
        Ok(incoming) => incoming,
        Err(reason) => return Ok(Reply::Failed(reason)),
    };
    let (path, disk) = (restore::file_path(&dir, start.file), Arc::clone(&service.shared.disk));
    let stored = tasks::io(move || files::rename(incoming.path(), path).and_then(|()| disk.open_and_sync(&dir))).await;
    Ok(stored.map_or_else(|error| Reply::Failed(error.to_string()), |()| Reply::Stored))
}

/// Removes the file of a restore that has failed before its log entry.
async fn discard_restore_file(service: &Service, file: u64) -> Reply {
    let path = restore::file_path(&service.dir.join(state_files::STATE), file);
    let removed = tasks::io(move || state_file::remove(&path)).await;
    removed.map_or_else(|error| Reply::Failed(error.to_string()), |()| Reply::Done)
}

/// Sends this member's state, if it has applied the log up to the index in the frame.
async fn send_state(service: &Service, call: &Frame, writer: &mut WriteHalf<PeerStream>) -> io::Result<()> {
    let least: u64 = call.decode().map_err(io::Error::other)?;
    let mut buffer = Vec::with_capacity(CHUNK_BYTES + 64);
    let applied = *service.shared.applied.borrow();
    if applied < least {
        let reply = Reply::Failed(format!("it has applied the log only up to {applied}"));
        message::put_frame(&mut buffer, kind::REPLY, call.number, &reply).map_err(io::Error::other)?;
        writer.write_all(&buffer).await?;
        return writer.flush().await;
    }
    let (state, dir) = (OwnState::new(Arc::clone(&service.shared)), service.dir.join(state_files::STATE));
    let step = service.shared.steps.start("copying its database for another member", 0);
    let meter = step.meter();
    let copy = move || {
        let (meta, file) = state.copy_to(&dir, &meter)?;
        let (size, checksum) = measure(file.path(), &meter)?;
        io::Result::Ok((StateStart { index: meta.last_log_id.map_or(0, |log_id| log_id.index), size, checksum }, file))
    };
    let (start, file) = blocking("copy of the state", copy).await.map_err(io::Error::other)??;
    drop(step);
    tracing::info!(size = start.size, index = start.index, "sending the state to a member that lacks a restore file");
    message::put_frame(&mut buffer, kind::STATE, call.number, &start).map_err(io::Error::other)?;
    writer.write_all(&buffer).await?;
    let mut source = tokio::fs::File::open(file.path()).await?;
    let mut chunk = vec![0; CHUNK_BYTES];
    loop {
        let length = source.read(&mut chunk).await?;
        if length == 0 {
            return writer.flush().await;
        }
        buffer.clear();
        message::put_raw_frame(&mut buffer, kind::CHUNK, call.number, &chunk[..length]);
        bounded(CHUNK_TIMEOUT, writer.write_all(&buffer)).await?;
    }
}
