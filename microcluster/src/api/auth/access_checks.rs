//! Checks that run before a request body is read: the caller's permissions, the daemon's lifecycle phase and the
//! cluster version.

use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures_util::FutureExt;
use http::HeaderMap;
use microcluster_client::internal::key_headers;

use super::doubt::is_rejection;
use super::member_authentication::{check_member, check_recovery};
use super::revocation::{RECHECK_INTERVAL, Revocation};
use super::sql_access;
use crate::api::caller::Caller;
use crate::api::context::RequestContext;
use crate::api::lifecycle_checks::{check_phase, wait_for_start};
use crate::api::rare_headers;
use crate::api::rbac;
use crate::api::rbac::Users;
use crate::api::route::{Access, AccessCheck, Head, ListenerKind, Phase, Route};
use crate::cluster::Peers;
use crate::error::Error;
use crate::state::State;
use crate::tasks::panic_message;

/// How long an application's check may take when it is repeated for an open request.
const RECHECK_TIMEOUT: Duration = Duration::from_secs(10);

/// Checks what can be checked before the body is read.
pub(crate) async fn check(route: &Route, context: &RequestContext, head: Head<'_>) -> Result<(), Error> {
    let headers = head.headers;
    if route.phase != Phase::Always && context.state.is_starting() {
        // Boxed, because few requests need it, and it would make the future of every request larger.
        Box::pin(wait_for_start(&context.state)).await;
    }
    check_access(route, context, headers).await?;
    check_recovery(
        context,
        rare_headers::find(headers, &Peers::RECOVERY).and_then(|_| key_headers::recovery(headers)),
    )?;
    check_phase(route, context)?;
    if let Some(check) = &route.check {
        let caller = context.caller.clone().unwrap_or(Caller::Anonymous);
        run_check(check, &context.state, caller, head).await?;
    }
    Ok(())
}

/// Runs the application's check again from time to time, and revokes the request once the check rejects its caller.
pub(crate) fn repeat_check(check: &AccessCheck, context: &RequestContext, head: Head<'_>, revocation: &Revocation) {
    let Some(check) = check.is_repeated.then(|| check.clone()) else { return };
    let (state, caller) = (context.state.clone(), context.caller.clone().unwrap_or(Caller::Anonymous));
    let (method, uri, headers) = (head.method.clone(), head.uri.clone(), head.headers.clone());
    let certificates = head.certificates.clone();
    revocation.revoke_when(async move {
        loop {
            tokio::time::sleep(RECHECK_INTERVAL).await;
            let head =
                Head { method: &method, uri: &uri, headers: &headers, certificates: &certificates, accepted: None };
            let checked = run_check(&check, &state, caller.clone(), head);
            // Other errors, such as a lost quorum, say nothing about the caller.
            if let Ok(Err(error)) = tokio::time::timeout(RECHECK_TIMEOUT, checked).await
                && is_rejection(error.status())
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
        Err(Error::hidden(format!("the access check panicked: {}", panic_message(&*panic))))
    })
}

async fn check_access(route: &Route, context: &RequestContext, headers: &HeaderMap) -> Result<(), Error> {
    if is_on_socket(context) {
        return Ok(());
    }
    match route.access {
        Access::Open | Access::Token => Ok(()),
        Access::Socket => Err(Error::forbidden("only users of the control socket may do this; send no token")),
        Access::Member | Access::Joiner => {
            if let Some(user) = &context.user {
                if route.users == Users::WithSql && !user.user.is_admin() {
                    return Box::pin(sql_access::granted(&context.state, &user.user)).await.map(drop);
                }
                let checked = rbac::check(route, user);
                if checked.is_err() && route.is_for_users() {
                    Box::pin(context.confirm_groups()).await?;
                }
                return checked;
            }
            check_member(route, context, headers)
        }
    }
}

/// Whether the request has the access of the control socket.
pub(crate) fn is_on_socket(context: &RequestContext) -> bool {
    context.connection.listener == ListenerKind::Unix && !context.is_connection_disregarded
}
