//! Routes for users and their credentials.

use microcluster_client::{Empty, SignedIn};

use super::permitted_routes;
use super::row::{delete, get, post, put};
use crate::api::handlers::{sql_grants, users};
use crate::api::limits::body_limits::CONTROL_BODY_MAX;
use crate::api::openapi::Success;
use crate::api::route::{Access, Phase, Route};

pub(super) fn routes() -> Vec<Route> {
    vec![
        get("/core/1.0/issuers", "List the OpenID Connect (OIDC) issuers", users::issuers_list)
            .access(Access::Open)
            .phase(Phase::Always)
            .details("Returns the settings that a client needs to obtain a token that this member accepts."),
        get("/core/1.0/whoami", "Show the caller", users::caller_show)
            .all_users()
            .details(
                "Returns the name and groups with which this member authenticated the caller, and the caller's SQL \
                 permissions.",
            )
            .flag("linearizable", "`1` or `true`: first catch up with the cluster, which needs a quorum."),
        post("/core/1.0/whoami/renewal", "Start the renewal of the caller's certificate", users::caller_renew)
            .all_users()
            .details("Returns the secret of an invitation. The certificate that accepts it replaces the caller's.")
            .fails(409, "The caller has no renewable certificate, or less than a third of its lifetime has passed."),
        get("/core/1.0/whoami/routes", "List the routes that the caller may use", permitted_routes::routes_list)
            .all_users()
            .details("Returns the permitted routes of this reference, each as `METHOD PATH`."),
        get("/core/1.0/users", "List the users", users::users_list)
            .reserved()
            .details("Sorted by name, each with its currently valid credentials."),
        post("/core/1.0/users", "Create a user, or add a credential to a user", users::user_add)
            .body_max(CONTROL_BODY_MAX)
            .details(
                "Returns either a bearer token or an invitation, which can be accepted once within a day. It is shown \
                 only once.",
            )
            .fails(400, "The name is reserved by the API, there are over 32 groups, or the lifetime exceeds ten years.")
            .fails(400, "A token is to be renewable.")
            .fails(409, "The user exists with different groups, or there are too many users or credentials."),
        post("/core/1.0/users/accept", "Accept an invitation", users::invitation_accept)
            .access(Access::Token)
            .body_max(CONTROL_BODY_MAX)
            .details(
                "The connection's client certificate becomes a credential of the user. The same client can safely \
                 retry the call.",
            )
            .fails(400, "The client has no certificate.")
            .fails(403, "The invitation is unknown, already accepted, revoked or expired.")
            .fails(409, "The certificate belongs to a member."),
        post("/core/1.0/users/session", "Exchange a bearer token for a session cookie", users::session_begin)
            .all_users()
            .details("For browsers. The cookie is valid for an hour, or until its token expires or is revoked.")
            .returns(Success::of::<SignedIn>())
            .fails(400, "The request has no bearer token."),
        delete("/core/1.0/users/session", "Close a session", users::session_end)
            .all_users()
            .details("Revokes and deletes the request's session cookie.")
            .returns(Success::of::<Empty>())
            .fails(400, "The request has no session cookie."),
        delete("/core/1.0/users/{name}", "Remove a user", users::user_remove)
            .details(
                "Also revokes all of the user's credentials, and withdraws the access that modules have granted to the \
                 name, such as the API server's role bindings and signed certificates. All members close the user's \
                 open connections.",
            )
            .flag("keep_access", "`1` or `true`: keep the access that modules have granted to the name.")
            .fails(404, "There is no such user."),
        put("/core/1.0/users/{name}/groups", "Replace the groups of a user", users::user_groups_set)
            .body_max(CONTROL_BODY_MAX)
            .details("The user keeps its credentials. If the groups differ, all members stop its open requests.")
            .fails(400, "There are over 32 groups.")
            .fails(404, "There is no such user."),
        delete("/core/1.0/users/{name}/credentials/{fingerprint}", "Revoke a credential", users::credential_revoke)
            .details(
                "Also revokes the sessions created from it, and the certificates that have replaced it. All members \
                 close their open connections. A unique prefix of the fingerprint is enough.",
            )
            .fails(404, "The user has no such credential."),
        get("/core/1.0/sql-grants", "List the SQL permissions of groups", sql_grants::sql_grants_list)
            .details("Sorted by group."),
        put("/core/1.0/sql-grants/{group}", "Set the SQL permissions of a group", sql_grants::sql_grant_set)
            .body_max(CONTROL_BODY_MAX)
            .details("Replaces the group's current permissions. An OIDC group is written as `ISSUER:GROUP`.")
            .fails(400, "The group is invalid, the permissions are empty, or a table is not the application's.")
            .fails(409, "Too many groups have SQL permissions."),
        delete("/core/1.0/sql-grants/{group}", "Revoke the SQL permissions of a group", sql_grants::sql_grant_revoke)
            .details("Applies to all later requests of the group's users.")
            .fails(400, "The group is invalid.")
            .fails(404, "The group has no SQL permissions."),
    ]
}
