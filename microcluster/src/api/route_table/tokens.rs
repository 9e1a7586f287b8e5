//! Join token routes.

use super::row::{delete, get, post};
use crate::api::handlers::tokens;
use crate::api::limits::body_limits::CONTROL_BODY_MAX;
use crate::api::route::Route;

pub(super) fn routes() -> Vec<Route> {
    vec![
        delete("/core/1.0/tokens/{name}", "Revoke a join token", tokens::token_revoke)
            .fails(404, "There is no token of that name."),
        get("/core/1.0/tokens", "List the join tokens over TLS", tokens::join_tokens_list)
            .with_secrets()
            .details("Like `GET /core/control/tokens`, for admins."),
        post("/core/1.0/tokens", "Create a join token over TLS", tokens::join_token_add)
            .body_max(CONTROL_BODY_MAX)
            .details("Like `POST /core/control/tokens`, for admins.")
            .fails(409, "A token or member of that name already exists."),
        get("/core/control/tokens", "List the join tokens", tokens::tokens_list)
            .with_secrets()
            .on_socket()
            .details("Returns the unused tokens, sorted by name."),
        post("/core/control/tokens", "Create a join token", tokens::token_add)
            .on_socket()
            .body_max(CONTROL_BODY_MAX)
            .details(
                "The token lets one machine join once, under this name. `expire_after` is in nanoseconds, and \
                 defaults to 3 hours; 0 means never.",
            )
            .fails(409, "A token or member of that name already exists."),
        delete(
            "/core/control/tokens/{name}",
            "Revoke a join token over the control socket",
            tokens::control_token_revoke,
        )
        .on_socket()
        .details("Equivalent to `DELETE /core/1.0/tokens/{name}`, for clients of the Go daemon.")
        .fails(404, "There is no token of that name."),
    ]
}
