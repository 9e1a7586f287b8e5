//! Authenticates the user of a request by client certificate, bearer token, OIDC token or session cookie.

use std::sync::Arc;

use axum::extract::Request;
use http::header::{AUTHORIZATION, WARNING};
use http::{HeaderMap, HeaderValue, StatusCode};
use microcluster_client::{CredentialKind, Fingerprint, Secret};

use super::session_cookies::{is_same_origin, session_cookie};
use crate::api::caller::Caller;
use crate::api::context::RequestContext;
use crate::api::rbac::Users;
use crate::api::route::{ListenerKind, Route};
use crate::cluster::{Credential, TOKEN_PREFIX};
use crate::error::Error;
use crate::oidc::is_jwt;
use crate::state::LifecycleError;

/// The credentials that a request presents. The first valid one is used.
type Shown = [Option<(CredentialKind, Fingerprint)>; 2];

/// The result of looking up a request's user in this member's cache.
pub(crate) enum Authentication {
    /// The credential is valid.
    User(Arc<Credential>),
    /// The request presents no credential, or its client is a member or on the control socket.
    NoUser,
    /// This member does not know the credentials. They may be new, or the member has just started.
    Unknown(Shown),
    /// The request presents a token that may come from an OIDC issuer.
    Issued(Secret),
}

/// Finds the user of a request in memory.
pub(crate) fn user_of(context: &RequestContext, request: &Request) -> Authentication {
    let connection = &context.connection;
    if connection.listener != ListenerKind::Unix
        && context.state.has_issuers()
        && let Some(token) = issued_token(request)
        && matches!(Caller::of(&context.state, connection), Caller::Anonymous | Caller::Certificate(_))
    {
        return Authentication::Issued(token.into());
    }
    user_of_cluster(context, request)
}

/// Finds the user of a credential that the cluster has created, in memory.
pub(crate) fn user_of_cluster(context: &RequestContext, request: &Request) -> Authentication {
    let connection = &context.connection;
    let shown = match connection.listener {
        ListenerKind::Unix => [None; 2],
        _ => shown(connection.certificate, request),
    };
    if shown == [None; 2] {
        return Authentication::NoUser;
    }
    let Ok(node) = context.state.joined_node() else { return Authentication::Unknown(shown) };
    if connection.certificate.is_some_and(|certificate| node.trust.is_trusted(&certificate)) {
        return Authentication::NoUser;
    }
    if node.users.cache.is_empty() {
        return Authentication::Unknown(shown);
    }
    let now = node.now();
    let found = shown.iter().flatten().find_map(|(kind, fingerprint)| node.users.cache.find(*kind, fingerprint, now));
    found.map_or(Authentication::Unknown(shown), |credential| {
        connection.user.note(&credential);
        Authentication::User(credential)
    })
}

/// Selects the unknown credentials to look up in the cluster. A certificate is looked up only on a route for users,
/// because on an application's other routes it may belong to a client that only the application knows.
pub(crate) fn to_look_up(route: &Route, shown: Shown) -> Option<Shown> {
    if route.is_for_users() {
        return Some(shown);
    }
    let is_secret = |(kind, _): &(CredentialKind, Fingerprint)| *kind != CredentialKind::Certificate;
    let secrets = shown.map(|one| one.filter(is_secret));
    (!route.is_core() && secrets != [None; 2]).then_some(secrets)
}

/// Finds the user of a request in the newest state of the cluster. Clients treat a rejected credential as final, so the
/// rejection must not be based on stale state.
pub(crate) async fn look_up(context: &RequestContext, shown: Shown) -> Result<Option<Arc<Credential>>, Error> {
    let node = match context.state.joined_node() {
        Ok(node) => node,
        // Without a cluster there are no users.
        Err(LifecycleError::Uninitialised) => return Ok(None),
        Err(not_now) => return Err(not_now.into()),
    };
    for (kind, fingerprint) in shown.into_iter().flatten() {
        if let Some(credential) = node.users.look_up(kind, fingerprint).await? {
            context.connection.user.note(&credential);
            return Ok(Some(credential));
        }
    }
    Ok(None)
}

/// Finds the user of an issuer's token. `None` for a token that names no issuer of this daemon, and so may be the
/// application's own.
pub(crate) async fn verify(context: &RequestContext, token: Secret) -> Result<Option<Arc<Credential>>, Error> {
    let credential = context.state.issued_credential(token.expose()).await?;
    Ok(credential.inspect(|credential| context.connection.user.note(credential)))
}

/// The request's token, if it has the form of an issuer's token. An OIDC user's session cookie is the token itself.
pub(crate) fn issued_token(request: &Request) -> Option<&str> {
    let headers = request.headers();
    let cookie = || session_cookie(headers).filter(|_| is_same_origin(request));
    any_bearer_token(headers).or_else(cookie).filter(|token| is_jwt(token))
}

fn shown(certificate: Option<Fingerprint>, request: &Request) -> Shown {
    let headers = request.headers();
    if let Some(token) = bearer_token(headers) {
        return [Credential::of_secret(CredentialKind::Token, token), None];
    }
    let cookie = session_cookie(headers).filter(|_| is_same_origin(request));
    let cookie = cookie.and_then(|secret| Credential::of_secret(CredentialKind::Session, secret));
    [cookie, certificate.map(|certificate| (CredentialKind::Certificate, certificate))]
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
        return invalid("the session has expired, or the page belongs to another server; sign in again");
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
