//! Stops a request, its stream and its transactions when the access that admitted it is revoked.
//!
//! | admitted by | revoked when |
//! |---|---|
//! | a user's token, certificate or session | it is revoked or expires, the user is removed, or its groups change |
//! | a member's certificate | the member is removed |
//! | a service account token | it expires, its account or bound Secret is deleted, or the signing key is replaced |
//! | a certificate that the API server has signed | it is revoked or expires |
//! | SQL permissions | the user loses one of them |
//! | RBAC | no role allows the request, or its impersonation, any more |
//! | an application's check, authenticator or authorizer | it rejects the caller at its next run |
//! | anything, also an open route | the serving member leaves its cluster, or an upgrade leaves it behind |
//!
//! A member that leaves first gives each server its drain timeout. One that has moved or was rebuilt checks its open
//! requests against its new replica. If an application's check fails right after the request's own write, such as the
//! deletion of the checked row, the request continues until the next periodic check. The calls between members depend
//! only on the receiver's trust store.

mod abort;
mod cancel_on_disconnect;
mod confirmation;
mod forwarded;

use std::fmt;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, OnceLock, Weak};
use std::task::Poll;
use std::time::Duration;

use axum::extract::FromRequestParts;
use futures_util::future::OptionFuture;
use http::HeaderMap;
use http::request::Parts;
use microcluster_client::{Fingerprint, SqlPermissions};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::next_node::Admission;
use super::user_authentication::invalid;
use crate::api::caller::{Caller, PASSED_ON};
use crate::api::connection_user::Acceptance;
use crate::api::context::RequestContext;
use crate::api::request_scope::{GuardedWork, RequestScope};
use crate::api::route::{OnDisconnect, Route};
use crate::api::streams::websocket_close::End;
use crate::db::{AsInternal, Authorization, Denial, Requirement, Revocable, RevocableWrites};
use crate::error::Error;
use crate::state::State;
use crate::tasks::Tasks;
use crate::users::Credential;

pub(in crate::api) use abort::{cut_off_request, while_valid};
pub(crate) use cancel_on_disconnect::CancelOnDisconnect;
pub(in crate::api) use forwarded::ForwardedCredential;

const UNCONFIRMED: &str = "this member cannot confirm the caller's access";
/// The pause after each attempt to cancel the writes. A write that is on its way to the leader escapes one attempt.
const CANCEL_PAUSES: [Duration; 3] = [Duration::from_millis(250), Duration::from_secs(1), Duration::ZERO];
/// How often a check that has no change notification is repeated for an open request.
pub(crate) const RECHECK_INTERVAL: Duration = Duration::from_secs(3);

/// Signals that the access which admitted a request was revoked. Handlers use it as an extractor.
///
/// Access is revoked when the user's credential is revoked or expires, when the calling member is removed, when the
/// action's [`Access::check`](crate::Access::check) no longer accepts the caller, or when the user loses an SQL
/// permission after [`Caller::database`]. The daemon then closes the response stream or WebSocket, and cancels the
/// request's transactions, whether they hold the write lock or wait for it. It drops the handler of a `GET`. Other
/// handlers continue, but cannot read more of the request body or write to the database.
///
/// Each read and write of a handler also confirms the caller's access on the state that it uses, so a member that has
/// missed a revocation grants nothing by catching up. The application's own checks run again if a table that they have
/// used has changed, and every 3 seconds.
///
/// After its member has moved or was rebuilt, a request continues if its caller still has access, but needs new
/// database handles. When the member leaves its cluster, all requests are revoked.
///
/// Work that a handler moves to another task is covered once it runs in [`Revocation::guard`]:
///
/// ```
/// use microcluster::{Result, Revocation, State};
///
/// /// Serves a session of the application's own protocol.
/// async fn session(state: State, revocation: Revocation) -> Result<()> {
///     let work = async {
///         let tx = state.database()?.begin().await?;
///         tx.execute("DELETE FROM carts", ()).await?;
///         Ok(tx.commit().await?)
///     };
///     revocation.guard(work).await?
/// }
/// ```
///
/// A handler that revokes its own caller should do that last, because its later reads and writes fail.
#[derive(Clone)]
pub struct Revocation(Arc<GrantedAccess>);

/// What a request was admitted with. `writes` and `over` are created on first use, because many requests never need
/// them.
struct GrantedAccess {
    state: State,
    tasks: Tasks,
    /// The node that has admitted the request, and the credential of its user.
    admission: Admission,
    acceptance: Option<Acceptance>,
    /// The certificates of the members that sent and forwarded the request.
    members: [Option<Fingerprint>; 2],
    /// Whether the first of them has only forwarded the request, so that its loss says nothing about the caller.
    is_forwarded: bool,
    /// When the credential behind a forwarded request expires, if it is not stored in a table.
    expires_at: Option<tokio::time::Instant>,
    authorization: Arc<Authorization>,
    guarded: GuardedWork,
    writes: OnceLock<Arc<RevocableWrites>>,
    /// The SQL permissions that the request has used, and that are therefore checked again.
    sql: Mutex<Vec<Arc<SqlPermissions>>>,
    end: OnceLock<End>,
    /// Cancelled on revocation, and when the request is over.
    over: OnceLock<CancellationToken>,
}

impl Revocation {
    /// Completes when the access is revoked.
    pub async fn revoked(&self) {
        self.ended().await;
        self.writes().note_stopped_work();
    }

    /// Revokes the access when `condition` completes. Use this for permissions that the application checks itself.
    ///
    /// A task polls the condition until the request, its response and all clones of this value are dropped, so the
    /// condition must not hold a clone.
    pub fn revoke_when(&self, condition: impl Future<Output = ()> + Send + 'static) {
        let (granted, over, tasks) = (Arc::downgrade(&self.0), self.0.over().clone(), self.0.tasks.clone());
        self.0.tasks.spawn("revocation", async move {
            tokio::select! {
                biased;
                () = over.cancelled() => {}
                () = tasks.stopping() => {}
                () = condition => if let Some(granted) = granted.upgrade() {
                    granted.revoke(End::Forbidden);
                },
            }
        });
    }

    /// Runs `work` until the access is revoked. It is then dropped, and its unfinished transactions are cancelled.
    /// In a task of its own, its database calls and [memory](crate::MemoryReservation) count against the same client.
    ///
    /// # Errors
    /// 401 or 403 if the access is revoked first; 503 or 504 if it cannot be confirmed.
    pub async fn guard<T>(&self, work: impl Future<Output = T>) -> Result<T, Error> {
        let scope = RequestScope::of_guarded_work(self, &self.0.state);
        let done = self.until_ended(scope.enter(work)).await.map_err(|end| self.rejection(end));
        // The work itself may have found the revocation.
        done.and_then(|done| self.verdict().map(|()| done)).inspect_err(|_| self.writes().note_stopped_work())
    }

    /// For a request that has passed the access checks. `forwarded_user` is the credential behind a forwarded one.
    pub(crate) fn of(
        route: &Route,
        context: &RequestContext,
        headers: &HeaderMap,
        forwarded_user: Option<Arc<Credential>>,
        acceptance: Option<Acceptance>,
    ) -> Result<Revocation, Error> {
        let credential = forwarded_user.or_else(|| context.user.clone());
        let mut members = [None; 2];
        let mut is_forwarded = false;
        let mut expires_at = None;
        let mut requirements = credential.as_ref().and_then(|it| it.requirement()).map_or_else(Vec::new, |it| vec![it]);
        if let (Some(_), Some(certificate)) = (&context.member, context.connection.certificate) {
            let node = context.state.joined_node()?;
            is_forwarded = headers.contains_key(PASSED_ON);
            // A mutating request continues even if the member that forwarded it is removed, because the request may be
            // that removal.
            let is_initial = is_forwarded && route.on_disconnect != OnDisconnect::Cancel;
            members[0] = (!is_initial).then_some(certificate);
            let mut sender = None;
            match (&context.caller, ForwardedCredential::read(headers)) {
                (Some(Caller::Member(name)), named) if is_forwarded => {
                    members[1] = node.trust.current().named(name).map(|member| member.fingerprint);
                    // Prefer the forwarded fingerprint, because another member may have the name by now.
                    sender = named.map(|named| named.fingerprint).or(members[1]);
                }
                (_, Some(named)) if credential.is_none() => {
                    let seconds =
                        u64::try_from(named.expires_at.saturating_sub(node.now().unix_seconds())).unwrap_or_default();
                    expires_at = tokio::time::Instant::now().checked_add(Duration::from_secs(seconds));
                }
                _ => {}
            }
            if !route.is_between_members() {
                let denial =
                    if is_forwarded && sender != Some(certificate) { Denial::Unconfirmed } else { Denial::Member };
                requirements.push(Requirement { is_initial, denial, ..node.users.members.of(certificate) });
                requirements.extend(sender.map(|sender| node.users.members.of(sender)));
            }
        }
        let (state, tasks) = (context.state.clone(), context.tasks.clone());
        let (guarded, is_uninterrupted) = (GuardedWork::of(context), route.on_disconnect == OnDisconnect::Complete);
        // The request may have waited for the daemon's start.
        let node = if context.node == 0 { state.node_serial() } else { context.node };
        Ok(Revocation(Arc::new_cyclic(|granted: &Weak<GrantedAccess>| {
            let authorization = Authorization::new(granted.clone(), node, requirements, is_uninterrupted);
            let (writes, sql, end, over) = Default::default();
            GrantedAccess {
                state,
                tasks,
                admission: Admission { node, credential },
                acceptance,
                members,
                is_forwarded,
                expires_at,
                authorization,
                guarded,
                writes,
                sql,
                end,
                over,
            }
        })))
    }

    pub(crate) fn authorization(&self) -> &Arc<Authorization> {
        &self.0.authorization
    }

    /// The error for a request that was stopped.
    fn rejection(&self, end: End) -> Error {
        if end == End::Unconfirmed && self.authorization().is_in_doubt() {
            return Error::timeout(format!(
                "{UNCONFIRMED}, and the request may have made changes; check before you retry"
            ));
        }
        rejection(end)
    }

    /// Runs `work` until the access is revoked, and returns the cause then.
    pub(crate) async fn until_ended<T>(&self, work: impl Future<Output = T>) -> Result<T, End> {
        let (mut work, mut ended) = (pin!(work), self.0.has_ended().then(|| Box::pin(self.ended())));
        poll_fn(|context| {
            if let Some(Poll::Ready(end)) = ended.as_mut().map(|ended| ended.as_mut().poll(context)) {
                return Poll::Ready(Err(end));
            }
            match work.as_mut().poll(context) {
                // Work that never waits needs no subscription to the revocation.
                Poll::Pending if ended.is_none() => {
                    ended.insert(Box::pin(self.ended())).as_mut().poll(context).map(Err)
                }
                polled => polled.map(Ok),
            }
        })
        .await
    }

    /// Runs `work` to completion, and notices a revocation meanwhile.
    pub(crate) async fn finish<T>(&self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        if let Ok(done) = self.until_ended(work.as_mut()).await {
            return done;
        }
        work.await
    }

    pub(crate) fn writes(&self) -> &Arc<RevocableWrites> {
        self.0.writes()
    }

    /// What [`Revocation::guard`] passes from the request to another task.
    pub(in crate::api) fn guarded_work(&self) -> &GuardedWork {
        &self.0.guarded
    }

    /// Notes that the current task's request uses these SQL permissions. Returns its revocation the first time.
    pub(crate) fn on_first_use(permissions: &Arc<SqlPermissions>) -> Option<Revocation> {
        let revocation = RequestScope::current().grant.revocation?;
        {
            let mut used = revocation.0.sql.lock();
            if used.contains(permissions) {
                return None;
            }
            used.push(Arc::clone(permissions));
        }
        Some(revocation)
    }

    /// Revokes the access, because the member that has forwarded the request no longer admits its client.
    pub(crate) fn withdraw(&self) {
        self.0.revoke(End::Forbidden);
    }

    /// Whether a revocation has been noticed.
    pub(crate) fn is_revoked(&self) -> bool {
        self.0.end.get().is_some()
    }

    /// Whether the access has ended, even if nothing has noticed that yet.
    pub(crate) fn has_ended(&self) -> bool {
        self.0.has_ended()
    }

    /// Waits for the revocation, and returns its cause.
    pub(crate) async fn ended(&self) -> End {
        let granted = &*self.0;
        let end = tokio::select! {
            biased;
            () = granted.over().cancelled() => End::Forbidden,
            Some(()) = OptionFuture::from(granted.expires_at.map(tokio::time::sleep_until)) => End::Revoked,
            end = granted.lost() => end,
        };
        granted.revoke(end)
    }
}

impl GrantedAccess {
    fn writes(&self) -> &Arc<RevocableWrites> {
        self.writes.get_or_init(Arc::default)
    }

    fn over(&self) -> &CancellationToken {
        self.over.get_or_init(CancellationToken::new)
    }

    /// Whether [`Revocation::ended`] would complete at once.
    fn has_ended(&self) -> bool {
        let is_removed = |member| self.state.joined_node().is_ok_and(|node| !node.trust.is_trusted(member));
        self.end.get().is_some()
            || self.state.has_left(self.admission.node)
            || self.admission.credential.as_ref().is_some_and(|credential| credential.has_ended())
            || self.expires_at.is_some_and(|at| at <= tokio::time::Instant::now())
            || self.members.iter().flatten().any(is_removed)
    }

    /// Completes when the caller loses its access on the node that has admitted it, or on a later one.
    async fn lost(&self) -> End {
        let mut renewed = None;
        loop {
            let admission = renewed.as_ref().unwrap_or(&self.admission);
            tokio::select! {
                biased;
                Some(()) = admission.credential_ended() => return End::Revoked,
                () = self.state.node_closed(admission.node) => {}
                Some(end) = self.member_removed() => return end,
                Some(never) = self.yield_to_revocations() => match never {},
            }
            match Box::pin(admission.on_next_node(&self.state)).await {
                Ok(next) => renewed = Some(next),
                Err(end) => return end,
            }
        }
    }

    /// Completes when the calling or forwarding member is removed. Returns `None` if the request depends on no member.
    async fn member_removed(&self) -> Option<End> {
        self.members.iter().flatten().next()?;
        let mut trust = self.state.joined_node().ok()?.trust.watch();
        let removed = trust.wait_for(|trusted| self.members.iter().flatten().any(|it| trusted.get(it).is_none()));
        let trusted = removed.await.ok()?;
        let has_caller = self.is_forwarded && self.members[1].is_none_or(|caller| trusted.get(&caller).is_some());
        Some(if has_caller { End::Unconfirmed } else { End::Removed })
    }

    /// Cancels the request's writes whenever a revocation of its access waits for the write lock. The request stays
    /// valid, because the revocation may fail. `None` for a caller that is not a user.
    async fn yield_to_revocations(&self) -> Option<std::convert::Infallible> {
        let credential = self.admission.credential.as_ref()?;
        let node = self.state.joined_node().ok()?;
        loop {
            node.users.revocation_announced(credential).await;
            if let Some(tag) = self.writes().cancel() {
                Box::pin(node.system_db.internal().cancel_tagged(tag)).await;
            }
        }
    }

    /// Revokes the access. Returns the cause of the first revocation.
    fn revoke(&self, end: End) -> End {
        if self.end.set(end).is_err() {
            return self.end.get().copied().unwrap_or(end);
        }
        if let (Some(tag), Ok(node)) = (self.writes().revoke(), self.state.joined_node()) {
            let database = node.system_db.clone();
            self.tasks.spawn("cancel revoked writes", async move {
                for pause in CANCEL_PAUSES {
                    database.internal().cancel_tagged(tag).await;
                    tokio::time::sleep(pause).await;
                }
            });
        }
        self.acceptance.iter().for_each(Acceptance::revoke);
        self.over().cancel();
        end
    }
}

impl Drop for GrantedAccess {
    fn drop(&mut self) {
        if let Some(over) = self.over.get() {
            over.cancel();
        }
    }
}

impl<S: Sync> FromRequestParts<S> for Revocation {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, _state: &S) -> Result<Revocation, Error> {
        RequestContext::of(&parts.extensions)?.revocation()
    }
}

impl fmt::Debug for Revocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Revocation").field(&self.0.end.get()).finish()
    }
}

impl Revocable for GrantedAccess {
    fn deny(&self, denial: Denial) {
        self.revoke(denial.into());
    }

    fn outlives(&self, database: u64) -> bool {
        !self.state.has_left(database)
    }
}

impl From<Denial> for End {
    fn from(denial: Denial) -> End {
        match denial {
            Denial::Credential => End::Revoked,
            Denial::Member => End::Removed,
            Denial::Permission => End::Forbidden,
            Denial::Unconfirmed => End::Unconfirmed,
        }
    }
}

fn rejection(end: End) -> Error {
    match end {
        End::Revoked => invalid("the user's credential was revoked or has expired, or the user's groups have changed"),
        End::Removed => {
            Error::forbidden("the calling member was removed from the cluster, or has renewed its certificate")
        }
        End::Unconfirmed => {
            Error::unavailable(format!("{UNCONFIRMED}; try again, or use another member")).retry_after(1)
        }
        _ => Error::forbidden("the caller's access was revoked while the request was running"),
    }
}
