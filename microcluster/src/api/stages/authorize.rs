//! Applies the route's access rule, and keeps watching the access that it has granted.

use std::sync::Arc;

use microcluster_client::Fingerprint;
use microcluster_client::internal::CallScope;

use super::admit::ConnectionPermit;
use super::authenticate::Authenticated;
use super::exchange::Exchange;
use crate::api::auth::access_checks::{check, is_on_socket};
use crate::api::auth::application_check::PassedCheck;
use crate::api::auth::doubt::{Doubt, is_rejection};
use crate::api::auth::revocation::{CancelOnDisconnect, ForwardedCredential, Revocation};
use crate::api::caller::{Caller, is_forwarded};
use crate::api::cors::is_preflight;
use crate::api::disconnect::Disconnect;
use crate::api::limits::admission_control::on_connection;
use crate::api::route::{Head, OnDisconnect, RouteAccess, Visibility};
use crate::error::Error;
use crate::retries::owner::AcceptedName;

/// The access that a request was granted.
pub(super) struct Authorized {
    pub revocation: Revocation,
    /// False for the calls between members, which are not stopped halfway: a removal consists of such calls.
    pub is_revocable: bool,
    pub cancels_on_disconnect: bool,
    pub is_mutating: bool,
}

impl Authorized {
    /// The revocation, if it can stop the request.
    pub fn enforced(&self) -> Option<&Revocation> {
        (self.is_revocable || self.cancels_on_disconnect).then_some(&self.revocation)
    }
}

pub(super) async fn authorize(
    exchange: &mut Exchange<'_>,
    Authenticated { failure, recheck, mut acceptance }: Authenticated,
    permit: &mut ConnectionPermit,
) -> Result<Authorized, Error> {
    let passed = match apply_rule(exchange, failure).await {
        Ok(passed) => passed,
        // A browser sends its preflight without credentials.
        Err(error) => {
            let preflight = exchange.route.preflight.as_ref().filter(|_| is_preflight(exchange.request));
            exchange.route = preflight.ok_or(error)?;
            None
        }
    };
    let Exchange { route, context, request, .. } = exchange;
    if context.accepted.is_some() && !is_forwarded(request) {
        acceptance = Some(context.connection.user.accept());
        permit.0.take();
        permit.0 = on_connection(context).await?;
    }
    let forwarded_user = match (&context.user, &context.caller) {
        (None, Some(Caller::User(_))) => {
            Box::pin(ForwardedCredential::authenticate(context, request.headers())).await?
        }
        _ => None,
    };
    if !route.is_core() {
        context.calls = Some(CallScope::new(request.headers().get(CallScope::CHAIN).cloned()));
    }
    context.disconnect = (route.on_disconnect == OnDisconnect::Continue).then(Disconnect::default);
    let revocation = Revocation::of(route, context, request.headers(), forwarded_user, acceptance)?;
    for check in passed.into_iter().chain(recheck) {
        check.repeat(context, Head::of(request, &context.connection), &revocation);
    }
    context.revocation = Some(revocation.clone());
    let is_mutating = !request.method().is_safe();
    if route.access == RouteAccess::Socket && is_mutating && route.visibility != Visibility::Hidden {
        // The span names the user and the process.
        tracing::info!("received a control socket request to change the daemon or its cluster");
    }
    Ok(Authorized {
        revocation,
        is_revocable: context.user.is_some() || route.is_revocable_without_user(is_on_socket(context)),
        cancels_on_disconnect: route.on_disconnect == OnDisconnect::Cancel
            && CancelOnDisconnect::is_requested(request.headers()),
        is_mutating,
    })
}

async fn apply_rule(exchange: &mut Exchange<'_>, failure: Option<Error>) -> Result<Option<PassedCheck>, Error> {
    let Exchange { route, context, request, .. } = exchange;
    let accepted = route.check.as_ref().map(|_| Arc::default());
    let head = Head { accepted: accepted.as_ref(), ..Head::of(request, &context.connection) };
    let checked = match failure {
        Some(failure) => Err(failure),
        None => check(route, context, head).await,
    };
    if checked.as_ref().is_err_and(|error| is_rejection(error.status())) {
        Box::pin(context.confirm_rejection()).await?;
        // The route's own rule has done this, but not an application's check.
        if route.check.is_some() {
            Box::pin(context.confirm_groups()).await?;
        }
    }
    let passed = checked?;
    let accepted = accepted.as_ref().and_then(|client| client.get());
    context.accepted = accepted.map(|client| client.key);
    if context.doubt.is_some() && route.check.is_some() {
        // A check that names its client has authenticated it. Any other may leave the rejection to its handler.
        context.doubt = accepted.is_none().then_some(Doubt::AcceptedCertificate);
    }
    if let Some(client) = accepted.filter(|_| route.tracking.has_records()) {
        request.extensions_mut().insert(AcceptedName(Fingerprint::of_der(&client.name)));
    }
    Ok(passed)
}
