//! Cancels the writes of a user whose revocation is waiting for the write lock, since that user may hold it.

use std::time::Duration;

use http::Method;
use microcluster_client::{Client, Fingerprint, Name};
use serde::{Deserialize, Serialize};
use tokio::sync::broadcast::error::RecvError;

use super::{Credential, NOTIFY_REQUEST_TIMEOUT, Users};

/// The delay before writes are cancelled. A revocation gets the write lock next, so a short write that is already
/// running can finish.
const INTERVAL: Duration = Duration::from_millis(250);

/// Whose access is about to be revoked.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Revoked {
    User(Name),
    Credential(Fingerprint),
    /// The SQL permissions of a group. Admins do not depend on them.
    Grant(String),
}

impl Users {
    /// Awaits the `write` of a revocation, and meanwhile has all members cancel the writes that it will forbid.
    pub(super) async fn revoking<T>(&self, revoked: Option<Revoked>, write: impl Future<Output = T>) -> T {
        let Some(revoked) = revoked else { return write.await };
        tokio::select! {
            biased;
            written = write => written,
            never = self.repeat_announcement(revoked) => match never {},
        }
    }

    async fn repeat_announcement(&self, revoked: Revoked) -> std::convert::Infallible {
        loop {
            tokio::time::sleep(INTERVAL).await;
            self.announce(revoked.clone());
            let tell = |client: Client| {
                let revoked = revoked.clone();
                async move { client.query(Method::POST, "/core/internal/revocation", revoked).await }
            };
            self.local.notify_others("a revocation", NOTIFY_REQUEST_TIMEOUT, tell).await;
        }
    }

    /// Notifies the open requests on this member.
    pub fn announce(&self, revoked: Revoked) {
        // Fails if no user has a request open.
        drop(self.pending_revocations.send(revoked));
    }

    /// Completes when a revocation is announced that concerns `credential`.
    pub async fn revocation_announced(&self, credential: &Credential) {
        let (mut announced, user) = (self.pending_revocations.subscribe(), &credential.user);
        loop {
            match announced.recv().await {
                Ok(Revoked::User(name)) if name.as_str() == user.full_name() => return,
                Ok(Revoked::Credential(fingerprint)) if fingerprint == credential.fingerprint => return,
                Ok(Revoked::Grant(group)) if user.is_in(&group) && !user.is_admin() => return,
                // A missed announcement is repeated.
                Ok(_) | Err(RecvError::Lagged(_)) => {}
                Err(RecvError::Closed) => std::future::pending().await,
            }
        }
    }
}
