//! Checks an open request again whenever something that admitted it changes.
//!
//! A request subscribes to the history topics of its own service account, Secret, roles and bindings, so other changes
//! cost it nothing. Only the application's authenticator and authorizer, the client CA and the host cluster are polled.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::OptionFuture;
use microcluster::axum::http::{HeaderMap, StatusCode};
use microcluster::changes::Follower;
use microcluster::db::Watch;
use microcluster::{Caller, ClientCertificates, State};
use microcluster_db::internal::Denial;
use tokio::time::{Instant, sleep, timeout};

use super::{Checks, Identity, Proof};
use crate::auth::rbac::{Action, BINDINGS, CLUSTER_BINDINGS, CLUSTER_ROLES, KINDS, ROLES};
use crate::auth::requester::Requester;
use crate::store::objects::{ObjectEvent, Store, follow_topics, topic};
use crate::wire::api_error::{ApiError, Result};

/// The wait before a check, plus up to twice as much at random. It merges bursts of changes, spreads the checks of many
/// streams, and lets most writes finish without one.
const DELAY: Duration = Duration::from_millis(400);
/// How often the checks that report no changes run again.
const POLL_INTERVAL: Duration = Duration::from_secs(3);
/// A request is stopped if its access cannot be confirmed for this long after a change.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// The longest sleep before an expiry, because the cluster's time can be corrected meanwhile.
const EXPIRY_SLEEP_MAX: Duration = Duration::from_mins(1);

/// A request that has passed the checks, with everything that they need to run again.
#[derive(Clone)]
pub(crate) struct Admitted {
    pub checks: Arc<Checks>,
    pub state: State,
    pub caller: Caller,
    pub headers: HeaderMap,
    pub identity: Identity,
    pub action: Action,
}

/// The changes that can affect a request.
struct Subscription {
    objects: Follower<ObjectEvent>,
    /// The signing key or the signed certificates. Their tables have no history.
    credentials: Option<Watch>,
}

/// Why a request is checked again.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Cause {
    Roles,
    Credential,
    /// The subscription has to start again, and anything may have changed.
    Gap,
    Poll,
}

impl Checks {
    /// Whether no change in the API server can take any permission from this caller.
    pub fn is_permanent(&self, caller: &Caller, identity: &Identity, headers: &HeaderMap) -> bool {
        matches!(identity.proof, Proof::Daemon | Proof::Given)
            && identity.user.may_everything()
            && !self.is_polled(caller, identity)
            && matches!(Requester::acted_for(headers), Ok(None))
    }

    fn is_polled(&self, caller: &Caller, identity: &Identity) -> bool {
        self.polls_authentication(caller, identity) || (self.rbac.has_own() && !identity.user.is_member())
    }

    fn polls_authentication(&self, caller: &Caller, identity: &Identity) -> bool {
        match identity.proof {
            Proof::Given => false,
            Proof::External(_) => true,
            _ => self.authenticator(caller).is_some(),
        }
    }
}

impl Admitted {
    /// Completes when the request would no longer be admitted, or when that cannot be ruled out in time.
    pub async fn revoked(mut self) -> Denial {
        let (mut subscription, mut cause) = (None, Cause::Gap);
        loop {
            if cause == Cause::Poll || (cause == Cause::Roles && self.identity.user.is_from_host) {
                // The application's checks may depend on a service that is down. That revokes nothing.
                let checked = timeout(CONFIRM_TIMEOUT, self.check(true, None)).await;
                if checked.is_ok_and(|checked| checked.is_err_and(|failure| is_rejection(&failure))) {
                    return Denial::Permission;
                }
            } else {
                let changed_at = Instant::now();
                sleep(DELAY.mul_f64(1.0 + 2.0 * rand::random::<f64>())).await;
                let confirm = Box::pin(self.confirm(&mut subscription, cause, changed_at));
                match timeout(CONFIRM_TIMEOUT, confirm).await {
                    Ok(true) => {}
                    Ok(false) => return Denial::Permission,
                    Err(_) => return Denial::Unconfirmed,
                }
            }
            cause = match &mut subscription {
                Some(subscription) => self.next_cause(subscription).await,
                None => Cause::Gap,
            };
        }
    }

    /// Whether the request is still admitted after a change. Retries until there is a verdict.
    async fn confirm(&mut self, subscription: &mut Option<Subscription>, mut cause: Cause, mut as_of: Instant) -> bool {
        while let Some(further) = subscription.as_mut().filter(|_| cause != Cause::Gap).and_then(Subscription::ready) {
            (cause, as_of) = (if further == Cause::Roles { cause } else { further }, Instant::now());
        }
        loop {
            let checked = async {
                if cause == Cause::Gap {
                    // Before the check, so that no change falls between the two.
                    *subscription = Some(self.subscribe().await?);
                    as_of = Instant::now();
                }
                // Frequent changes of the roles must not keep postponing the next poll of the authenticator.
                let is_polled = self.checks.polls_authentication(&self.caller, &self.identity);
                self.check(cause != Cause::Roles || is_polled, Some(as_of)).await
            };
            match checked.await {
                Ok(()) => return true,
                Err(failure) if is_rejection(&failure) => return false,
                Err(_) => sleep(RETRY_PAUSE).await,
            }
        }
    }

    pub(super) async fn check(&mut self, authenticates: bool, as_of: Option<Instant>) -> Result<()> {
        let Admitted { checks, state, caller, headers, identity, action } = self;
        if authenticates && !matches!(identity.proof, Proof::Given) {
            let chain = match &identity.proof {
                Proof::External(chain) => chain.clone(),
                _ => ClientCertificates::default(),
            };
            let current = checks.authenticate(state, caller, &chain, headers).await?;
            if current.user.name != identity.user.name {
                return Err(ApiError::unauthorized("the credential now belongs to another user"));
            }
            *identity = current;
        }
        checks.authorize(state, &identity.user, headers, action, as_of).await.map(drop)
    }

    async fn subscribe(&self) -> Result<Subscription> {
        let database = self.state.database()?;
        let mut topics = vec![CLUSTER_ROLES.to_owned(), CLUSTER_BINDINGS.to_owned()];
        let impersonation = Requester::acted_for(&self.headers)?.map(|other| Action::to_act_for(&other));
        for namespace in impersonation.iter().flatten().chain([&self.action]).filter_map(Action::namespace) {
            topics.extend([ROLES, BINDINGS].map(|resource| topic(resource, Some(namespace), None)));
        }
        let table = match &self.identity.proof {
            Proof::Token { topics: of_token, .. } => {
                topics.extend(of_token.iter().cloned());
                Some("apiserver_keys")
            }
            Proof::Certificate { .. } => Some("apiserver_certificates"),
            Proof::Daemon | Proof::Given | Proof::Application | Proof::External(_) => None,
        };
        topics.sort_unstable();
        topics.dedup();
        let credentials = table.map(|table| database.watch_rows([table]));
        let objects = follow_topics(&Store::new(database), &self.checks.history, topics).await?;
        Ok(Subscription { objects, credentials })
    }

    async fn next_cause(&self, subscription: &mut Subscription) -> Cause {
        let checks = &self.checks;
        // An impersonated user is subject to the authorizer even if the caller is not.
        let is_polled = checks.rbac.has_own()
            || self.identity.user.is_from_host
            || checks.polls_authentication(&self.caller, &self.identity);
        tokio::select! {
            biased;
            cause = subscription.next() => cause,
            () = self.expired() => Cause::Credential,
            () = sleep(POLL_INTERVAL), if is_polled => Cause::Poll,
        }
    }

    async fn expired(&self) {
        let (Proof::Token { expires_at, .. } | Proof::Certificate { expires_at }) = self.identity.proof else {
            return std::future::pending().await;
        };
        while let Ok(database) = self.state.database()
            && let Ok(seconds @ 1..) = u64::try_from(expires_at - Store::new(database).now().unix_timestamp())
        {
            sleep(Duration::from_secs(seconds).min(EXPIRY_SLEEP_MAX)).await;
        }
    }
}

impl Subscription {
    /// Cancel-safe.
    async fn next(&mut self) -> Cause {
        tokio::select! {
            change = self.objects.next() => match change {
                Ok(change) if KINDS.contains(&change.resource.as_str()) => Cause::Roles,
                Ok(_) => Cause::Credential,
                Err(_) => Cause::Gap,
            },
            Some(changed) = OptionFuture::from(self.credentials.as_mut().map(Watch::changed)) => {
                changed.map_or(Cause::Gap, |_| Cause::Credential)
            }
        }
    }

    fn ready(&mut self) -> Option<Cause> {
        self.next().now_or_never()
    }
}

pub(super) fn is_rejection(failure: &ApiError) -> bool {
    matches!(failure.code, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN)
}
