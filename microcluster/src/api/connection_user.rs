//! Tracks the credentials of a connection, so that its listener knows when none of them is valid any more.

use std::sync::Arc;

use microcluster_client::Fingerprint;
use tokio::sync::watch;

use crate::cluster::Credential;

/// As many credentials as a connection has concurrent requests by default.
const CONNECTION_CREDENTIALS_MAX: usize = 256;

/// The credentials that a connection has carried, the newest last. A reverse proxy sends those of many users. Clones
/// share one state.
#[derive(Clone, Default)]
pub(crate) struct ConnectionUser(watch::Sender<Vec<Arc<Credential>>>);

impl ConnectionUser {
    pub fn note(&self, credential: &Arc<Credential>) {
        if self.0.borrow().last().is_some_and(|newest| Arc::ptr_eq(newest, credential)) {
            return;
        }
        self.0.send_modify(|all| {
            all.retain(|other| other.fingerprint != credential.fingerprint);
            all.push(Arc::clone(credential));
            all.drain(..all.len().saturating_sub(CONNECTION_CREDENTIALS_MAX));
        });
    }

    /// Completes when the last valid credential has expired or is revoked, and returns its fingerprint.
    pub async fn ended(&self) -> Fingerprint {
        loop {
            // The sender lives as long as this does.
            self.0.subscribe().wait_for(|all| !all.is_empty()).await.ok();
            let Some(newest) = self.0.borrow().last().cloned() else { continue };
            newest.ended().await;
            self.0.send_modify(|all| all.retain(|other| !Arc::ptr_eq(other, &newest)));
            if self.0.borrow().is_empty() {
                return newest.fingerprint;
            }
        }
    }
}
