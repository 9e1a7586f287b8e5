//! Finds out who sends a request. This stage rejects nobody, because the route may be open.

use std::sync::Arc;

use super::exchange::Exchange;
use crate::api::auth::access_checks::is_on_socket;
use crate::api::auth::custom_authenticator::Authenticator;
use crate::api::auth::member_authentication::find_caller;
use crate::api::auth::user_authentication::{Authentication, look_up, to_look_up, user_of, user_of_cluster, verify};
use crate::api::connection_user::Acceptance;
use crate::api::forwarding::origin;
use crate::api::lifecycle_checks::wait_for_start;
use crate::api::route::{AccessCheck, Head, Phase};
use crate::cluster::Credential;
use crate::error::Error;

/// What `authorize` needs in addition to the user and the caller, which are in the request's context.
#[derive(Default)]
pub(super) struct Authenticated {
    /// Why this member cannot tell who has sent the request, or why it rejects an issuer's token.
    pub failure: Option<Error>,
    /// Repeats the application's own authentication.
    pub recheck: Option<AccessCheck>,
    pub acceptance: Option<Acceptance>,
    /// Whether this member was still starting, and so could not recognise the client's certificate.
    pub is_premature: bool,
}

pub(super) async fn authenticate(exchange: &mut Exchange<'_>) -> Authenticated {
    let mut authenticated = Authenticated::default();
    let Exchange { route, context, .. } = exchange;
    // A starting member trusts no peer yet, so it would ignore the caller that a forwarded request names.
    if route.phase != Phase::Always && context.connection.certificate.is_some() && context.state.is_starting() {
        Box::pin(wait_for_start(&context.state)).await;
        authenticated.is_premature = context.state.is_starting();
    }
    match find_user(exchange).await {
        Ok(user) => exchange.context.user = user,
        Err(error) => authenticated.failure = Some(error),
    }
    let Exchange { route, context, request, .. } = exchange;
    if route.is_core()
        && is_on_socket(context)
        && let Some(state) = context.state.during_init_hook()
    {
        context.state = state;
    }
    if let Some(authenticator) = Authenticator::of(route, context) {
        let connection = Arc::clone(&context.connection);
        match Box::pin(authenticator.sign_in(context, Head::of(request, &connection))).await {
            Ok(None) => {}
            Ok(recheck) => {
                let acceptance = Some(connection.user.accept());
                authenticated = Authenticated { failure: None, recheck, acceptance, ..authenticated };
            }
            Err(error) => authenticated.failure = Some(error),
        }
    }
    context.caller = find_caller(route, context, request.headers_mut(), &mut authenticated.failure).await;
    if context.caller.is_some() && context.connection.certificate.is_some() {
        origin::restore(context, request);
    }
    authenticated
}

/// The user of a credential that the cluster or one of its issuers has created.
async fn find_user(exchange: &mut Exchange<'_>) -> Result<Option<Arc<Credential>>, Error> {
    let Exchange { route, context, request, .. } = exchange;
    let mut found = user_of(context, request);
    if let Authentication::Issued(token) = found {
        let verified = Box::pin(verify(context, token)).await?;
        found = verified.map_or_else(|| user_of_cluster(context, request), Authentication::User);
    }
    match found {
        Authentication::User(credential) => Ok(Some(credential)),
        Authentication::Unknown(shown) => match to_look_up(route, shown) {
            Some(shown) => Box::pin(look_up(context, shown)).await,
            None => Ok(None),
        },
        Authentication::Issued(_) | Authentication::NoUser => Ok(None),
    }
}
