//! Tracks control socket connections. Idle ones are evicted for new ones, so that leaked clients cannot lock operators
//! out.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::running::Running;

/// The open connections, oldest first. Clones share them.
#[derive(Clone, Default)]
pub(super) struct OpenConnections(Arc<Mutex<Vec<(Running, CancellationToken)>>>);

impl OpenConnections {
    /// Adds a connection, and returns a token that is cancelled when the connection is evicted.
    pub fn add(&self, running: Running) -> CancellationToken {
        let (ended, mut open) = (CancellationToken::new(), self.0.lock());
        open.push((running, ended.clone()));
        ended
    }

    /// Removes a closed connection.
    pub fn remove(&self, running: &Running) {
        self.0.lock().retain(|(open, _)| !open.is_same(running));
    }

    /// Evicts the oldest idle connection.
    pub fn end_oldest_idle(&self) {
        let open = self.0.lock();
        let idle = open.iter().find(|(running, ended)| !running.is_busy() && !ended.is_cancelled());
        if let Some((_, ended)) = idle {
            ended.cancel();
        }
    }
}
