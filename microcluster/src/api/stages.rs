//! The stages between a request's route and its response. `doc/design.md` says what each one decides.
//!
//! `place` and `run` own their `Call`, because they may outlive the client. `supervise` gives them the request's scope,
//! and stops them or lets them continue. Only the member that runs the handler times the body and counts its bytes, so
//! a forwarded request fails as a direct one does.

mod admit;
pub(crate) mod audit;
mod authenticate;
mod authorize;
mod exchange;
mod identify;
mod limit;
mod place;
mod run;
mod settle;
mod supervise;

use axum::response::{IntoResponse, Response};

use self::admit::admit;
use self::audit::audit;
use self::authenticate::authenticate;
use self::authorize::authorize;
pub(super) use self::exchange::Exchange;
use self::identify::{Identified, identify};
use self::limit::limit;
use self::place::{Placed, place};
use self::run::run;
use self::settle::settle;
use self::supervise::{list_forwarded_client, supervise};
use super::auth::user_authentication::add_warning;
use crate::error::Error;

/// Responds to a request. An error of any stage is the response.
pub(super) async fn respond(mut exchange: Exchange<'_>) -> Response {
    let mut audited = None;
    let stages = async {
        let authenticated = authenticate(&mut exchange).await;
        audited = audit(&exchange);
        let mut permit = admit(&mut exchange).await?;
        let access = authorize(&mut exchange, authenticated, &mut permit).await?;
        let (mut call, held) = limit(&mut exchange, &access).await?;
        let listed = list_forwarded_client(&exchange, &call);
        let work = Box::pin(async move {
            let placed = match identify(&mut call).await? {
                Identified::MayRun => place(call).await?,
                Identified::Repetition => Placed::Here(call),
            };
            match placed {
                Placed::Here(call) => run(call).await,
                Placed::Elsewhere(response) => Ok(response),
            }
        });
        let response = supervise(&exchange, &access, held, work).await;
        drop(listed);
        Ok::<_, Error>(settle(&mut exchange, access, response).await)
    };
    let mut response = stages.await.unwrap_or_else(IntoResponse::into_response);
    if let Some(warning) = exchange.context.user.as_ref().and_then(|credential| credential.warning) {
        add_warning(response.headers_mut(), warning);
    }
    if let Some(audited) = audited {
        audited.end(&response);
    }
    response
}
