//! Copies bytes between a client and another member, once that member has accepted a protocol upgrade.

use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;

use crate::api::auth::revocation::Revocation;
use crate::api::streams::websocket_close::{End, StreamOwner};
use crate::tasks::Tasks;

pub(super) struct Tunnel {
    pub client: OnUpgrade,
    pub member: OnUpgrade,
    /// Set for a WebSocket, whose client gets a close frame.
    pub websocket: Option<StreamOwner>,
    pub revocation: Revocation,
}

impl Tunnel {
    /// Runs until both connections are closed, the caller's access is revoked, or `tasks` stop.
    pub async fn run(self, tasks: Tasks) {
        let (mut client, mut member) = match tokio::try_join!(self.client, self.member) {
            Ok((client, member)) => (TokioIo::new(client), TokioIo::new(member)),
            Err(e) => return tracing::debug!(error = %e, "proxied upgrade did not complete"),
        };
        let closing = self.websocket.map(|owner| owner.begin_websocket());
        let end = tokio::select! {
            copied = tokio::io::copy_bidirectional(&mut client, &mut member) => {
                if let Err(e) = copied {
                    tracing::debug!(error = %e, "upgraded proxy connection closed unexpectedly");
                }
                // The other member has sent its own close frame, unless the connection broke.
                End::Stop
            },
            () = tasks.stopping() => End::Stop,
            end = self.revocation.ended() => end,
        };
        drop((client, member));
        if let Some(closing) = closing {
            closing.end(end).await;
        }
    }
}
