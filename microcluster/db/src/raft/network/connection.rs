//! A multiplexed connection to another member. It opens on the first call, and fails all pending calls if it breaks.

use std::collections::HashMap;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::StreamExt;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf, ReadHalf, WriteHalf};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tokio_util::codec::FramedRead;
use tokio_util::task::AbortOnDropHandle;

use super::call_error::{AtAddress, CallError, OtherNode, OtherRecovery};
use super::link::Link;
use super::message::{self, Call, Frame, Hello, MessageError, Reply, VERSION, Welcome, kind};
use super::peer_timeout::PeerTimeout;
use super::recovery_generation::RecoveryGeneration;
use super::{PeerConnector, PeerStream};
use crate::entry::NodeId;
use crate::raft::group_commit::GroupCommit;
use crate::support::aligned_timers;

/// How long connecting, TLS and the greeting may take on a LAN. Short, because TCP retries a lost handshake slowly.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1_000);
/// The same if the round-trip time is unknown, and for one in [`ATTEMPTS_PER_LONG`] attempts in case it has grown.
const CONNECT_TIMEOUT_LONG: Duration = Duration::from_secs(4);
const _: () = assert!(CONNECT_TIMEOUT.as_millis() < CONNECT_TIMEOUT_LONG.as_millis());
const ATTEMPTS_PER_LONG: u32 = 5;
/// How long a peer with an open call may be unresponsive before its connection is closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3);
/// How often this is checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The silence after which a check pings the peer.
const PING_AFTER: Duration = Duration::from_millis(500);
// An unresponsive peer gets a ping before its connection is closed.
const _: () = assert!(PING_AFTER.as_millis() + CHECK_INTERVAL.as_millis() < IDLE_TIMEOUT.as_millis());
/// How long a large call may make no progress while the peer responds on the other connection.
const STALL_MAX: Duration = Duration::from_secs(30);
/// How long the connection for large calls stays open without any.
const IDLE_MAX: Duration = Duration::from_secs(10);
/// For at most this many requests of this member's clients, it waits to send them together.
const GROUP_MAX: usize = 16;
/// How many bytes one write to the socket has at most, except for the last call in it.
const WRITE_BYTES: usize = 256 << 10;

/// A call, and where its reply goes.
pub(super) struct Pending {
    pub call: Call,
    pub reply: oneshot::Sender<Result<Reply, CallError>>,
}

/// The frames that a peer sends.
pub(crate) type Frames = FramedRead<ReadHalf<PeerStream>, tokio_util::codec::LengthDelimitedCodec>;

/// The calls that wait for a reply; `None` once the connection is broken.
type InFlight = Arc<Mutex<Option<HashMap<u64, AwaitedReply>>>>;

/// A call that waits for its reply.
struct AwaitedReply {
    reply: oneshot::Sender<Result<Reply, CallError>>,
    /// When it was sent, if it measures the round-trip time.
    at: Option<Instant>,
}

/// How many requests of this member's clients completed since the last batch was sent, and when the last response
/// came.
type Responses = Arc<Mutex<Option<(usize, Instant)>>>;

/// One of the connections to a peer.
pub(super) struct Connection {
    pub connector: Arc<dyn PeerConnector>,
    pub generation: Arc<RecoveryGeneration>,
    pub id: NodeId,
    pub address: String,
    pub silence: Arc<PeerTimeout>,
    pub link: Arc<Link>,
    /// The queue of the connection for small calls, which may be this one.
    pub prompt: mpsc::WeakSender<Pending>,
    /// Whether this is the connection for large calls.
    pub is_bulk: bool,
}

impl Connection {
    /// Connects for the first call, and again for the next call after the connection broke. Ends with the queue of
    /// calls.
    pub async fn run(self, mut calls: mpsc::Receiver<Pending>) {
        let Connection { connector, generation, id, address, silence, link, is_bulk, .. } = &self;
        let (mut is_lost, mut timeouts) = (false, 0);
        while let Some(first) = calls.recv().await {
            let progress = Arc::new(Mutex::new(Instant::now()));
            let watch = |stream| -> PeerStream {
                Box::new(ProgressStream { stream, progress: Arc::clone(&progress), counts_writes: *is_bulk })
            };
            let timeout = connect_timeout(link.round_trip(), timeouts);
            match connect(&**connector, generation, *id, address, timeout, watch).await {
                Ok((frames, writer, greeted_at)) => {
                    timeouts = 0;
                    link.note_round_trip(greeted_at, Instant::now());
                    silence.note_message();
                    if !*is_bulk {
                        link.note_connection();
                    }
                    if std::mem::take(&mut is_lost) {
                        tracing::warn!(peer = id, %address, "the peer is reachable again");
                    }
                    tracing::debug!(peer = id, %address, is_bulk, "connected");
                    let reason = self.converse(frames, writer, first, &mut calls, &progress).await;
                    tracing::debug!(peer = id, %address, is_bulk, %reason, "disconnected");
                }
                Err(error) => {
                    timeouts += u32::from(error.kind() == io::ErrorKind::TimedOut);
                    // Logged once, not with each retry.
                    if !*is_bulk && !std::mem::replace(&mut is_lost, true) {
                        tracing::warn!(peer = id, %address, %error, "the peer is unreachable");
                    }
                    // The calls that were queued meanwhile fail too, instead of waiting for a second attempt.
                    let (reason, found) = (error.to_string().into(), AtAddress::of(&error));
                    if matches!(found, AtAddress::Untrusted | AtAddress::OtherNode | AtAddress::OtherRecovery) {
                        silence.note_rejection();
                    }
                    let failure = CallError::Unreachable { address: address.clone(), reason, found };
                    let _ = first.reply.send(Err(failure.clone()));
                    while let Ok(pending) = calls.try_recv() {
                        let _ = pending.reply.send(Err(failure.clone()));
                    }
                }
            }
        }
    }

    /// Runs one connection until it breaks, and returns the reason.
    async fn converse(
        &self,
        frames: Frames,
        mut writer: WriteHalf<PeerStream>,
        first: Pending,
        calls: &mut mpsc::Receiver<Pending>,
        progress: &Mutex<Instant>,
    ) -> Arc<str> {
        let in_flight: InFlight = Arc::new(Mutex::new(Some(HashMap::new())));
        // A task reads the replies meanwhile: if both sides only wrote, they would wait for each other.
        let mut stalled = std::pin::pin!(self.detect_stall(&in_flight, progress));
        let responses = Responses::default();
        let (silence, link) = (Arc::clone(&self.silence), Arc::clone(&self.link));
        let reading = read_replies(frames, Arc::clone(&in_flight), Arc::clone(&responses), silence, link);
        let mut reading = AbortOnDropHandle::new(tokio::spawn(reading));
        let mut number = 0;
        let mut buffer = Vec::new();
        let mut next = Some(first);
        let mut group_commit = GroupCommit::new();
        let reason: Arc<str> = 'connection: loop {
            let first = match next.take() {
                Some(pending) => pending,
                None => tokio::select! {
                    received = calls.recv() => match received {
                        Some(pending) => pending,
                        None => break "no longer needed".into(),
                    },
                    reason = &mut reading => break reason.unwrap_or_else(|error| error.to_string().into()),
                    reason = &mut stalled => break reason,
                    () = tokio::time::sleep(IDLE_MAX), if self.is_bulk => match is_waiting(&in_flight) {
                        true => continue,
                        false => break "idle".into(),
                    }
                },
            };
            if !is_waiting(&in_flight) {
                // Without open calls, the connection was idle, not stalled.
                note_progress(progress);
            }
            let is_write = matches!(first.call, Call::Write(..));
            // Returns whether the buffer has space for another call.
            let mut add = |call| {
                enqueue(&mut buffer, &mut number, call, &in_flight);
                buffer.len() < WRITE_BYTES
            };
            let mut has_room = add(first);
            if is_write && has_room {
                if let Some((count, at)) = responses.lock().take() {
                    group_commit.done(if count <= GROUP_MAX { count } else { 0 }, at);
                }
                has_room = gather_writes(&mut group_commit, calls, &mut add).await;
                group_commit.sent(Instant::now());
                // Of many requests, some are ready now, and go with the first.
                tokio::task::yield_now().await;
            }
            while has_room && let Ok(call) = calls.try_recv() {
                has_room = add(call);
            }
            tokio::select! {
                written = async { writer.write_all(&buffer).await?; writer.flush().await } => {
                    if let Err(error) = written {
                        break error.to_string().into();
                    }
                }
                reason = &mut reading => break 'connection reason.unwrap_or_else(|error| error.to_string().into()),
                reason = &mut stalled => break reason,
            }
            buffer.clear();
            buffer.shrink_to(WRITE_BYTES);
        };
        let waiting = in_flight.lock().take().unwrap_or_default();
        for AwaitedReply { reply, .. } in waiting.into_values() {
            let reason = Arc::clone(&reason);
            let _ = reply.send(Err(CallError::Broken { address: self.address.clone(), reason }));
        }
        reason
    }

    /// Returns the reason when the peer has an open call and nothing has moved for too long, because a broken network
    /// may report no error. Pings the peer, which responds also while it takes long over a call.
    async fn detect_stall(&self, in_flight: &InFlight, progress: &Mutex<Instant>) -> Arc<str> {
        // Kept, because a call without a receiver is not sent.
        let mut _ping = None;
        loop {
            aligned_timers::due(CHECK_INTERVAL).await;
            if !is_waiting(in_flight) {
                continue;
            }
            let quiet = progress.lock().elapsed();
            if quiet >= PING_AFTER
                && let Some(prompt) = self.prompt.upgrade()
            {
                let (reply, receiver) = oneshot::channel();
                self.silence.note_call(Instant::now());
                if prompt.try_send(Pending { call: Call::Ping, reply }).is_ok() {
                    _ping = Some(receiver);
                }
            }
            let is_over = if self.is_bulk {
                // The end of a large call can take long, and the peer cannot respond before. The pings take the other
                // connection.
                quiet > STALL_MAX || quiet > IDLE_TIMEOUT && self.silence.is_unresponsive(IDLE_TIMEOUT, Instant::now())
            } else {
                quiet > IDLE_TIMEOUT
            };
            if is_over {
                return format!("no progress for {quiet:?}").into();
            }
        }
    }
}

/// Adds the writes that are expected after a first one. A call of another kind ends the wait. Returns the last result
/// of `add`, which says whether there is space for more.
async fn gather_writes(
    group_commit: &mut GroupCommit,
    calls: &mut mpsc::Receiver<Pending>,
    mut add: impl FnMut(Pending) -> bool,
) -> bool {
    let (count, mut has_room) = (&AtomicUsize::new(1), true);
    let room = &mut has_room;
    let gather = move |expected| async move {
        while let Some(pending) = calls.recv().await {
            let is_write = matches!(pending.call, Call::Write(..));
            *room = add(pending);
            if !*room || !is_write || count.fetch_add(1, Ordering::Relaxed) + 1 >= expected {
                break;
            }
        }
    };
    group_commit.wait(|| count.load(Ordering::Relaxed), gather).await;
    has_room
}

/// Opens a connection of its own to node `id`, for a snapshot.
pub(super) async fn dedicated(
    connector: &dyn PeerConnector,
    generation: &RecoveryGeneration,
    id: NodeId,
    address: &str,
) -> io::Result<(Frames, WriteHalf<PeerStream>)> {
    let (frames, writer, _) =
        connect(connector, generation, id, address, CONNECT_TIMEOUT_LONG, std::convert::identity).await?;
    Ok((frames, writer))
}

/// The timeout of an attempt to connect, after this many `timeouts` in a row.
fn connect_timeout(round_trip: Option<Duration>, timeouts: u32) -> Duration {
    let short = CONNECT_TIMEOUT + round_trip.unwrap_or_default() * ROUND_TRIPS;
    let is_long = (timeouts + u32::from(round_trip.is_some())).is_multiple_of(ATTEMPTS_PER_LONG);
    if is_long { short.max(CONNECT_TIMEOUT_LONG) } else { short }
}

fn note_progress(progress: &Mutex<Instant>) {
    *progress.lock() = Instant::now();
}

fn enqueue(buffer: &mut Vec<u8>, number: &mut u64, pending: Pending, in_flight: &InFlight) {
    if pending.reply.is_closed() {
        return;
    }
    *number += 1;
    let before = buffer.len();
    if let Err(error) = message::put_call(buffer, *number, &pending.call) {
        buffer.truncate(before);
        let _ = pending.reply.send(Ok(Reply::Failed(error.to_string())));
        return;
    }
    if let Some(waiting) = in_flight.lock().as_mut() {
        let at = matches!(pending.call, Call::Ping | Call::Report).then(Instant::now);
        waiting.insert(*number, AwaitedReply { reply: pending.reply, at });
    }
}

fn is_waiting(in_flight: &InFlight) -> bool {
    in_flight.lock().as_ref().is_some_and(|waiting| !waiting.is_empty())
}

async fn read_replies(
    mut frames: Frames,
    in_flight: InFlight,
    responses: Responses,
    silence: Arc<PeerTimeout>,
    link: Arc<Link>,
) -> Arc<str> {
    loop {
        let frame = match next_frame(&mut frames).await {
            Ok(frame) => frame,
            Err(error) => return error.to_string().into(),
        };
        silence.note_message();
        let reply = match (frame.kind, frame.decode()) {
            (kind::REPLY, Ok(reply)) => reply,
            (kind::REPLY, Err(error)) => return error.to_string().into(),
            (kind, _) => return MessageError::Kind(kind).to_string().into(),
        };
        let waiting = in_flight.lock().as_mut().and_then(|waiting| waiting.remove(&frame.number));
        if matches!(reply, Reply::Submit(_)) {
            let mut responses = responses.lock();
            *responses = Some((responses.map_or(0, |(count, _)| count) + 1, Instant::now()));
        }
        if let Reply::Append(response) = &reply {
            link.note_append(response);
        }
        if let Some(sent) = waiting {
            if let Some(sent_at) = sent.at {
                link.note_round_trip(sent_at, Instant::now());
            }
            let _ = sent.reply.send(Ok(reply));
        }
    }
}

/// A stream that notes when bytes move.
struct ProgressStream {
    stream: PeerStream,
    progress: Arc<Mutex<Instant>>,
    /// Whether written bytes count too. Small calls fit into the buffers of a broken network.
    counts_writes: bool,
}

impl AsyncRead for ProgressStream {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = into.filled().len();
        let polled = Pin::new(&mut self.stream).poll_read(context, into);
        if into.filled().len() > before {
            note_progress(&self.progress);
        }
        polled
    }
}

impl AsyncWrite for ProgressStream {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write(context, bytes);
        if self.counts_writes && matches!(polled, Poll::Ready(Ok(1..))) {
            note_progress(&self.progress);
        }
        polled
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

/// Also returns when the greeting was sent, which takes one round trip.
async fn connect(
    connector: &dyn PeerConnector,
    generation: &RecoveryGeneration,
    id: NodeId,
    address: &str,
    timeout: Duration,
    watch: impl FnOnce(PeerStream) -> PeerStream,
) -> io::Result<(Frames, WriteHalf<PeerStream>, Instant)> {
    let greeted = async {
        let stream = watch(connector.connect_node(id, address.to_owned()).await?);
        let (reader, mut writer) = tokio::io::split(stream);
        let mut frames = FramedRead::new(reader, message::frames());
        let mut hello = Vec::new();
        let recovery = generation.own();
        message::put_frame(&mut hello, kind::HELLO, 0, &Hello { version: VERSION, to: id, recovery })
            .map_err(io::Error::other)?;
        let greeted_at = Instant::now();
        writer.write_all(&hello).await?;
        writer.flush().await?;
        match next_frame(&mut frames).await?.decode().map_err(io::Error::other)? {
            Welcome::Accepted { .. } => Ok((frames, writer, greeted_at)),
            Welcome::WrongVersion { version } => Err(io::Error::other(format!(
                "it uses version {version} of the member protocol, but this member uses version {VERSION}: upgrade \
                 the older one"
            ))),
            Welcome::WrongRecovery { recovery: other } => {
                let reason = generation
                    .check(other)
                    .err()
                    .unwrap_or_else(|| "its database belongs to another recovery generation".to_owned());
                Err(io::Error::other(OtherRecovery(reason)))
            }
            Welcome::WrongNode { node_id } => Err(io::Error::other(OtherNode { found: node_id, wanted: id })),
        }
    };
    tokio::time::timeout(timeout, greeted)
        .await
        .unwrap_or_else(|_| Err(io::Error::new(io::ErrorKind::TimedOut, format!("no response within {timeout:.1?}"))))
}

/// The next frame; the end of the stream is an error.
pub(crate) async fn next_frame(frames: &mut Frames) -> io::Result<Frame> {
    match frames.next().await {
        Some(Ok(bytes)) => Frame::parse(bytes.freeze()).map_err(io::Error::other),
        Some(Err(error)) => Err(error),
        None => Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the peer closed the connection")),
    }
}

#[cfg(test)]
mod tests;

/// The round trips that a timeout allows for. Connecting takes this many: TCP, TLS, the upgrade and the greeting.
pub(super) const ROUND_TRIPS: u32 = 4;
