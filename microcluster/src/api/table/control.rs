//! The routes of the control socket: bootstrap, join, shutdown and repair.

use super::CONTROL_BODY_MAX;
use super::row::post;
use crate::api::handlers::{control, repair};
use crate::api::routes::{Phase, Route};

pub(super) fn routes() -> Vec<Route> {
    vec![
        post("/core/control", "Bootstrap a cluster or join one", control::daemon_initialise)
            .on_socket()
            .phase(Phase::Always)
            .body_max(CONTROL_BODY_MAX)
            .details(
                "Either `bootstrap` or `join_token`, with the name and the cluster address of the new member. The \
                 daemon answers when it is a member. After an error it is not a member, and can be initialised again.",
            )
            .fails(
                400,
                "The name, the address or the token is missing or invalid, or the leader cannot connect to the \
                 address.",
            )
            .fails(
                403,
                "The token expired or is for another name, or the server at its address belongs to another cluster.",
            )
            .fails(404, "The cluster does not know the token: it was used or revoked.")
            .fails(409, "The daemon is initialised already, the name or the address is taken, or the versions differ.")
            .fails(503, "No member can be reached, or the daemon is busy. Nothing was changed.")
            .fails(504, "The join takes long and continues, or whether it was done is unknown."),
        post("/core/control/shutdown", "Stop the daemon", control::daemon_shutdown)
            .on_socket()
            .phase(Phase::Always)
            .details("The daemon answers, then stops and ends its process."),
        post("/core/control/reset", "Make the daemon forget its cluster", repair::daemon_reset)
            .on_socket()
            .phase(Phase::Always)
            .body_max(CONTROL_BODY_MAX)
            .details(
                "The daemon answers before the reset, and can be initialised again afterwards. The cluster does not \
                 learn of it, so remove the member there too. The database stays in `database.removed`.",
            )
            .fails(
                409,
                "The daemon is a member of a working cluster, and `force` is not given; or a join or a rebuild is \
                 under way.",
            ),
        post("/core/control/address", "Change the cluster address of the member", repair::address_set)
            .on_socket()
            .body_max(CONTROL_BODY_MAX)
            .details(
                "The daemon answers when the cluster knows the new address. The connections of the member end \
                 meanwhile.",
            )
            .fails(400, "Other members cannot connect to such an address, or this machine does not have it.")
            .fails(
                409,
                "The address is taken, or the cluster cannot reach the member there. The member keeps its old \
                 address.",
            ),
    ]
}
