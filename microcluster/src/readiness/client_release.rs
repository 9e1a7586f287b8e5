//! Makes the clients of an unready daemon reconnect. A load balancer routes only new connections by `/readyz`, so a
//! client that keeps its connection would otherwise never reach a healthy member.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::AGE_MAX;
use crate::state::State;
use crate::supervisor::{Attempt, Period, Periodic, Schedule, Task};

/// How long the checks have to fail, so that an election disconnects no client.
const GRACE: Duration = Duration::from_millis(1500);
/// Streams close this long after the GOAWAY, so that their clients do not reopen them on the same connection.
const STREAM_DELAY: Duration = Duration::from_millis(200);
/// While one of these checks fails, the replica may be stale, and a stream would silently miss changes.
const REPLICA_CHECKS: [&str; 2] = ["member", "quorum"];

/// The signals for which the connections and streams of clients wait.
#[derive(Debug, Default)]
pub(crate) struct ClientRelease {
    connections: watch::Sender<()>,
    streams: watch::Sender<()>,
}

/// What a client holds open.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ClientHandle {
    Connection,
    /// An endless response or a WebSocket.
    Stream,
}

impl ClientRelease {
    /// The receiver changes at each release.
    pub fn subscribe(&self, held: ClientHandle) -> watch::Receiver<()> {
        match held {
            ClientHandle::Connection => self.connections.subscribe(),
            ClientHandle::Stream => self.streams.subscribe(),
        }
    }

    /// Asks the clients to reconnect. Running requests and streams continue.
    pub fn release_connections(&self) {
        self.connections.send_replace(());
    }

    fn has_clients(&self) -> bool {
        self.connections.receiver_count() + self.streams.receiver_count() > 0
    }
}

/// Runs the readiness checks while clients are connected. Releases the clients repeatedly for as long as a check fails,
/// because the load balancer may notice later than this daemon, and send them back.
pub(crate) async fn release_clients_while_unready(state: State, task: Arc<Task>) {
    if !state.settings().keeps_clients_while_unready {
        task.repeat(ReadinessWatch { state, has_clients: false, unready_since: None, is_logged: false }).await;
    }
}

struct ReadinessWatch {
    state: State,
    has_clients: bool,
    unready_since: Option<Instant>,
    is_logged: bool,
}

impl Periodic for ReadinessWatch {
    const SCHEDULE: Schedule = Schedule::HOUSEKEEPING;

    fn period(&self) -> Period {
        if self.has_clients { Period::After(AGE_MAX) } else { Period::Aligned(AGE_MAX) }
    }

    async fn run(&mut self) -> Attempt {
        let (state, release) = (&self.state, &self.state.components().health.release);
        self.has_clients = release.has_clients();
        if !self.has_clients {
            self.unready_since = None;
            return Attempt::Succeeded;
        }
        let checks = state.checks().await;
        let failed: Vec<String> = checks.into_iter().filter_map(|(name, failure)| failure.map(|_| name)).collect();
        if failed.is_empty() {
            (self.unready_since, self.is_logged) = (None, false);
        } else if self.unready_since.get_or_insert_with(Instant::now).elapsed() >= GRACE {
            if !std::mem::replace(&mut self.is_logged, true) {
                tracing::warn!(?failed, "asking clients to reconnect, because this daemon is not ready");
            }
            release.release_connections();
            if state.node().is_ok() && failed.iter().any(|name| REPLICA_CHECKS.contains(&name.as_str())) {
                sleep(STREAM_DELAY).await;
                release.streams.send_replace(());
            }
            self.unready_since = None;
        }
        Attempt::Succeeded
    }
}
