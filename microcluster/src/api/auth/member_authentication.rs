//! Decides whether a client certificate is a cluster member's, and for whom a member may forward a request.

use http::{HeaderMap, HeaderValue, StatusCode};

use super::user_authentication;
use crate::api::caller::{Caller, PASSED_ON};
use crate::api::context::RequestContext;
use crate::api::rare_headers;
use crate::api::route::{Access, Connection, ListenerKind, Route};
use crate::cluster::Peers;
use crate::db::AsInternal;
use crate::error::Error;
use crate::state::State;
use crate::trust_store::TrustedAs;

impl Caller {
    pub(crate) fn of(state: &State, connection: &Connection) -> Caller {
        if connection.listener == ListenerKind::Unix {
            return Caller::Socket;
        }
        let Some(fingerprint) = connection.certificate else {
            return Caller::Anonymous;
        };
        let Ok(node) = state.joined_node() else { return Caller::Certificate(fingerprint) };
        let trusted = node.trust.current();
        // A joiner counts as a member only after its join.
        let member = trusted.get(&fingerprint).filter(|member| member.trusted_as == TrustedAs::Member);
        member.map_or(Caller::Certificate(fingerprint), |member| Caller::Member(member.name.clone()))
    }
}

/// The caller, for routes that need it and for forwarded requests. A member may name the caller for whom it forwards
/// the request; from other clients that header is removed. Sets `unsure` if the caller may be a member.
pub(crate) async fn find_caller(
    route: &Route,
    context: &RequestContext,
    headers: &mut HeaderMap,
    unsure: &mut Option<Error>,
) -> Option<Caller> {
    let forwarded_for = rare_headers::find(headers, &PASSED_ON).map(Caller::from_header);
    if forwarded_for.is_none() && route.check.is_none() && !route.placement.may_forward() {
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
        if let Err(error) = Box::pin(node.trust_refresher.trusted_as(&certificate)).await {
            unsure.get_or_insert(error.into());
        }
    }
    Some(match (context.connected(), forwarded_for) {
        (Caller::Member(_), Some(caller)) => caller,
        (connected, None) => connected,
        (connected, Some(_)) => {
            headers.remove(PASSED_ON);
            connected
        }
    })
}

/// Admits a member, and a joiner if the route allows it.
pub(crate) async fn check_member(route: &Route, context: &RequestContext, headers: &HeaderMap) -> Result<(), Error> {
    let Some(certificate) = context.connection.certificate else {
        return Err(user_authentication::unknown(&route.users, headers, None));
    };
    let node = context.state.joined_node()?;
    let may = |trusted| trusted == TrustedAs::Member || route.access == Access::Joiner;
    if node.trust.trusted_as(&certificate).is_some_and(may) {
        return Ok(());
    }
    // The member may be new, so the member table decides.
    match Box::pin(node.trust_refresher.trusted_as(&certificate)).await? {
        Some(trusted) if may(trusted) => Ok(()),
        Some(_) => Err(Error::forbidden("only members of the cluster may do this: your join is not confirmed yet")),
        None => {
            node.trust_refresher.unknown_certificate_seen();
            Err(user_authentication::unknown(&route.users, headers, Some(certificate)))
        }
    }
}

/// Rejects a member whose database stems from another recovery than this member's, because the two may belong to
/// different clusters by now. Clients and members of earlier versions send no such header.
pub(crate) fn check_recovery(context: &RequestContext, header: Option<&HeaderValue>) -> Result<(), Error> {
    let (Some(header), Ok(node)) = (header, context.state.joined_node()) else { return Ok(()) };
    let recovery = header.to_str().ok().and_then(|text| text.parse().ok());
    let recovery = recovery.ok_or_else(|| Error::bad_request(format!("the header {} is invalid", Peers::RECOVERY)))?;
    let is_member = context.connection.certificate.is_some_and(|certificate| node.trust.is_trusted(&certificate));
    if node.system_db.internal().is_of_generation(recovery, is_member) {
        return Ok(());
    }
    let message = format!(
        "{} rejects requests from a member whose database comes from another recovery of the cluster; see the logs of \
         both members for what to do",
        node.name
    );
    Err(Error::new(StatusCode::PRECONDITION_FAILED, message))
}
