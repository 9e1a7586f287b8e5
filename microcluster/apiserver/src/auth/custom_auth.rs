//! Types for custom authenticators and authorizers.

use std::fmt;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use microcluster::axum::http::HeaderMap;
use microcluster::{Caller, Result, State};

use crate::auth::requester::Requester;

/// The credentials of a request, passed to [`ApiServer::authenticate`](crate::ApiServer::authenticate).
#[doc(alias("authentication", "credentials"))]
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct SignIn {
    /// The member or cluster user that the connection or token belongs to, if any.
    pub caller: Caller,
    /// The request headers.
    pub headers: HeaderMap,
    /// The daemon's state.
    pub state: State,
}

/// An authorization request, passed to [`ApiServer::authorize`](crate::ApiServer::authorize).
#[doc(alias("AuthorizationRequest", "SubjectAccessReview"))]
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Question {
    /// The user. With impersonation, this is the impersonated user.
    pub user: Requester,
    /// `get`, `list`, `watch`, `create` and so on. For a non-resource path, the lowercase HTTP method.
    pub verb: String,
    /// The plural name with subresource and group, such as `hosts/status.fleet.example`. `None` for a non-resource
    /// path.
    pub resource: Option<String>,
    /// The namespace. `None` for requests across all namespaces and for cluster-scoped kinds.
    pub namespace: Option<String>,
    /// The object name. `None` for list and create requests.
    pub name: Option<String>,
    /// A non-resource path, such as `/metrics`.
    pub path: Option<String>,
    /// The daemon's state.
    pub state: State,
}

/// An authorizer's decision on a [`Question`].
#[doc(alias = "Decision")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Allow the request, regardless of RBAC.
    Allow,
    /// Deny the request, regardless of RBAC.
    Deny,
    /// Defer to RBAC and the user's groups.
    #[doc(alias = "NoOpinion")]
    AskRoles,
}

/// The application's own check for one of the two.
pub(crate) struct Check<Q, A>(Arc<dyn Fn(Q) -> BoxFuture<'static, Result<A>> + Send + Sync>);

pub(crate) type Authenticate = Check<SignIn, Option<Requester>>;
pub(crate) type Authorize = Check<Question, Verdict>;

impl<Q: 'static, A: 'static> Check<Q, A> {
    pub fn new<R>(check: impl Fn(Q) -> R + Send + Sync + 'static) -> Check<Q, A>
    where
        R: Future<Output = Result<A>> + Send + 'static,
    {
        Check(Arc::new(move |question| Box::pin(check(question))))
    }

    pub async fn ask(&self, question: Q) -> Result<A> {
        (self.0)(question).await
    }
}

impl<Q, A> Clone for Check<Q, A> {
    fn clone(&self) -> Self {
        Check(self.0.clone())
    }
}

impl<Q, A> fmt::Debug for Check<Q, A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Check")
    }
}
