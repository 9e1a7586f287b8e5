//! Handlers that add, list and remove users and their credentials.

pub(crate) mod permitted_routes;
pub(crate) mod sql_grants;

use axum::Extension;
use axum::extract::{Path, Request};
use axum::response::{IntoResponse, Response};
use http::Method;
use microcluster_client::{
    CredentialKind, Empty, InvitationRequest, Name, Secret, SignedIn, SqlPermissions, TablePattern, UserRecord,
    UserRemoval, UserRequest, WhoAmI,
};
use schemars::JsonSchema;
use serde::Deserialize;

use crate::api::auth::session_cookies::{COOKIE_BYTES_MAX, with_cookie};
use crate::api::auth::user_authentication::issued_token;
use crate::api::caller::Caller;
use crate::api::context::RequestContext;
use crate::api::core_action::{
    CONTROL_BODY_MAX, Chapter, Route, RouteAccess, Success, TLS, core_action, delete, get, post, put,
};
use crate::api::envelope::{ApiResponse, EMPTY};
use crate::api::extract::{Body, Flags, PathName, StrictBody};
use crate::error::{Error, Result};
use crate::membership::upgrade::Replica;
use crate::state::{Need, State};
use crate::users::{Revoked, SESSION_LIFETIME, not_renewable};

pub(crate) fn routes() -> Vec<Route> {
    Chapter::Users.routes([
        get("/core/1.0/whoami", "Show the caller", caller_show)
            .all_users()
            .details(
                "Returns the name and groups with which this member authenticated the caller, and the caller's SQL \
                 permissions.",
            )
            .flag("linearizable", "`1` or `true`: first catch up with the cluster, which needs a quorum."),
        post("/core/1.0/whoami/renewal", "Start the renewal of the caller's certificate", caller_renew)
            .all_users()
            .details("Returns the secret of an invitation. The certificate that accepts it replaces the caller's.")
            .fails(409, "The caller has no renewable certificate, or less than a third of its lifetime has passed."),
        get("/core/1.0/users", "List the users", users_list)
            .reserved()
            .details("Sorted by name, each with its currently valid credentials."),
        post("/core/1.0/users", "Create a user, or add a credential to a user", user_add)
            .body_limit(CONTROL_BODY_MAX)
            .details(
                "Returns either a bearer token or an invitation, which can be accepted once within a day. It is shown \
                 only once.",
            )
            .fails(400, "The name is reserved by the API, there are over 32 groups, or the lifetime exceeds ten years.")
            .fails(400, "A token is to be renewable.")
            .fails(409, "The user exists with different groups, or there are too many users or credentials."),
        post("/core/1.0/users/accept", "Accept an invitation", invitation_accept)
            .callers(RouteAccess::Token)
            .body_limit(CONTROL_BODY_MAX)
            .details(
                "The connection's client certificate becomes a credential of the user. The same client can safely \
                 retry the call.",
            )
            .fails(400, "The client has no certificate.")
            .fails(403, "The invitation is unknown, already accepted, revoked or expired.")
            .fails(409, "The certificate belongs to a member."),
        post("/core/1.0/users/session", "Exchange a bearer token for a session cookie", session_begin)
            .all_users()
            .details("For browsers. The cookie is valid for an hour, or until its token expires or is revoked.")
            .returns(Success::of::<SignedIn>())
            .fails(400, "The request has no bearer token."),
        delete("/core/1.0/users/session", "Close a session", session_end)
            .all_users()
            .details("Revokes and deletes the request's session cookie.")
            .returns(Success::of::<Empty>())
            .fails(400, "The request has no session cookie."),
        delete("/core/1.0/users/{name}", "Remove a user", user_remove)
            .details(
                "Also revokes all of the user's credentials, and withdraws the access that modules have granted to the \
                 name, such as the API server's role bindings and signed certificates. All members close the user's \
                 open connections.",
            )
            .flag("keep_access", "`1` or `true`: keep the access that modules have granted to the name.")
            .fails(404, "There is no such user."),
        put("/core/1.0/users/{name}/groups", "Replace the groups of a user", user_groups_set)
            .body_limit(CONTROL_BODY_MAX)
            .details("The user keeps its credentials. If the groups differ, all members stop its open requests.")
            .fails(400, "There are over 32 groups.")
            .fails(404, "There is no such user."),
        delete("/core/1.0/users/{name}/credentials/{fingerprint}", "Revoke a credential", credential_revoke)
            .details(
                "Also revokes the sessions created from it, and the certificates that have replaced it. All members \
                 close their open connections. A unique prefix of the fingerprint is enough.",
            )
            .fails(404, "The user has no such credential."),
        core_action(Method::POST, "/core/internal/users", users_nudge).need(Need::Member(Replica::Open)).on(TLS),
        core_action(Method::POST, "/core/internal/revocation", revocation_announce)
            .need(Need::Member(Replica::Open))
            .on(TLS),
    ])
}

/// The new groups of a user.
#[derive(Deserialize, JsonSchema)]
pub(super) struct UserGroups {
    /// All groups of the user; it leaves the others.
    groups: Vec<Name>,
}

async fn caller_show(Extension(context): Extension<RequestContext>, flags: Flags) -> Result<ApiResponse<WhoAmI>> {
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

async fn caller_renew(Extension(context): Extension<RequestContext>) -> Result<ApiResponse<Secret>> {
    let credential = context.user.as_ref().filter(|credential| credential.renewal_due_at.is_some());
    let credential = credential.ok_or_else(not_renewable)?;
    Ok(ApiResponse(context.state.node()?.users.invite_successor(credential).await?))
}

async fn users_list(state: State) -> Result<ApiResponse<Vec<UserRecord>>> {
    Ok(ApiResponse(state.node()?.users.list().await?))
}

async fn user_add(state: State, StrictBody(request): StrictBody<UserRequest>) -> Result<ApiResponse<Secret>> {
    Ok(ApiResponse(state.add_user(request).await?))
}

async fn user_groups_set(
    state: State,
    PathName(name): PathName,
    StrictBody(request): StrictBody<UserGroups>,
) -> Result<ApiResponse<Empty>> {
    state.node()?.users.set_groups(name, request.groups).await?;
    Ok(EMPTY)
}

async fn user_remove(state: State, PathName(name): PathName, flags: Flags) -> Result<ApiResponse<UserRemoval>> {
    flags.reject_unknown(&["keep_access"], &[])?;
    let withdraws = !flags.has("keep_access");
    let mut withdrawn = if withdraws { state.withdraw_access(&name).await? } else { Vec::new() };
    match state.node()?.users.remove(name.clone()).await {
        // A module can know a name that the cluster does not, for example from a certificate that it has signed.
        Err(error) if error.status() == http::StatusCode::NOT_FOUND && !withdrawn.is_empty() => {}
        removed => removed?,
    }
    // Until its removal, the user could grant access to its own name, which the next owner of the name would inherit.
    if withdraws {
        withdrawn.extend(state.withdraw_access(&name).await?);
    }
    Ok(ApiResponse(UserRemoval::new(withdrawn)))
}

async fn credential_revoke(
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

/// The certificate of the connection becomes a credential.
async fn invitation_accept(
    state: State,
    Extension(context): Extension<RequestContext>,
    Body(request): Body<InvitationRequest>,
) -> Result<ApiResponse<SignedIn>> {
    Ok(ApiResponse(state.node()?.users.accept_invitation(&request.secret, context.connection.certificate).await?))
}

/// Turns the bearer token of the request into a cookie.
async fn session_begin(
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

/// Revokes the cookie of the request.
async fn session_end(state: State, Extension(context): Extension<RequestContext>) -> Result<Response> {
    if context.user.as_ref().is_some_and(|credential| credential.user.issued.is_some()) {
        return Ok(with_cookie(EMPTY.into_response(), "", 0));
    }
    let session = context.user.filter(|credential| credential.kind == CredentialKind::Session);
    let session = session.ok_or_else(|| Error::bad_request("the request has no session cookie"))?;
    state.node()?.users.revoke_credential(session.user.name.clone(), session.fingerprint, session.fingerprint).await?;
    Ok(with_cookie(EMPTY.into_response(), "", 0))
}

/// Another member's revocation is waiting for the write lock.
async fn revocation_announce(state: State, Body(revoked): Body<Revoked>) -> Result<ApiResponse<Empty>> {
    state.node()?.users.announce(revoked);
    Ok(EMPTY)
}

/// Another member has changed the users, or only the one in `?user=`. The tables are authoritative.
async fn users_nudge(state: State, flags: Flags) -> Result<ApiResponse<Empty>> {
    let changed = flags.text("user").map(|name| name.parse::<Name>()).transpose();
    let changed = changed.map_err(|error| Error::bad_request(error.to_string()))?;
    state.node()?.users.sync(changed.as_ref()).await?;
    Ok(EMPTY)
}
