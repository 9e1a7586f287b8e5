//! The order of the steps between a request's route and its handler: authentication, auditing, access checks, body
//! limits, revocation and admission control.

use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use http::{Method, StatusCode};
use tokio::sync::OwnedSemaphorePermit;

use super::audited_requests::Audited;
use super::handler_execution::run;
use super::release_signal::ReleaseSignal;
use super::{PathRoutes, is_reserved, unknown_outcome};
use crate::api::auth::access_checks::{check, is_on_socket, repeat_check};
use crate::api::auth::custom_authenticator::Authenticator;
use crate::api::auth::member_authentication::find_caller;
use crate::api::auth::revocation::{CancelOnDisconnect, ForwardedCredential, Revocation, cut_off_request, while_valid};
use crate::api::auth::user_authentication::{self, Authentication};
use crate::api::caller::Caller;
use crate::api::context::RequestContext;
use crate::api::forwarding::{origin, proxy};
use crate::api::limits::admission_control;
use crate::api::limits::body_limits::{self, drain_rejected};
use crate::api::route::{Access, AccessCheck, Head, Route, WhileStopping};
use crate::api::slots::Admitted;
use crate::api::streams::stream_shutdown::{end_when, is_endless};
use crate::error::Error;
use crate::mistakes::warn_once;
use crate::readiness::Held;
use crate::state::LifecycleError;

// The request and its context are borrowed, because taking them by value makes the future of every request larger.
impl PathRoutes {
    pub(super) async fn check_and_run(
        &self,
        route: &Route,
        context: &mut RequestContext,
        request: &mut Request,
    ) -> Response {
        if route.is_core()
            && is_on_socket(context)
            && let Some(state) = context.state.during_init_hook()
        {
            context.state = state;
        }
        let mut unsure = None;
        let mut signed_in = user_authentication::user_of(context, request);
        if let Authentication::Issued(token) = signed_in {
            signed_in = match Box::pin(user_authentication::verify(context, token)).await {
                Ok(Some(credential)) => Authentication::User(credential),
                Ok(None) => user_authentication::user_of_cluster(context, request),
                Err(e) => {
                    unsure = Some(e);
                    Authentication::NoUser
                }
            };
        }
        match signed_in {
            Authentication::User(credential) => context.user = Some(credential),
            Authentication::Unknown(shown) if let Some(shown) = user_authentication::to_look_up(route, shown) => {
                // Boxed, because few requests need it, and it would make the future of every request larger.
                match Box::pin(user_authentication::look_up(context, shown)).await {
                    Ok(user) => context.user = user,
                    Err(e) => unsure = Some(e),
                }
            }
            Authentication::Unknown(_) | Authentication::Issued(_) | Authentication::NoUser => {}
        }
        let mut user_check = None;
        if let Some(authenticator) = Authenticator::of(route, context) {
            match Box::pin(authenticator.sign_in(context, Head::of(request))).await {
                Ok(None) => {}
                Ok(check) => (user_check, unsure) = (check, None),
                Err(e) => unsure = Some(e),
            }
        }
        context.caller = find_caller(route, context, request.headers_mut(), &mut unsure).await;
        if context.caller.is_some() && context.connection.certificate.is_some() {
            origin::restore(context, request);
        }
        let audited = Audited::begin(route, context, request);
        let warning = context.user.as_ref().and_then(|credential| credential.warning);
        let mut response = self.check_and_respond(route, context, request, unsure, user_check).await;
        if let Some(warning) = warning {
            user_authentication::add_warning(response.headers_mut(), warning);
        }
        if let Some(audited) = audited {
            audited.end(&response);
        }
        response
    }

    /// `unsure` is why this member cannot tell which user has sent the request, or why it rejects an issuer's token.
    /// `user_check` repeats the application's own authentication.
    async fn check_and_respond(
        &self,
        route: &Route,
        context: &mut RequestContext,
        request: &mut Request,
        unsure: Option<Error>,
        user_check: Option<AccessCheck>,
    ) -> Response {
        let _permit = match is_reserved(route, &context.state, &context.connection) {
            true => None,
            false => match admission_control::on_connection(context).await {
                Ok(permit) => permit,
                Err(e) => {
                    drain_rejected(request, context.user.is_some()).await;
                    return e.into_response();
                }
            },
        };
        let is_unsure = unsure.is_some();
        let is_stopped = route.stop == WhileStopping::Rejected && context.state.stopping().is_cancelled();
        // A stopping leader still serves forwarded requests, because there is no other leader yet.
        let checked = if is_stopped && !(route.leader && proxy::is_forwarded(request)) {
            Err(LifecycleError::ShuttingDown.into())
        } else {
            let checked = check(route, context, Head::of(request)).await;
            // The application's check may have let the client through to a handler that rejects it.
            unsure.filter(|_| checked.is_err() || route.check.is_some()).map_or(checked, Err)
        };
        if let Err(e) = checked {
            let is_unknown = is_unsure || matches!(e.status(), StatusCode::FORBIDDEN | StatusCode::UNAUTHORIZED);
            drain_rejected(request, !is_unknown).await;
            return e.into_response();
        }
        let mut forwarded_user = None;
        if context.user.is_none() && matches!(context.caller, Some(Caller::User(_))) {
            match Box::pin(ForwardedCredential::authenticate(context, request.headers())).await {
                Ok(credential) => forwarded_user = credential,
                Err(e) => {
                    drain_rejected(request, true).await;
                    return e.into_response();
                }
            }
        }
        let changes = *request.method() != Method::GET && *request.method() != Method::HEAD;
        if route.access == Access::Socket && changes && route.traced {
            // The span names the user and the process.
            tracing::info!("received a control socket request to change the daemon or its cluster");
        }
        let is_mutating = !request.method().is_safe();
        context.body_max = route.body_max;
        context.body_timeout = route.body_timeout.unwrap_or(context.body_timeout);
        context.is_for_leader = route.leader;
        context.forward_timeout = proxy::timeout(route, context.state.settings().hook_timeout);
        let unread = body_limits::lend(request);
        let revocation = Revocation::of(route, context, request.headers(), forwarded_user);
        // The calls between members are not stopped halfway: a removal consists of such calls.
        let is_revocable =
            !route.is_core() || context.user.is_some() || (route.is_for_users() && !is_on_socket(context));
        if is_revocable {
            for check in route.check.iter().chain(&user_check) {
                repeat_check(check, context, Head::of(request), &revocation);
            }
            cut_off_request(&revocation, request);
        }
        context.revocation = Some(revocation.clone());
        request.extensions_mut().insert(context.clone());
        // Boxed, because few requests need it, and it would make the future of every request larger.
        let admitted = match route.access {
            Access::Token => Box::pin(self.take_token_slot(context, request)).await.map(Admitted::Token),
            _ if route.bounded => {
                admission_control::request_slot(context, admission_control::client_key(context)).map(Admitted::Share)
            }
            _ => Ok(Admitted::Unlimited),
        };
        let on_disconnect = if route.detached { None } else { CancelOnDisconnect::of(request.headers(), &revocation) };
        let mut response = match admitted {
            Ok(slot) => {
                let revocation = Some(&revocation).filter(|_| is_revocable || on_disconnect.is_some());
                let run = std::pin::pin!(run(route, context, request, slot, revocation));
                match revocation {
                    Some(revocation) => while_valid(revocation, route.detached, run).await,
                    None => run.await,
                }
            }
            Err(e) => e.into_response(),
        };
        on_disconnect.into_iter().for_each(CancelOnDisconnect::disarm);
        if is_mutating && revocation.calls().is_some_and(|calls| calls.is_misreported_by(response.status())) {
            response = unknown_outcome::instead_of(response);
        }
        if revocation.calls().is_some_and(|calls| calls.has_dropped_writes()) && response.status().is_success() {
            warn_once(format!(
                "a handler of {} succeeded, but dropped a transaction, whose writes were rolled back; call commit(), \
                 or rollback() if that is intended",
                route.path
            ));
        }
        if !revocation.is_revoked() {
            // A request that was rejected before its handler still has its body.
            drop(std::mem::take(request.body_mut()));
            *request.body_mut() = unread.drain(response.status(), route.body_max).await;
        }
        if !is_endless(&response) {
            return response;
        }
        let tasks = context.tasks.clone();
        let mut release = ReleaseSignal::new(&context.state, &context.connection, Held::Stream);
        end_when(response, async move {
            tokio::select! {
                () = release.released() => {}
                () = tasks.stopping() => {}
                () = revocation.revoked() => {}
            }
        })
    }

    /// Reads the body before it takes a slot, so that slow clients do not occupy the slots.
    async fn take_token_slot(
        &self,
        context: &RequestContext,
        request: &mut Request,
    ) -> Result<OwnedSemaphorePermit, Error> {
        let body = std::mem::take(request.body_mut());
        *request.body_mut() = body_limits::read(context, body).await?.into();
        // A joiner of 0.1.13 or earlier treats a 429 as a final rejection.
        let backs_off = request.uri().query().is_some_and(|query| query.split('&').any(|pair| pair == "backoff=1"));
        let status = if backs_off { StatusCode::TOO_MANY_REQUESTS } else { StatusCode::SERVICE_UNAVAILABLE };
        let slot = self.token_slots.clone().try_acquire_owned();
        slot.map_err(|_| Error::new(status, "too many concurrent join requests; try again").retry_after(1))
    }
}
