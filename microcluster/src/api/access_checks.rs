//! Checks that run before a request body is read: the caller's permissions, the daemon's lifecycle phase, the cluster
//! version and the announced body size.

use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures_util::FutureExt;
use http::header::CONTENT_LENGTH;
use http::{HeaderMap, HeaderValue, StatusCode};

use super::body_limits::too_large;
use super::caller::{Caller, PASSED_ON};
use super::context::RequestContext;
use super::rbac::Users;
use super::revocation::{RECHECK_INTERVAL, Revocation};
use super::route::{Access, AccessCheck, Head, ListenerKind, Phase, Route, WhileStopping};
use super::{authentication, sql_access};
use crate::cluster::{Peers, schema};
use crate::error::Error;
use crate::state::{Lifecycle, LifecycleError, State};
use crate::tasks::panic_message;
use crate::trust_store::TrustedAs;

/// How long a request waits for a daemon that starts, so that a restart rejects no request.
const START_TIMEOUT: Duration = Duration::from_secs(5);
/// How long an application's check may take when it is repeated for an open request.
const RECHECK_TIMEOUT: Duration = Duration::from_secs(10);

/// The caller, for routes that need it and for forwarded requests. A member may name the caller for whom it forwards
/// the request; from other clients that header is removed.
pub(super) async fn find_caller(route: &Route, context: &RequestContext, headers: &mut HeaderMap) -> Option<Caller> {
    let forwarded_for = headers.get(PASSED_ON).map(Caller::from_header);
    if forwarded_for.is_none() && route.check.is_none() && !route.leader && !route.target {
        return None;
    }
    let (state, connection) = (&context.state, &*context.connection);
    if context.user.is_none()
        && let Caller::Certificate(certificate) = Caller::of(state, connection)
        && let Ok(node) = state.joined_node()
        && (route.check.is_some()
            || forwarded_for.is_some()
            || node.trust.trusted_as(&certificate) == Some(TrustedAs::Joiner))
    {
        // Updates the trust store, because the member may be new. After an error the certificate stays unknown.
        Box::pin(node.trust_refresher.trusted_as(&certificate)).await.ok();
    }
    Some(match (context.connected(), forwarded_for) {
        (Caller::Member(_), Some(caller)) => caller,
        (connected, _) => {
            headers.remove(PASSED_ON);
            connected
        }
    })
}

/// Checks what can be checked before the body is read.
pub(super) async fn check(route: &Route, context: &RequestContext, head: Head<'_>) -> Result<(), Error> {
    let headers = head.headers;
    if route.phase != Phase::Always && context.state.is_starting() {
        // Boxed, because few requests need it, and it would make the future of every request larger.
        Box::pin(wait_for_start(&context.state)).await;
    }
    check_access(route, context, headers).await?;
    check_recovery(context, headers.get(Peers::RECOVERY))?;
    let node = match route.phase {
        Phase::Always => None,
        Phase::Joining => Some(context.state.joined_node()),
        Phase::Member | Phase::Repair | Phase::Current => Some(context.state.node()),
    };
    match node {
        Some(Err(LifecycleError::ShuttingDown)) if route.stop == WhileStopping::Allowed => {}
        Some(Ok(node)) if route.phase == Phase::Current => node.upgrades.check_serving()?,
        Some(Ok(node)) if route.phase == Phase::Repair => match node.upgrades.check_serving() {
            Err(waits) if waits.error.is_none() => return Err(waits.into()),
            _ => {}
        },
        Some(node) => drop(node?),
        None => {}
    }
    if let Some(version) = route.since
        && !context.state.node()?.system_db.has_version(version)
    {
        return Err(Error::unavailable(schema::UPGRADING));
    }
    if let Some(check) = &route.check {
        let caller = context.caller.clone().unwrap_or(Caller::Anonymous);
        run_check(check, &context.state, caller, head).await?;
    }
    let length = headers.get(CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.parse::<usize>().ok());
    if length.is_some_and(|length| length > route.body_max) {
        return Err(too_large(route.body_max));
    }
    Ok(())
}

/// Runs the application's check again from time to time, and revokes the request once the check rejects its caller.
pub(super) fn repeat_check(check: &AccessCheck, context: &RequestContext, head: Head<'_>, revocation: &Revocation) {
    let Some(check) = check.is_repeated.then(|| check.clone()) else { return };
    let (state, caller) = (context.state.clone(), context.caller.clone().unwrap_or(Caller::Anonymous));
    let (method, uri, headers) = (head.method.clone(), head.uri.clone(), head.headers.clone());
    revocation.revoke_when(async move {
        loop {
            tokio::time::sleep(RECHECK_INTERVAL).await;
            let checked =
                run_check(&check, &state, caller.clone(), Head { method: &method, uri: &uri, headers: &headers });
            // Other errors, such as a lost quorum, say nothing about the caller.
            if let Ok(Err(error)) = tokio::time::timeout(RECHECK_TIMEOUT, checked).await
                && matches!(error.status(), StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN)
            {
                return;
            }
        }
    });
}

async fn run_check(check: &AccessCheck, state: &State, caller: Caller, head: Head<'_>) -> Result<(), Error> {
    let checked = AssertUnwindSafe((check.run)(state.clone(), caller, head)).catch_unwind();
    checked.await.unwrap_or_else(|panic| {
        tracing::error!(path = head.uri.path(), panic = panic_message(&*panic), "an access check panicked");
        Err(Error::internal("internal error; see the daemon's log for details"))
    })
}

async fn wait_for_start(state: &State) {
    let started = state.until(|lifecycle| !matches!(lifecycle, Lifecycle::Starting));
    // After the timeout, the check of the phase rejects the request.
    tokio::time::timeout(START_TIMEOUT, started).await.ok();
}

async fn check_access(route: &Route, context: &RequestContext, headers: &HeaderMap) -> Result<(), Error> {
    if is_on_socket(context) {
        return Ok(());
    }
    match route.access {
        Access::Open | Access::Token => Ok(()),
        // The table serves such routes on the socket alone. This check holds even if the table is wrong.
        Access::Socket => Err(Error::forbidden("only users of the control socket may do this")),
        Access::Member | Access::Joiner => {
            if let Some(user) = &context.user {
                if route.users == Users::WithSql && !user.user.is_admin() {
                    return Box::pin(sql_access::granted(&context.state, &user.user)).await.map(drop);
                }
                return authentication::check(&route.users, user);
            }
            let Some(certificate) = context.connection.certificate else {
                return Err(authentication::unknown(&route.users, headers, None));
            };
            let node = context.state.joined_node()?;
            let may = |trusted| trusted == TrustedAs::Member || route.access == Access::Joiner;
            if node.trust.trusted_as(&certificate).is_some_and(may) {
                return Ok(());
            }
            // The member may be new, so the member table decides.
            match Box::pin(node.trust_refresher.trusted_as(&certificate)).await? {
                Some(trusted) if may(trusted) => Ok(()),
                Some(_) => {
                    Err(Error::forbidden("only members of the cluster may do this: your join is not confirmed yet"))
                }
                None => {
                    node.trust_refresher.unknown_certificate_seen();
                    Err(authentication::unknown(&route.users, headers, Some(certificate)))
                }
            }
        }
    }
}

/// Rejects a member whose database stems from another recovery than this member's, because the two may belong to
/// different clusters by now. Clients and members of earlier versions send no such header.
fn check_recovery(context: &RequestContext, header: Option<&HeaderValue>) -> Result<(), Error> {
    let (Some(header), Ok(node)) = (header, context.state.joined_node()) else { return Ok(()) };
    let recovery = header.to_str().ok().and_then(|text| text.parse().ok());
    let recovery = recovery.ok_or_else(|| Error::bad_request(format!("the header {} is invalid", Peers::RECOVERY)))?;
    let is_member = context.connection.certificate.is_some_and(|certificate| node.trust.is_trusted(&certificate));
    if node.system_db.stems_from(recovery, is_member) {
        return Ok(());
    }
    let message = format!(
        "{} rejects requests from a member whose database comes from another recovery of the cluster; see the logs of \
         both members for what to do",
        node.name
    );
    Err(Error::new(StatusCode::PRECONDITION_FAILED, message))
}

pub(super) fn is_on_socket(context: &RequestContext) -> bool {
    context.connection.listener == ListenerKind::Unix
}
