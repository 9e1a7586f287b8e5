//! The routes of join tokens.

use super::CONTROL_BODY_MAX;
use super::row::{delete, get, post};
use crate::api::handlers::tokens;
use crate::api::routes::Route;

pub(super) fn routes() -> Vec<Route> {
    vec![
        delete("/core/1.0/tokens/{name}", "Revoke a join token", tokens::token_revoke)
            .fails(404, "There is no token of that name."),
        get("/core/1.0/tokens", "List the join tokens over TLS", tokens::join_tokens_list)
            .details("The same, for admins."),
        post("/core/1.0/tokens", "Make a join token over TLS", tokens::join_token_add)
            .body_max(CONTROL_BODY_MAX)
            .details("The same, for admins.")
            .fails(409, "There is a token or a member of that name."),
        get("/core/control/tokens", "List the join tokens", tokens::tokens_list)
            .on_socket()
            .details("The unused tokens, by name."),
        post("/core/control/tokens", "Make a join token", tokens::token_add)
            .on_socket()
            .body_max(CONTROL_BODY_MAX)
            .details(
                "One machine can join with it once, under this name. `expire_after` is in nanoseconds; 0 means never.",
            )
            .fails(409, "There is a token or a member of that name."),
        delete(
            "/core/control/tokens/{name}",
            "Revoke a join token over the control socket",
            tokens::control_token_revoke,
        )
        .on_socket()
        .details("The same, for clients of the Go daemon.")
        .fails(404, "There is no token of that name."),
    ]
}
