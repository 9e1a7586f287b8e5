//! The routes of users and their credentials.

use microcluster_client::{Empty, SignedIn};

use super::CONTROL_BODY_MAX;
use super::row::{delete, get, post};
use crate::api::handlers::users;
use crate::api::openapi::Success;
use crate::api::routes::{Access, Phase, Route};
use crate::cluster::schema;

pub(super) fn routes() -> Vec<Route> {
    vec![
        get("/core/1.0/issuers", "List the issuers of OpenID Connect", users::issuers_list)
            .access(Access::Open)
            .phase(Phase::Always)
            .details("What a client needs to get a token that this member accepts."),
        get("/core/1.0/whoami", "Show the caller", users::caller_show)
            .all_users()
            .details("The name and the groups by which this member knows the caller."),
        get("/core/1.0/users", "List the users", users::users_list)
            .since(schema::users_version())
            .details("Each with the credentials that are valid now, by name."),
        post("/core/1.0/users", "Make a user, or another credential of a user", users::user_add)
            .body_max(CONTROL_BODY_MAX)
            .since(schema::users_version())
            .details(
                "The answer is an invitation, which can be accepted once within a day, or a bearer token. The cluster \
                 does not show it again.",
            )
            .fails(400, "The API uses the name itself, or the time is longer than ten years.")
            .fails(409, "The user has other groups, or there are too many users or credentials."),
        post("/core/1.0/users/accept", "Accept an invitation", users::invitation_accept)
            .access(Access::Token)
            .body_max(CONTROL_BODY_MAX)
            .since(schema::users_version())
            .details(
                "The certificate of the connection becomes a credential of the user. The same client can repeat the \
                 call.",
            )
            .fails(400, "The client has no certificate.")
            .fails(403, "The invitation is unknown, was accepted or revoked, or has expired.")
            .fails(409, "The certificate belongs to a member."),
        post("/core/1.0/users/session", "Turn a bearer token into a cookie", users::session_begin)
            .all_users()
            .since(schema::users_version())
            .details("For browsers. The cookie is valid for an hour, and ends with its token.")
            .answers(Success::of::<SignedIn>())
            .fails(400, "The request has no bearer token."),
        delete("/core/1.0/users/session", "End a session", users::session_end)
            .all_users()
            .details("Revokes the cookie of the request, and deletes it.")
            .answers(Success::of::<Empty>())
            .fails(400, "The request has no cookie of a session."),
        delete("/core/1.0/users/{name}", "Remove a user", users::user_remove)
            .since(schema::users_version())
            .details("With all credentials. The open connections of the user end on all members.")
            .fails(404, "There is no such user."),
        delete("/core/1.0/users/{name}/credentials/{fingerprint}", "Revoke a credential", users::credential_revoke)
            .since(schema::users_version())
            .details("With the sessions that were made from it. Its open connections end on all members.")
            .fails(404, "The user has no such credential."),
    ]
}
