//! Handlers that add, list and remove users and their credentials.

use axum::Extension;
use axum::extract::{Path, Request};
use axum::response::{IntoResponse, Response};
use microcluster_client::{
    CredentialKind, Empty, InvitationRequest, Issuer, Name, Secret, SignedIn, SqlPermissions, TablePattern, UserRecord,
    UserRemoval, UserRequest, WhoAmI,
};
use schemars::JsonSchema;
use serde::Deserialize;

use crate::api::auth::session_cookies::{COOKIE_BYTES_MAX, with_cookie};
use crate::api::auth::user_authentication::issued_token;
use crate::api::caller::Caller;
use crate::api::context::RequestContext;
use crate::api::envelope::{ApiResponse, EMPTY};
use crate::api::extract::{Body, Flags, PathName, StrictBody};
use crate::cluster::{Revoked, SESSION_LIFETIME, UserError};
use crate::error::{Error, Result};
use crate::state::State;

/// The new groups of a user.
#[derive(Deserialize, JsonSchema)]
pub(in crate::api) struct UserGroups {
    /// All groups of the user; it leaves the others.
    groups: Vec<Name>,
}

/// GET `/core/1.0/issuers`
pub async fn issuers_list(state: State) -> ApiResponse<Vec<Issuer>> {
    ApiResponse(state.components().issuers.as_ref().map(|issuers| issuers.public()).unwrap_or_default())
}

/// GET `/core/1.0/whoami`
pub async fn caller_show(Extension(context): Extension<RequestContext>, flags: Flags) -> Result<ApiResponse<WhoAmI>> {
    if flags.has("linearizable") {
        context.state.node()?.users.catch_up().await?;
    }
    let mut caller = WhoAmI::default();
    match context.caller() {
        Caller::User(user) => {
            caller.name = user.full_name().to_owned();
            caller.groups = user.all_groups().map(str::to_owned).collect();
            caller.sql_unrestricted = user.is_admin();
            caller.sql = Some(SqlPermissions::clone(&*context.state.node()?.users.sql_permissions(&user).await?));
        }
        Caller::Member(name) => (caller.name, caller.sql_unrestricted) = (name.into(), true),
        other => caller.sql_unrestricted = other == Caller::Socket,
    }
    if caller.sql_unrestricted {
        let all = || [TablePattern::all()];
        caller.sql = Some(SqlPermissions::default().read(all()).write(all()).schema(all()));
    }
    caller.warning = context.user.as_ref().and_then(|credential| credential.warning).map(str::to_owned);
    if let Ok(node) = context.state.node() {
        let due_at = context.user.as_ref().and_then(|credential| credential.renewal_due_at);
        caller.is_renewal_due = due_at.is_some_and(|due_at| due_at <= node.now());
        caller.members = node.contact_addresses();
        caller.cluster_authority = node.certificates.authority();
        let trusted = node.trust.current();
        let members = caller.members.iter().filter_map(|member| trusted.at(member.address()?));
        caller.member_certificates.extend(members.map(|member| (member.address, member.fingerprint)));
    }
    caller.expires_at = context.user.map(|credential| credential.expires_at);
    Ok(ApiResponse(caller))
}

/// POST `/core/1.0/whoami/renewal`
pub async fn caller_renew(Extension(context): Extension<RequestContext>) -> Result<ApiResponse<Secret>> {
    let credential = context.user.as_ref().filter(|credential| credential.renewal_due_at.is_some());
    let credential = credential.ok_or(UserError::NotRenewable)?;
    Ok(ApiResponse(context.state.node()?.users.invite_successor(credential).await?))
}

/// GET `/core/1.0/users`
pub async fn users_list(state: State) -> Result<ApiResponse<Vec<UserRecord>>> {
    Ok(ApiResponse(state.node()?.users.list().await?))
}

/// POST `/core/1.0/users`
pub async fn user_add(state: State, StrictBody(request): StrictBody<UserRequest>) -> Result<ApiResponse<Secret>> {
    Ok(ApiResponse(state.add_user(request).await?))
}

/// PUT `/core/1.0/users/{name}/groups`
pub async fn user_groups_set(
    state: State,
    PathName(name): PathName,
    StrictBody(request): StrictBody<UserGroups>,
) -> Result<ApiResponse<Empty>> {
    state.node()?.users.set_groups(name, request.groups).await?;
    Ok(EMPTY)
}

/// DELETE `/core/1.0/users/{name}`
pub async fn user_remove(state: State, PathName(name): PathName, flags: Flags) -> Result<ApiResponse<UserRemoval>> {
    let withdraws = !flags.has("keep_access");
    let mut withdrawn = if withdraws { state.withdraw_access(&name).await? } else { Vec::new() };
    match state.node()?.users.remove(name.clone()).await {
        // A module can know a name that the cluster does not, for example from a certificate that it has signed.
        Err(UserError::NotFound { .. }) if !withdrawn.is_empty() => {}
        removed => removed?,
    }
    // Until its removal, the user could grant access to its own name, which the next owner of the name would inherit.
    if withdraws {
        withdrawn.extend(state.withdraw_access(&name).await?);
    }
    Ok(ApiResponse(UserRemoval::new(withdrawn)))
}

/// DELETE `/core/1.0/users/{name}/credentials/{fingerprint}`
pub async fn credential_revoke(
    state: State,
    Path((name, fingerprint)): Path<(String, String)>,
) -> Result<ApiResponse<Empty>> {
    let name = name.parse::<Name>().map_err(|e| Error::bad_request(e.to_string()))?;
    if fingerprint.is_empty() || fingerprint.len() > 64 || !fingerprint.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Err(Error::bad_request("a fingerprint has up to 64 hexadecimal digits; see `microctl users list`"));
    }
    state.node()?.users.revoke_by_prefix(name, fingerprint.to_ascii_lowercase()).await?;
    Ok(EMPTY)
}

/// POST `/core/1.0/users/accept`: the certificate of the connection becomes a credential.
pub async fn invitation_accept(
    state: State,
    Extension(context): Extension<RequestContext>,
    Body(request): Body<InvitationRequest>,
) -> Result<ApiResponse<SignedIn>> {
    Ok(ApiResponse(state.node()?.users.accept_invitation(&request.secret, context.connection.certificate).await?))
}

/// POST `/core/1.0/users/session`: turns the bearer token of the request into a cookie.
pub async fn session_begin(
    state: State,
    Extension(context): Extension<RequestContext>,
    request: Request,
) -> Result<Response> {
    // A session cookie must not be able to renew itself.
    let token = context.user.filter(|credential| credential.kind == CredentialKind::Token);
    let missing = "starting a session requires a bearer token: send it in the Authorization header";
    let token = token.ok_or_else(|| Error::bad_request(missing))?;
    // An issuer's users are not stored in the tables, so the cookie is the token itself, and expires with it.
    if let Some(issued) = issued_token(&request).filter(|_| token.user.issued.is_some()) {
        if issued.len() > COOKIE_BYTES_MAX {
            return Err(Error::bad_request("the token is too long for a cookie; send it with each request"));
        }
        let user = SignedIn::new(token.user.name.clone(), token.user.groups.clone(), token.expires_at);
        let time_left = token.expires_at.since(state.node()?.now()).unwrap_or_default();
        return Ok(with_cookie(ApiResponse(user).into_response(), issued, time_left.as_secs()));
    }
    let (secret, user) = state.node()?.users.create_session(&token).await?;
    Ok(with_cookie(ApiResponse(user).into_response(), secret.expose(), SESSION_LIFETIME.as_secs()))
}

/// DELETE `/core/1.0/users/session`: revokes the cookie of the request.
pub async fn session_end(state: State, Extension(context): Extension<RequestContext>) -> Result<Response> {
    if context.user.as_ref().is_some_and(|credential| credential.user.issued.is_some()) {
        return Ok(with_cookie(EMPTY.into_response(), "", 0));
    }
    let session = context.user.filter(|credential| credential.kind == CredentialKind::Session);
    let session = session.ok_or_else(|| Error::bad_request("the request has no session cookie"))?;
    state.node()?.users.revoke_credential(session.user.name.clone(), session.fingerprint, session.fingerprint).await?;
    Ok(with_cookie(EMPTY.into_response(), "", 0))
}

/// POST `/core/internal/revocation`: another member's revocation is waiting for the write lock.
pub async fn revocation_announce(state: State, Body(revoked): Body<Revoked>) -> Result<ApiResponse<Empty>> {
    state.node()?.users.announce(revoked);
    Ok(EMPTY)
}

/// POST `/core/internal/users`: another member has changed the users. The tables are authoritative.
pub async fn users_nudge(state: State) -> Result<ApiResponse<Empty>> {
    state.node()?.users.sync().await?;
    Ok(EMPTY)
}
