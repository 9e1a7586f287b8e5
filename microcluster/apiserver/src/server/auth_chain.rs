//! The authenticators and authorizers, in the order in which they are tried for a new or an open request.

mod reauthorization;
mod requirement;

use std::sync::Arc;

use microcluster::axum::http::HeaderMap;
use microcluster::changes::History;
use microcluster::{Caller, ClientCertificates, State};
use tokio::time::Instant;

use crate::auth::client_ca::ClientCaFile;
use crate::auth::custom_auth::{Authenticate, SignIn};
use crate::auth::rbac::{Action, Rbac};
use crate::auth::requester::Requester;
use crate::kind::crd::Builtin;
use crate::store::objects::{ObjectEvent, Store};
use crate::store::service_accounts::{self, TokenObjects, bearer_token};
use crate::wire::api_error::{ApiError, Result};

pub(crate) use reauthorization::Admitted;
pub(crate) use requirement::{CheckedAt, explain_denial};

/// How the tokens of the cluster's users begin. They are never sent to a host cluster.
const USER_TOKEN_PREFIX: &str = "mcu_";

/// The checks of a daemon's API server.
#[derive(Debug)]
pub(crate) struct Checks {
    pub builtin: Builtin,
    /// The application's authenticator, which comes first.
    pub authenticate: Option<Authenticate>,
    pub client_ca: Option<Arc<ClientCaFile>>,
    /// A token has to be for one of these. If there are none, it has to be for the server that has issued it.
    pub audiences: Vec<String>,
    pub rbac: Arc<Rbac>,
    pub history: History<ObjectEvent>,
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
    Token { topics: Vec<String>, objects: Arc<TokenObjects>, expires_at: i64 },
    /// A row of the signed certificates.
    Certificate { expires_at: i64 },
    /// The client CA or the host cluster, with the certificates of the connection. Neither reports its changes.
    External(ClientCertificates),
}

impl Checks {
    /// Whether [`Checks::authenticate`] needs the certificates of the connection.
    pub fn has_authorities(&self) -> bool {
        self.client_ca.is_some() || self.rbac.host.is_some()
    }

    /// The user who sends a request.
    pub async fn authenticate(
        &self,
        state: &State,
        caller: &Caller,
        chain: &ClientCertificates,
        headers: &HeaderMap,
    ) -> Result<Identity> {
        let external = |user| Identity { user, proof: Proof::External(chain.clone()) };
        if let Some(own) = self.authenticator(caller) {
            let sign_in = SignIn { caller: caller.clone(), headers: headers.clone(), state: state.clone() };
            if let Some(user) = own.ask(sign_in).await? {
                return Ok(Identity { user, proof: Proof::Application });
            }
        }
        // Before the cluster's users, because a forwarded cookie or a registered proxy certificate must not count.
        if let Some(host) = &self.rbac.host
            && let Some(user) = Box::pin(host.proxied_user(chain, headers)).await?
        {
            return Ok(external(user));
        }
        if let (Some(token), Caller::Certificate(_) | Caller::Anonymous) = (bearer_token(headers), caller) {
            let owner = service_accounts::owner(&Store::new(state.database()?), token, &self.audiences).await?;
            if let Some(host) = self.rbac.host.as_ref().filter(|_| owner.is_none())
                && !token.starts_with(USER_TOKEN_PREFIX)
            {
                let wrong = || ApiError::unauthorized("neither this server nor its host cluster accepts the token");
                return Box::pin(host.token_user(token, &self.audiences)).await?.map(external).ok_or_else(wrong);
            }
            let wrong = "the token is invalid or for another audience, has expired, or its service account is gone; \
                         `microctl kubeconfig` creates a user token, and `kubectl create token` a token for a service \
                         account";
            let service_accounts::Owner { user, topics, objects, expires_at, .. } =
                owner.ok_or_else(|| ApiError::unauthorized(wrong))?;
            return Ok(Identity { user, proof: Proof::Token { topics, objects, expires_at } });
        }
        if let Caller::Certificate(certificate) = caller
            && self.builtin == Builtin::Kubernetes
            && let Some((user, expires_at)) = Store::new(state.database()?).user_of_certificate(*certificate).await?
        {
            return Ok(Identity { user, proof: Proof::Certificate { expires_at } });
        }
        if matches!(caller, Caller::Certificate(_)) && self.has_authorities() {
            return Box::pin(self.certified_user(chain)).await.map(external);
        }
        Ok(Identity { user: Requester::of(caller)?, proof: Proof::Daemon })
    }

    /// The user in a certificate of the client CA, or of the host's.
    async fn certified_user(&self, chain: &ClientCertificates) -> Result<Requester> {
        let own = self.client_ca.as_ref().and_then(|file| file.current()).map(|authority| authority.verify(chain));
        let reason = match own {
            Some(Ok(Some(user))) => return Ok(user),
            Some(Ok(None)) => "it has no common name".to_owned(),
            Some(Err(reason)) => reason,
            None => "it is expired, or not from the host cluster's client CA".to_owned(),
        };
        if let Some(host) = &self.rbac.host
            && let Some(user) = host.certified_user(chain).await?
        {
            return Ok(user);
        }
        let other_cause = "If this cluster has issued or registered it, it was revoked";
        Err(ApiError::unauthorized(format!("the client certificate is not accepted: {reason}. {other_cause}")))
    }

    /// The user on whose behalf a request runs, if that user may perform the action. For `as_of`, see
    /// [`Rbac::check_as_of`].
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
            self.rbac.check_as_of(state, own, &action, as_of).await?;
        }
        // Only the host has allowed its user to impersonate, so the other user is one of the host too.
        let user = other.map_or_else(|| own.clone(), |other| Requester { is_from_host: own.is_from_host, ..other });
        self.rbac.check_as_of(state, &user, action, as_of).await?;
        Ok(user)
    }

    /// Members and the control socket bypass the application's authenticator.
    fn authenticator(&self, caller: &Caller) -> Option<&Authenticate> {
        self.authenticate.as_ref().filter(|_| !matches!(caller, Caller::Socket | Caller::Member(_)))
    }
}
