//! Signal handling for commands that must clean up before they exit.

use anyhow::Context as _;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// From its creation on, these signals no longer end the process. Ctrl-C sends the first.
pub(crate) struct Interruption {
    interrupt: Signal,
    terminate: Signal,
    hang_up: Signal,
    quit: Signal,
}

impl Interruption {
    pub fn listen() -> anyhow::Result<Self> {
        let listen = |kind| signal(kind).context("cannot listen for signals");
        Ok(Interruption {
            interrupt: listen(SignalKind::interrupt())?,
            terminate: listen(SignalKind::terminate())?,
            hang_up: listen(SignalKind::hangup())?,
            quit: listen(SignalKind::quit())?,
        })
    }

    /// Runs `work` to its end; `None` if a signal comes first.
    pub async fn unless<T>(&mut self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            done = work => Some(done),
            _ = self.interrupt.recv() => None,
            _ = self.terminate.recv() => None,
            _ = self.hang_up.recv() => None,
            _ = self.quit.recv() => None,
        }
    }
}
