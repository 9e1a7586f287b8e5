//! Confirms a request's access at the points where its own reads and writes do not: before the handler, before a
//! cluster procedure, and for responses and streams whose data comes from memory.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody};
use futures_util::FutureExt;
use hyper::body::Frame;

use super::{GrantedAccess, Revocation};
use crate::api::streams::websocket_close::End;
use crate::db::{self, AccessCheck, AsInternal, Authorization, Consistency, Database, Denial};
use crate::error::Error;
use crate::node::Node;
use crate::users::{Credential, includes};

/// How long a request that also works without a quorum waits for a read barrier.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// A response body whose frames wait until the access is confirmed on the state that they come from.
struct Confirmed {
    body: Body,
    revocation: Revocation,
    waiting: Option<(Frame<Bytes>, AccessCheck)>,
}

impl Revocation {
    /// Confirms the access on the local replica. `None` if that is known to succeed.
    pub(crate) fn check(&self) -> Option<AccessCheck> {
        self.node()?.app_db.internal().access_check(self.authorization())
    }

    /// Confirms the access on the newest state of the cluster.
    pub(crate) async fn confirm(&self) -> Result<(), Error> {
        let Some(database) = self.database() else { return Ok(()) };
        Ok(barrier(&database, self.authorization()).await?)
    }

    /// Like `confirm`, but succeeds if the cluster does not respond promptly.
    pub(crate) async fn try_confirm(&self) -> Result<(), Error> {
        if let Some(database) = self.database().filter(|database| database.status().has_quorum) {
            let timeout = database.internal().extend_timeout(BARRIER_TIMEOUT);
            drop(tokio::time::timeout(timeout, barrier(&database, self.authorization())).await);
        }
        self.verdict()
    }

    /// Called before a 403, which clients treat as final. Fails if the request may have run with fewer SQL permissions
    /// than its user has by now.
    pub(in crate::api) async fn confirm_rejection(&self) -> Result<(), Error> {
        let used = self.0.sql.lock().last().cloned().filter(|_| !self.is_revoked());
        let Some((used, credential)) = used.zip(self.0.admission.credential.as_ref()) else { return Ok(()) };
        let grants = self.0.state.joined_node()?.users.stored_grants(&credential.user, Consistency::Linearizable).await;
        if !grants.is_ok_and(|grants| includes(&used, &grants.permissions(&credential.user))) {
            self.authorization().deny(Denial::Unconfirmed);
        }
        self.verdict()
    }

    /// Called before a 401, which clients treat as final. Fails with 503 if the credential is still valid, because a
    /// lagging member may have admitted the request with the user's former groups.
    pub(in crate::api) async fn confirm_revocation(&self) -> Result<(), Error> {
        // A request that has passed a barrier had the current groups, and may have written.
        let is_early = self.0.end.get() == Some(&End::Revoked) && !self.authorization().has_passed_barrier();
        let credential = self.0.admission.credential.as_ref();
        let stored = credential.filter(|it| is_early && Credential::is_stored(&it.user, it.fingerprint));
        let Some(credential) = stored else { return Ok(()) };
        let node = self.0.state.joined_node()?;
        let find = || node.users.find_stored(credential.kind, credential.fingerprint);
        // A revocation that this member knows needs no quorum.
        if find().await?.is_none() {
            return Ok(());
        }
        node.users.catch_up().await?;
        find().await?.map_or(Ok(()), |_| Err(super::rejection(End::Unconfirmed)))
    }

    /// Fails if the access has been denied.
    pub(crate) fn verdict(&self) -> Result<(), Error> {
        self.authorization().denial().map_or(Ok(()), |denial| Err(self.rejection(denial.into())))
    }

    /// Confirms the access as soon as the cluster responds, without delaying the request.
    pub(crate) fn confirm_in_background(&self, is_stream: bool) {
        let Some(database) = self.database() else { return };
        let (authorization, over, tasks) =
            (Arc::clone(self.authorization()), self.0.over().clone(), self.0.tasks.clone());
        let confirm = async move {
            let mut status = database.status_watch();
            while status.wait_for(|status| status.has_quorum).await.is_ok() {
                if barrier(&database, &authorization).await.is_ok() {
                    if is_stream {
                        authorization.leave_to_monitors();
                    }
                    return;
                }
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        };
        self.0.tasks.spawn("access confirmation", async move {
            tokio::select! {
                biased;
                () = over.cancelled() => {}
                () = tasks.stopping() => {}
                () = confirm => {}
            }
        });
    }

    /// Holds back each frame of a streamed body that the caller may no longer see. An enclosing body has to close the
    /// stream after the revocation.
    pub(super) fn confirmed(&self, body: Body) -> Body {
        if self.authorization().is_unconditional() {
            return body;
        }
        if body.size_hint().exact().is_some() {
            return body;
        }
        self.confirm_in_background(true);
        Body::new(Confirmed { body, revocation: self.clone(), waiting: None })
    }

    /// `None` if there is nothing to confirm.
    fn database(&self) -> Option<Database> {
        Some(self.node().filter(|_| !self.authorization().is_unconditional())?.app_db.clone())
    }

    /// The node that can confirm the access. One that is being rebuilt may not have the caller's rows yet.
    fn node(&self) -> Option<Arc<Node>> {
        let GrantedAccess { state, admission, .. } = &*self.0;
        state
            .joined_node()
            .ok()
            .filter(|node| node.app_db.internal().serial() == admission.node || state.member().is_ok())
    }
}

async fn barrier(database: &Database, authorization: &Arc<Authorization>) -> Result<(), db::Error> {
    Arc::clone(authorization).scope(database.linearize()).await?;
    authorization.mark_barrier_passed();
    Ok(())
}

impl HttpBody for Confirmed {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let Confirmed { body, revocation, waiting } = self.get_mut();
        let (_, check) = match waiting {
            Some(waiting) => waiting,
            None => match (ready!(Pin::new(body).poll_frame(context)), revocation.check()) {
                (Some(Ok(frame)), Some(check)) => waiting.insert((frame, check)),
                (frame, _) => return Poll::Ready(frame),
            },
        };
        if ready!(check.poll_unpin(context)).is_err() {
            *check = std::future::pending().boxed();
            // This has no effect after an earlier denial. Either denial wakes the enclosing body.
            revocation.authorization().deny(Denial::Unconfirmed);
            return Poll::Pending;
        }
        Poll::Ready(waiting.take().map(|(frame, _)| Ok(frame)))
    }

    fn is_end_stream(&self) -> bool {
        self.waiting.is_none() && self.body.is_end_stream()
    }
}
