//! Authenticates and authorizes a request. The same code checks it again while it is open.

mod recheck;

use std::sync::Arc;

use microcluster::axum::http::HeaderMap;
use microcluster::changes::History;
use microcluster::{Caller, State};
use tokio::time::Instant;

use crate::ApiServer;
use crate::kind::definition::Builtin;
use crate::store::accounts::{self, bearer_token};
use crate::store::objects::{ADMISSION_SINCE, Change, Store};
use crate::who::caller::Requester;
use crate::who::rights::{Action, Rights};
use crate::who::sign_in::{Authenticate, SignIn};
use crate::wire::failure::{Failure, Result};

pub(crate) use recheck::Admitted;

/// The checks of a daemon's API server.
#[derive(Debug)]
pub(crate) struct Checks {
    pub builtin: Builtin,
    /// The application's authenticator, which comes first.
    pub authenticate: Option<Authenticate>,
    pub rights: Arc<Rights>,
    pub history: History<Change>,
}

/// An authenticated user, before any impersonation.
#[derive(Clone, Debug)]
pub(crate) struct Identity {
    pub user: Requester,
    pub proof: Proof,
}

/// What an authentication depends on.
#[derive(Clone, Debug)]
pub(crate) enum Proof {
    /// Nothing that the API server can revoke: the daemon follows the credentials of its users and members itself.
    Daemon,
    /// An in-process client or a test server has named the user.
    Given,
    /// The application's authenticator.
    Application,
    /// The signing key, and the objects with these history topics. The expiry is in Unix seconds.
    Token { topics: Vec<String>, expires_at: i64 },
    /// A row of the signed certificates.
    Certificate { expires_at: i64 },
}

impl Checks {
    /// The user who sends a request.
    pub async fn authenticate(&self, state: &State, caller: &Caller, headers: &HeaderMap) -> Result<Identity> {
        if let Some(own) = self.authenticator(caller) {
            let sign_in = SignIn { caller: caller.clone(), headers: headers.clone(), state: state.clone() };
            if let Some(user) = own.ask(sign_in).await? {
                return Ok(Identity { user, proof: Proof::Application });
            }
        }
        if let (Some(token), Caller::Certificate(_) | Caller::Anonymous) = (bearer_token(headers), caller) {
            let owner = accounts::owner(&Store::new(state.database()?), token, &[]).await?;
            let wrong = "the token is invalid, has expired, or its service account is gone; `microctl kubeconfig` \
                         creates a user token, and `kubectl create token` a token for a service account";
            let accounts::Owner { user, topics, expires_at, .. } = owner.ok_or_else(|| Failure::unauthorized(wrong))?;
            return Ok(Identity { user, proof: Proof::Token { topics, expires_at } });
        }
        if let Caller::Certificate(certificate) = caller
            && self.builtin == Builtin::Kubernetes
            && state.module_schema_version(ApiServer::MODULE) >= ADMISSION_SINCE
            && let Some((user, expires_at)) = Store::new(state.database()?).user_of_certificate(*certificate).await?
        {
            return Ok(Identity { user, proof: Proof::Certificate { expires_at } });
        }
        Ok(Identity { user: Requester::of(caller)?, proof: Proof::Daemon })
    }

    /// The user on whose behalf a request runs, if that user may perform the action. For `as_of`, see
    /// [`Rights::check_as_of`].
    pub async fn authorize(
        &self,
        state: &State,
        own: &Requester,
        headers: &HeaderMap,
        action: &Action,
        as_of: Option<Instant>,
    ) -> Result<Requester> {
        let other = Requester::acted_for(headers)?;
        for action in other.as_ref().map(Action::to_act_for).unwrap_or_default() {
            self.rights.check_as_of(state, own, &action, as_of).await?;
        }
        let user = other.unwrap_or_else(|| own.clone());
        self.rights.check_as_of(state, &user, action, as_of).await?;
        Ok(user)
    }

    /// Members and the control socket bypass the application's authenticator.
    fn authenticator(&self, caller: &Caller) -> Option<&Authenticate> {
        self.authenticate.as_ref().filter(|_| !matches!(caller, Caller::Socket | Caller::Member(_)))
    }
}
