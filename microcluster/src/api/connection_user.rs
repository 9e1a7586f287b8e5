//! Tracks the credentials of a connection, so that its listener knows when none of them is valid any more.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use microcluster_client::Fingerprint;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::users::Credential;

/// As many credentials as a connection has concurrent requests by default.
const CONNECTION_CREDENTIALS_MAX: usize = 256;
/// How long a connection stays authenticated after the last request whose credentials the application has accepted. The
/// daemon cannot ask the application again without a request.
const ACCEPTANCE_GRACE: Duration = Duration::from_mins(1);

/// Clones share one state.
#[derive(Clone, Default)]
pub(crate) struct ConnectionUser {
    /// The credentials that the connection has carried, the newest last. A reverse proxy sends those of many users.
    credentials: watch::Sender<Vec<Arc<Credential>>>,
    accepted: watch::Sender<AcceptedRequests>,
}

#[derive(Clone, Copy, Default)]
struct AcceptedRequests {
    open: usize,
    lapses_at: Option<Instant>,
}

/// Held by a request whose credentials the application has accepted.
pub(crate) struct Acceptance {
    requests: watch::Sender<AcceptedRequests>,
    is_over: AtomicBool,
}

impl ConnectionUser {
    pub fn is_authenticated(&self) -> bool {
        let accepted = *self.accepted.borrow();
        accepted.open > 0 || accepted.lapses_at.is_some() || !self.credentials.borrow().is_empty()
    }

    pub fn accept(&self) -> Acceptance {
        self.accepted.send_modify(|requests| requests.open += 1);
        Acceptance { requests: self.accepted.clone(), is_over: AtomicBool::new(false) }
    }

    /// Completes when the last [`Acceptance`] has lapsed or is revoked.
    pub async fn acceptance_lapsed(&self) {
        let mut changes = self.accepted.subscribe();
        loop {
            let requests = *changes.borrow_and_update();
            let Some(lapses_at) = requests.lapses_at.filter(|_| requests.open == 0) else {
                changes.changed().await.ok();
                continue;
            };
            if tokio::time::timeout_at(lapses_at, changes.changed()).await.is_err() {
                return self.accepted.send_modify(|now| _ = now.lapses_at.take_if(|at| *at == lapses_at));
            }
        }
    }

    pub fn note(&self, credential: &Arc<Credential>) {
        if self.credentials.borrow().last().is_some_and(|newest| Arc::ptr_eq(newest, credential)) {
            return;
        }
        self.credentials.send_modify(|all| {
            all.retain(|other| other.fingerprint != credential.fingerprint);
            all.push(Arc::clone(credential));
            all.drain(..all.len().saturating_sub(CONNECTION_CREDENTIALS_MAX));
        });
    }

    /// Completes when the last valid credential has expired or is revoked, and returns its fingerprint.
    /// `end_of` waits for that of one credential.
    pub async fn ended<'a>(&self, end_of: impl Fn(Arc<Credential>) -> BoxFuture<'a, ()>) -> Fingerprint {
        loop {
            // The sender lives as long as this does.
            self.credentials.subscribe().wait_for(|all| !all.is_empty()).await.ok();
            let Some(newest) = self.credentials.borrow().last().cloned() else { continue };
            end_of(Arc::clone(&newest)).await;
            self.credentials.send_modify(|all| all.retain(|other| !Arc::ptr_eq(other, &newest)));
            if self.credentials.borrow().is_empty() {
                return newest.fingerprint;
            }
        }
    }
}

impl Acceptance {
    pub fn revoke(&self) {
        self.lapse_after(Duration::ZERO);
    }

    fn lapse_after(&self, grace: Duration) {
        if !self.is_over.swap(true, Ordering::Relaxed) {
            self.requests.send_modify(|requests| {
                requests.open -= 1;
                requests.lapses_at = Some(Instant::now() + grace);
            });
        }
    }
}

impl Drop for Acceptance {
    fn drop(&mut self) {
        self.lapse_after(ACCEPTANCE_GRACE);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_acceptance_outlasts_its_request_unless_it_is_revoked() {
        let user = ConnectionUser::default();
        let lapses_within = async |time| tokio::time::timeout(time, user.acceptance_lapsed()).await.is_ok();
        let (first, second) = (user.accept(), user.accept());
        first.revoke();
        assert!(!lapses_within(ACCEPTANCE_GRACE * 10).await);
        drop(second);
        assert!(!lapses_within(ACCEPTANCE_GRACE / 2).await && user.is_authenticated());
        assert!(lapses_within(ACCEPTANCE_GRACE).await && !user.is_authenticated());
        user.accept().revoke();
        assert!(lapses_within(Duration::from_secs(1)).await && !user.is_authenticated());
    }
}
