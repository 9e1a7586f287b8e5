//! Carries a user's credential over to the node that replaces the one which has admitted it.

use std::sync::Arc;

use futures_util::future::OptionFuture;
use microcluster_client::Timestamp;

use crate::api::streams::websocket_close::End;
use crate::db::AsInternal;
use crate::state::State;
use crate::users::Credential;

/// A node by its serial number, and a credential as that node knows it. Only that node signals the credential's end.
pub(in crate::api) struct Admission {
    pub node: u64,
    pub credential: Option<Arc<Credential>>,
}

impl Admission {
    /// Completes when the credential is revoked or expires on this node. `None` if there is no credential.
    pub async fn credential_ended(&self) -> Option<()> {
        OptionFuture::from(self.credential.as_ref().map(|credential| credential.ended())).await
    }

    /// Waits until the daemon is a member again, and finds the credential there. Fails if the access ends first.
    pub async fn on_next_node(&self, state: &State) -> Result<Admission, End> {
        let stored = self.credential.as_ref().filter(|it| Credential::is_stored(&it.user, it.fingerprint));
        // Without a node there is no cluster time, so the client is only told to connect again.
        let remaining = stored.map(|credential| credential.expires_at.since(Timestamp::now()).unwrap_or_default());
        let node = tokio::select! {
            biased;
            node = state.next_node(self.node) => node.ok_or(End::Unconfirmed)?,
            Some(()) = self.credential_ended() => return Err(End::Revoked),
            Some(()) = OptionFuture::from(remaining.map(tokio::time::sleep)) => return Err(End::Unconfirmed),
        };
        let mut credential = self.credential.clone();
        if let Some(former) = stored {
            // This replica is at least as new as the former one, so a missing credential was revoked.
            let found = node.users.find_stored(former.kind, former.fingerprint).await.map_err(|_| End::Unconfirmed)?;
            credential = Some(found.filter(|found| found.user == former.user).ok_or(End::Revoked)?);
        }
        Ok(Admission { node: node.system_db.internal().serial(), credential })
    }
}

/// Completes when the credential is no longer valid on this daemon, whichever node has admitted it.
pub(in crate::api) async fn credential_ended(state: &State, credential: &Arc<Credential>) {
    let mut admission = Admission { node: state.node_serial(), credential: Some(Arc::clone(credential)) };
    if !is_of_current_node(state, credential) {
        let Ok(next) = admission.on_next_node(state).await else { return };
        admission = next;
    }
    loop {
        tokio::select! {
            _ = admission.credential_ended() => return,
            () = state.node_closed(admission.node) => {}
        }
        let Ok(next) = admission.on_next_node(state).await else { return };
        admission = next;
    }
}

fn is_of_current_node(state: &State, credential: &Arc<Credential>) -> bool {
    let Ok(node) = state.joined_node() else { return false };
    let cached = node.users.cache.find(credential.kind, &credential.fingerprint, node.now());
    cached.is_some_and(|cached| Arc::ptr_eq(&cached, credential))
}
