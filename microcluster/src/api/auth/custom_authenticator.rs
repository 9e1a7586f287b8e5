//! Authenticates clients that the cluster does not know with the application's own function.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;

use super::application_check::{PassedCheck, Reads};
use crate::api::caller::Caller;
use crate::api::context::RequestContext;
use crate::api::route::{AccessCheck, Head, Route};
use crate::error::Error;
use crate::state::State;
use crate::tasks::panic_message;
use crate::users::{Credential, User};

type Function = dyn Fn(State, Caller, Head<'_>) -> BoxFuture<'static, Result<Option<User>, Error>> + Send + Sync;

/// The function of [`Builder::authenticate`](crate::Builder::authenticate).
pub(crate) struct Authenticator(pub Box<Function>);

impl Authenticator {
    /// The application's authenticator, if it applies to the unknown clients of this route.
    pub(crate) fn of(route: &Route, state: &State) -> Option<Arc<Authenticator>> {
        let authenticator = state.components().optional.authenticator.as_ref()?;
        (route.is_for_users() || route.check.is_some()).then(|| Arc::clone(authenticator))
    }

    /// Sets the request's user, if the application knows the client. Returns the check that fails once the application
    /// no longer sees the same user in the request.
    pub(crate) async fn sign_in(
        self: Arc<Self>,
        context: &mut RequestContext,
        head: Head<'_>,
    ) -> Result<Option<PassedCheck>, Error> {
        let client = context.connected();
        let call = AssertUnwindSafe(async { (self.0)(context.state.clone(), client.clone(), head).await });
        let (user, reads) = Reads::of(&context.state, call.catch_unwind()).await;
        let user = user.unwrap_or_else(|panic| {
            tracing::error!(panic = panic_message(&*panic), "the application's authenticator panicked");
            Err(Error::hidden(format!("the authenticator panicked: {}", panic_message(&*panic))))
        });
        let Some(user) = user? else { return Ok(None) };
        let admitted = match context.state.components().optional.grants_built_in_groups {
            true => user.clone().with_built_in_groups(),
            false => user.clone(),
        };
        context.user = Some(Arc::new(Credential::of_application(admitted, context.state.joined_node()?.now())));
        let check = AccessCheck {
            run: Arc::new(move |state, _, head| {
                let (current, user) = ((self.0)(state, client.clone(), head), user.clone());
                Box::pin(async move {
                    let is_same = current.await? == Some(user);
                    if is_same { Ok(()) } else { Err(Error::forbidden("the user's access has changed")) }
                })
            }),
            is_repeated: true,
        };
        Ok(Some(PassedCheck { check, reads }))
    }
}
