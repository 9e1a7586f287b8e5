//! Decides whether a client certificate is a cluster member's, and for whom a member may forward a request.

use std::time::Duration;

use http::{HeaderMap, StatusCode};

use super::user_authentication;
use crate::api::caller::{Caller, PASSED_ON};
use crate::api::context::RequestContext;
use crate::api::route::{Route, RouteAccess};
use crate::db::AsInternal;
use crate::error::Error;
use crate::membership::local::Peers;
use crate::membership::trust_store::TrustedAs;
use crate::state::LifecycleError;

/// How long the look-up of a certificate waits for a quorum. A client waits for an election, and a member, which has
/// its own timeouts and retries, does not.
pub(in crate::api) const CLIENT_TIMEOUT: Duration = Duration::from_secs(5);
pub(in crate::api) const MEMBER_TIMEOUT: Duration = Duration::from_millis(900);

/// Notes the member or joiner that has the client's certificate, according to the trust store.
pub(crate) fn note_member(context: &mut RequestContext) {
    let owner = |certificate| context.state.joined_node().ok()?.trust.owner(&certificate);
    context.member = context.connection.certificate.and_then(owner);
}

/// The caller that a member names in a request that it forwards. From other clients that header is removed.
pub(crate) fn forwarded_caller(context: &RequestContext, headers: &mut HeaderMap) -> Option<Caller> {
    if matches!(context.member, Some((_, TrustedAs::Member))) {
        return headers.get(PASSED_ON).map(Caller::from_header);
    }
    headers.remove(PASSED_ON);
    None
}

/// Admits a member, and a joiner if the route allows it.
pub(crate) fn check_member(route: &Route, context: &RequestContext, headers: &HeaderMap) -> Result<(), Error> {
    match (&context.member, context.connection.certificate) {
        (Some((_, trusted_as)), _) if *trusted_as == TrustedAs::Member || route.access == RouteAccess::Joiner => Ok(()),
        (Some(_), _) => {
            Err(Error::forbidden("only members of the cluster may do this: your join is not confirmed yet"))
        }
        (None, Some(certificate)) => {
            context.state.joined_node()?;
            Err(user_authentication::unknown(&route.users, headers, Some(certificate)))
        }
        (None, None) => {
            let rejection = user_authentication::unknown(&route.users, headers, None);
            let may_have_credential = rejection.status() == StatusCode::UNAUTHORIZED
                || route.is_for_users() && context.state.components().optional.authenticator.is_some();
            match context.state.joined_node() {
                // A token or key may be valid in the cluster that this daemon has left or will join.
                Err(reason @ LifecycleError::Uninitialised) if may_have_credential => Err(reason.into()),
                _ => Err(rejection),
            }
        }
    }
}

/// Rejects a member whose database stems from another recovery than this member's, because the two may belong to
/// different clusters by now. Clients send no such header.
pub(crate) fn check_recovery(context: &RequestContext, headers: &HeaderMap) -> Result<(), Error> {
    let header = headers.get(Peers::RECOVERY);
    let (Some(header), Ok(node)) = (header, context.state.joined_node()) else { return Ok(()) };
    let recovery = header.to_str().ok().and_then(|text| text.parse().ok());
    let recovery = recovery.ok_or_else(|| Error::bad_request(format!("the header {} is invalid", Peers::RECOVERY)))?;
    let (own, other) = (node.system_db.internal().generation(), Some(recovery));
    // Only a member's request is worth the advice that `check` logs.
    let is_same = if context.member.is_some() { own.check(other).is_ok() } else { own.is_same(other) };
    if is_same {
        return Ok(());
    }
    let message = format!(
        "{} rejects requests from a member whose database comes from another recovery of the cluster; run `microctl \
         status` on both members",
        node.name
    );
    // The client of a forwarded request receives this response, and has set no precondition.
    if headers.contains_key(PASSED_ON) {
        return Err(Error::unavailable(message));
    }
    Err(Error::new(StatusCode::PRECONDITION_FAILED, message))
}
