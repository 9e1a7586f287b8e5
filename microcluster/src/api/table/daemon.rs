//! The routes of one daemon: its state and its configuration.

use super::row::{get, patch, put};
use crate::api::groups::VIEWERS;
use crate::api::handlers::{daemon, log, metrics};
use crate::api::openapi::{self, Success};
use crate::api::routes::{Access, EVERYWHERE, Phase, Route};

const CONFIG_ERRORS: &[(u16, &str)] = &[
    (400, "The daemon has no server of that name, or the name or the address in a `PUT` is not that of the member."),
    (409, "Two servers have the same address, or another program uses it."),
];

const LOG_ERRORS: &[(u16, &str)] = &[(404, "The product has not said how the levels of its log change.")];

pub(super) fn routes() -> Vec<Route> {
    vec![
        get("/", "List the roots of the APIs", daemon::roots_list)
            .on(EVERYWHERE)
            .access(Access::Open)
            .phase(Phase::Always)
            .details("The first part of the paths of each API."),
        get("/core/1.0", "Show the name, address and version of the daemon", daemon::server_show)
            .on(EVERYWHERE)
            .access(Access::Open)
            .phase(Phase::Always)
            .details("`ready` says whether the daemon is a member of a cluster and has started."),
        get("/core/1.0/openapi.json", "Show the description of the API", openapi::description_show)
            .on(EVERYWHERE)
            .access(Access::Open)
            .phase(Phase::Always)
            .details("The same on every daemon.")
            .answers(Success::Json("This description, OpenAPI 3.1, without the envelope.")),
        get("/core/1.0/ready", "Show whether the daemon is ready", daemon::ready_show)
            .on(EVERYWHERE)
            .groups(&[VIEWERS])
            .phase(Phase::Always)
            .details("Succeeds when the daemon has started. A member also needs a quorum.")
            .fails(503, "The daemon starts, joins, leaves or stops, or the cluster has no quorum."),
        get("/core/1.0/daemon/config", "Show the configuration of the daemon", daemon::config_show)
            .groups(&[VIEWERS])
            .target(),
        put("/core/1.0/daemon/config", "Replace the configuration of the daemon", daemon::config_replace)
            .target()
            .details("Missing fields are cleared. The configuration is in force and on disk before the answer.")
            .query(
                "restart",
                "`true` or `false`, for clients of the Go daemon. A change is in force at once either way.",
            )
            .fails_with(CONFIG_ERRORS),
        patch("/core/1.0/daemon/config", "Change the configuration of the daemon", daemon::config_change)
            .target()
            .details(
                "Missing fields stay as they are; `{}` or 0 clears a field. The name and the address are ignored. The \
                 configuration is in force and on disk before the answer.",
            )
            .query(
                "restart",
                "`true` or `false`, for clients of the Go daemon. A change is in force at once either way.",
            )
            .fails_with(CONFIG_ERRORS),
        get("/core/1.0/daemon/servers", "List the additional servers", daemon::servers_list)
            .groups(&[VIEWERS])
            .target()
            .details("Their addresses, by name."),
        put("/core/1.0/daemon/servers", "Replace the additional servers", daemon::servers_replace)
            .target()
            .details(
                "The servers of the product by name. Missing servers listen on the address that the product gives \
                 them. Servers without such an address are closed.",
            )
            .fails_with(CONFIG_ERRORS),
        get("/core/1.0/daemon/status", "Show the status of the member", daemon::status_show)
            .groups(&[VIEWERS])
            .target()
            .details(
                "Its role, the leader, whether there is a quorum, its replica of the database, and when its \
                 certificates expire.",
            ),
        get("/core/1.0/daemon/log", "Show the levels of the daemon's log", log::log_levels_show)
            .phase(Phase::Always)
            .target()
            .fails_with(LOG_ERRORS),
        put("/core/1.0/daemon/log", "Change the levels of the daemon's log", log::log_levels_set)
            .phase(Phase::Always)
            .target()
            .details("They count until the daemon starts again.")
            .fails_with(LOG_ERRORS),
        get("/core/1.0/metrics", "Show the metrics of the daemon and its product", metrics::metrics_show)
            .groups(&[VIEWERS])
            .phase(Phase::Always)
            .target()
            .details("Raft, storage, requests, connections, certificates, the process, and what the product measures.")
            .answers(Success::Text("text/plain", "The metrics in the text format of Prometheus.")),
    ]
}
