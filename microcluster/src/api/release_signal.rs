//! Signals a connection or a stream to close, because the daemon is not ready and its client should use another member.

use tokio::sync::watch;

use crate::api::route::{Connection, ListenerKind};
use crate::readiness::ClientHandle;
use crate::state::State;

/// Never fires for other members, on the control socket or on the pre-init address: those clients want this daemon.
#[derive(Debug)]
pub(crate) struct ReleaseSignal(Option<watch::Receiver<()>>);

impl ReleaseSignal {
    pub fn new(state: &State, connection: &Connection, held: ClientHandle) -> ReleaseSignal {
        let is_member = |certificate| state.joined_node().is_ok_and(|node| node.trust.is_trusted(&certificate));
        let is_client = match connection.listener {
            ListenerKind::Additional => true,
            ListenerKind::Tls => !connection.certificate.is_some_and(is_member),
            ListenerKind::Unix | ListenerKind::PreInit => false,
        };
        ReleaseSignal(is_client.then(|| state.components().health.release.subscribe(held)))
    }

    /// Completes at the next release.
    pub async fn released(&mut self) {
        if let Some(receiver) = &mut self.0
            && receiver.changed().await.is_ok()
        {
            return;
        }
        std::future::pending().await
    }
}
