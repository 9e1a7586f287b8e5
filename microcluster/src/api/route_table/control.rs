//! Control socket routes: bootstrap, join, shutdown, reset and address change.

use super::row::{get, post};
use crate::api::handlers::{control, reset_and_address};
use crate::api::limits::body_limits::CONTROL_BODY_MAX;
use crate::api::route::{Phase, Route};

pub(super) fn routes() -> Vec<Route> {
    vec![
        post("/core/control", "Bootstrap a cluster or join one", control::daemon_initialise)
            .on_socket()
            .phase(Phase::Always)
            .body_max(CONTROL_BODY_MAX)
            .details(
                "Set either `bootstrap` or `join_token`, along with the new member's name and its `address` or `host`. \
                 The daemon responds once it is a member. After an error it is not a member and can be initialised \
                 again.",
            )
            .fails(
                400,
                "The name, the address or the token is missing or invalid, or the leader cannot connect to the \
                 address.",
            )
            .fails(
                403,
                "The token has expired or is for another name, or the server at its address belongs to another \
                 cluster.",
            )
            .fails(404, "The cluster does not know the token: it was used or revoked.")
            .fails(409, "The daemon is already initialised, the name or address is in use, or the versions differ.")
            .fails(412, "The daemon has that name in another cluster than the one that issued the token.")
            .fails(
                503,
                "No member is reachable, the daemon is busy, or it cannot confirm that it is still a member. Nothing \
                 was changed.",
            )
            .fails(504, "The join is still in progress, or its outcome is unknown."),
        get("/core/control/restore", "Ask whether a bootstrap checks a backup first", control::daemon_restore_probe)
            .on_socket()
            .phase(Phase::Always)
            .details(
                "Succeeds if the daemon verifies the checksums of a backup before it runs any hook. After an \
                 error, check the file before you send it.",
            ),
        post("/core/control/restore", "Bootstrap a cluster from a file", control::daemon_restore)
            .on_socket()
            .phase(Phase::Always)
            .body_max(usize::MAX)
            .details(
                "The body is the JSON of a bootstrap for `/core/control` on one line, followed by a backup, an SQLite \
                 file or an SQL script. A corrupt backup is rejected before any hook runs. If the restore fails \
                 later, the bootstrap is rolled back.",
            )
            .flag("users", "Also restore a backup's users and the cluster certificate that they trust.")
            .flag("members", "Keep a backup's settings of placement, and its members' labels and roles by their names.")
            .query("schema_version", "The number of migrations that an SQLite file or SQL script already has.")
            .query("accept_change", "The IDs of edited migrations that the error of a restore names, with commas.")
            .fails(400, "The request is invalid, or the file cannot be restored.")
            .fails(409, "The daemon is already initialised, the address is in use, or the file is too new."),
        post("/core/control/shutdown", "Stop the daemon", control::daemon_shutdown)
            .on_socket()
            .phase(Phase::Always)
            .details("The daemon responds, shuts down gracefully and exits."),
        post("/core/control/stop", "Stop the daemon, and report on the quorum", control::daemon_stop)
            .on_socket()
            .phase(Phase::Always)
            .body_max(CONTROL_BODY_MAX)
            .details("The daemon shuts down gracefully. It responds once it has passed its vote on or kept it.")
            .fails(409, "A quorum is required, and would not remain. The daemon keeps running.")
            .fails(504, "The daemon stops, but it is unknown whether a quorum remains."),
        post("/core/control/reset", "Reset the daemon's cluster state", reset_and_address::daemon_reset)
            .on_socket()
            .phase(Phase::Always)
            .body_max(CONTROL_BODY_MAX)
            .details(
                "The daemon responds before the reset, and can be initialised again afterwards. The cluster is not \
                 notified, so also remove the member from it. The database is kept in `database.removed`.",
            )
            .fails(
                409,
                "The daemon is a member of a working cluster and `force` is not set, or a join or rebuild is in \
                 progress.",
            ),
        post("/core/control/address", "Change the member's cluster address", reset_and_address::address_set)
            .phase(Phase::Converting)
            .on_socket()
            .body_max(CONTROL_BODY_MAX)
            .details(
                "The daemon responds once the cluster has recorded the new address. The member's connections are \
                 closed during the change.",
            )
            .fails(400, "The address is invalid or does not resolve, or this machine does not have it.")
            .fails(
                409,
                "The address is in use, or the cluster cannot reach the member there. The member keeps its old \
                 address.",
            ),
    ]
}
