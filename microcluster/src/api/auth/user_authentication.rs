//! Authenticates the user of a request by client certificate, bearer token, OIDC token or session cookie.
//!
//! A member reads the cluster's newest state before it rejects a credential. It needs no quorum for one that its
//! replica knows, or that the application accepts. It honours the caller in a forwarded request only if the sender is a
//! member, and responds with 503 if it cannot tell. Errors do not reveal whether a token, invitation or user exists.

use std::sync::Arc;

use axum::extract::Request;
use http::header::{AUTHORIZATION, WARNING};
use http::{HeaderMap, HeaderValue, StatusCode};
use microcluster_client::{CredentialKind, Fingerprint, Secret};

use super::session_cookies::session_cookie;
use crate::api::context::RequestContext;
use crate::api::origin_policy::may_use_cookie;
use crate::api::rbac::Users;
use crate::api::route::Route;
use crate::error::Error;
use crate::node::Node;
use crate::state::State;
use crate::users::{Credential, TOKEN_PREFIX};

/// The credentials of a request that may be a user's. The first valid one is used.
pub(crate) struct Shown {
    /// A token that may come from an OIDC issuer.
    pub issued: Option<Secret>,
    /// A token or a session of the cluster.
    pub secret: Option<(CredentialKind, Fingerprint)>,
    /// The client's certificate, unless the request has a token of the cluster.
    pub certificate: Option<Fingerprint>,
}

impl Shown {
    pub fn of(context: &RequestContext, request: &Request) -> Shown {
        let headers = request.headers();
        let issued = if context.state.has_issuers() { issued_token(request).map(Secret::from) } else { None };
        if let Some(token) = bearer_token(headers) {
            return Shown { issued, secret: Credential::of_secret(CredentialKind::Token, token), certificate: None };
        }
        let cookie = session_cookie(headers).filter(|_| may_use_cookie(request));
        let secret = cookie.and_then(|secret| Credential::of_secret(CredentialKind::Session, secret));
        Shown { issued, secret, certificate: context.connection.certificate }
    }

    /// The user's credential, if the cluster has created it and this member has it in memory.
    pub fn find_cached(&self, node: &Node) -> Option<Arc<Credential>> {
        if node.users.cache.is_empty() {
            return None;
        }
        let now = node.now();
        let certificate = self.certificate.map(|certificate| (CredentialKind::Certificate, certificate));
        let find = |(kind, fingerprint): &(CredentialKind, Fingerprint)| node.users.cache.find(*kind, fingerprint, now);
        self.secret.as_ref().and_then(find).or_else(|| find(certificate.as_ref()?))
    }
}

/// Whether the request has a bearer token that the cluster, an issuer or the application may accept. Valid or not, it
/// replaces the access of a member or the control socket, so that a handler which passes a token on lends it nothing.
pub(crate) fn has_deciding_token(route: &Route, state: &State, headers: &HeaderMap) -> bool {
    any_bearer_token(headers).is_some_and(|token| {
        token.starts_with(TOKEN_PREFIX)
            || state.has_issuers() && is_jwt(token)
            || state.components().optional.authenticator.is_some()
            || route.check.is_some()
    })
}

/// Makes the owner of this credential the request's user. Returns whether there is one.
pub(crate) fn note_user(context: &mut RequestContext, credential: Option<Arc<Credential>>) -> bool {
    context.user = credential.inspect(|credential| context.connection.user.note(credential));
    context.user.is_some()
}

/// The request's token, if it has the form of an issuer's token. An OIDC user's session cookie is the token itself.
pub(crate) fn issued_token(request: &Request) -> Option<&str> {
    let headers = request.headers();
    let cookie = || session_cookie(headers).filter(|_| may_use_cookie(request));
    any_bearer_token(headers).or_else(cookie).filter(|token| is_jwt(token))
}

/// Adds a credential's warning to a response, in the form that kubectl prints.
pub(crate) fn add_warning(headers: &mut HeaderMap, warning: &str) {
    if let Ok(value) = HeaderValue::try_from(format!("299 - \"{warning}\"")) {
        headers.append(WARNING, value);
    }
}

/// The rejection for an unknown client. It does not tell whether a token or a session ever existed.
pub(crate) fn unknown(users: &Users, headers: &HeaderMap, certificate: Option<Fingerprint>) -> Error {
    let is_for_users = *users != Users::None;
    if is_for_users && bearer_token(headers).is_some() {
        return invalid(
            "the token is invalid, revoked or expired; an admin can create one with `microctl users token`",
        );
    }
    if is_for_users && certificate.is_none() && any_bearer_token(headers).is_some_and(is_jwt) {
        return invalid(
            "this member does not trust the token's issuer; `GET /core/1.0/issuers` lists the trusted issuers",
        );
    }
    if is_for_users && session_cookie(headers).is_some() {
        return invalid(
            "the session has expired, or the page belongs to another server; sign in again, and make sure that a proxy \
             passes on the Host header",
        );
    }
    Error::forbidden(match (certificate, is_for_users) {
        (Some(certificate), true) => {
            format!("the certificate {certificate} belongs to no member or user of this cluster")
        }
        (Some(certificate), false) => format!("no member of this cluster has the certificate {certificate}"),
        (None, true) => {
            "only members and users of the cluster may do this: connect with a member's or user's certificate, or \
             send a user's token"
                .to_owned()
        }
        (None, false) => "only members of the cluster may do this: connect with the certificate of a member".to_owned(),
    })
}

pub(crate) fn invalid(message: &str) -> Error {
    Error::new(StatusCode::UNAUTHORIZED, message)
}

/// The request's bearer token, if it has the prefix of the cluster's own tokens.
fn bearer_token(headers: &HeaderMap) -> Option<&str> {
    any_bearer_token(headers).filter(|token| token.starts_with(TOKEN_PREFIX))
}

fn any_bearer_token(headers: &HeaderMap) -> Option<&str> {
    let (scheme, token) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then_some(token.trim())
}

/// Whether a bearer token has the form of a signed JSON Web Token.
fn is_jwt(token: &str) -> bool {
    token.bytes().filter(|byte| *byte == b'.').count() == 2
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_of_a_product_are_left_to_the_product() {
        let headers = |value: &str| HeaderMap::from_iter([(AUTHORIZATION, HeaderValue::from_str(value).unwrap())]);
        let token = |value: &str| bearer_token(&headers(value)).map(str::to_owned);
        assert_eq!(token("Bearer mcu_ab").as_deref(), Some("mcu_ab"));
        assert_eq!(token("bearer  mcu_ab ").as_deref(), Some("mcu_ab"));
        for other in ["Bearer ab", "Basic mcu_ab", "mcu_ab", ""] {
            assert_eq!(token(other), None, "{other}");
        }
    }
}
