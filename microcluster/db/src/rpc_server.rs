//! The RPC server for other members: reads calls from a connection, runs them concurrently and writes the replies.

mod log_divergence;
mod receive_snapshot;
mod restore;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::io::AsyncWriteExt;
use tokio::sync::Semaphore;
use tokio_util::codec::FramedRead;
use tokio_util::sync::CancellationToken;

use super::entry::{NodeId, Submission, Terms, Vote, now_ms};
use super::log::LogStore;
use super::raft::network::connection::next_frame;
use super::raft::network::message::{self, Call, Frame, Hello, Pong, Reply, VERSION, Welcome, kind};
use super::raft::{Consensus, PeerStream, Route};
use super::state::{Duty, Level, Replica};
use super::write::{IN_FLIGHT_MAX, Sequencer};
use crate::state::disk::condemnation;

/// How many calls of one connection run concurrently. Further ones wait unread. A member seldom has more in flight,
/// including calls that it has given up, so its pings are still read and handled.
const CALLS_MAX: usize = 3 * IN_FLIGHT_MAX;
/// How many bytes these calls may have. Further ones wait unread.
const CALL_BYTES_MAX: usize = 64 << 20;
/// How many writes of one connection the sequencer gets at once. The others wait here, because it rejects what exceeds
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

    let caller = Caller { submits: Semaphore::new(SUBMITS_MAX), closed: CancellationToken::new() };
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
                    let reply = restore::receive_file(service, frame, &mut frames).await?;
                    put_reply(&mut buffer, &CompletedCall { number, reply, bytes: 0 })?;
                } else if frame.kind == kind::STATE {
                    restore::send_state(service, &frame, &mut writer).await?;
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
struct Caller {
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
    caller: &Caller,
    followed: &Mutex<Option<Vote>>,
    frame: Frame,
    has_next: bool,
) -> CompletedCall {
    let (number, bytes) = (frame.number, frame.body.len());
    // The connection for large calls also ends when it is idle, so its end says nothing about the leader.
    let followed = Some(followed).filter(|_| Route::of(frame.body.len()) == Route::Prompt);
    let reply = match frame.call() {
        Ok(call) => run(service, caller, followed, call, has_next).await,
        Err(error) => Reply::Failed(error.to_string()),
    };
    CompletedCall { number, reply, bytes }
}

async fn run(
    service: &Service,
    caller: &Caller,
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
        Call::Speed => Reply::Speed(service.consensus.link_report(), service.consensus.speed()),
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
        Call::DiscardRestore(file) => restore::discard_file(service, file).await,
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

async fn submit(service: &Service, caller: &Caller, submission: Submission, terms: Terms) -> Reply {
    let _open_call = service.consensus.open_call();
    // The semaphore is never closed.
    let _place = caller.submits.acquire().await;
    Reply::Submit(service.sequencer.submit(submission, terms).await)
}
