//! Checks that run before a request body is read: the caller's permissions, the daemon's lifecycle and the
//! cluster version.

use http::HeaderMap;

use super::application_check::PassedCheck;
use super::member_authentication::{check_member, check_recovery};
use super::sql_access;
use crate::api::context::RequestContext;
use crate::api::lifecycle_checks::{check_need, wait_for_start};
use crate::api::rbac;
use crate::api::rbac::Users;
use crate::api::route::{Head, ListenerKind, Route, RouteAccess};
use crate::error::Error;
use crate::state::{Lifecycle, Need};

/// Checks what can be checked before the body is read. Returns the application's check, if the route has one.
pub(crate) async fn check(
    route: &Route,
    context: &RequestContext,
    head: Head<'_>,
) -> Result<Option<PassedCheck>, Error> {
    let headers = head.headers;
    if route.need != Need::Nothing && context.state.lifecycle() == Lifecycle::Starting {
        // Boxed, because few requests need it, and it would make the future of every request larger.
        Box::pin(wait_for_start(&context.state)).await;
    }
    check_access(route, context, headers).await?;
    check_recovery(context, headers)?;
    check_need(route, &context.state).await?;
    let Some(check) = &route.check else { return Ok(None) };
    Box::pin(PassedCheck::run(check, context, head)).await.map(Some)
}

async fn check_access(route: &Route, context: &RequestContext, headers: &HeaderMap) -> Result<(), Error> {
    if is_on_socket(context) {
        return Ok(());
    }
    match route.access {
        RouteAccess::Open | RouteAccess::Token => Ok(()),
        RouteAccess::Socket => Err(Error::forbidden("only users of the control socket may do this; send no token")),
        RouteAccess::Member | RouteAccess::Joiner => {
            if let Some(user) = &context.user {
                if route.users == Users::WithSql && !user.user.is_admin() {
                    return Box::pin(sql_access::granted(&context.state, &user.user)).await.map(drop);
                }
                let checked = rbac::check(&route.users, route.is_core(), user);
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
