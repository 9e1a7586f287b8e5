//! Routes for one daemon's status and configuration.

use super::description::description_show;
use super::row::{get, patch, put};
use crate::api::handlers::{daemon, diagnostics, log_levels, metrics};
use crate::api::openapi::Success;
use crate::api::rbac::VIEWERS;
use crate::api::route::{Access, EVERYWHERE, Phase, Route};

const CONFIG_ERRORS: &[(u16, &str)] = &[
    (400, "The daemon has no server of that name, or the name or address in a `PUT` does not match the member's."),
    (409, "Two servers have the same address, or another process is using it."),
];

const RESTART: &str = "`true` or `false`, accepted for clients of the Go daemon. Changes apply immediately either way.";

const LOG_ERRORS: &[(u16, &str)] = &[(404, "The application does not support changing log levels at runtime.")];

pub(super) fn routes() -> Vec<Route> {
    vec![
        get("/", "List the API roots", daemon::roots_list)
            .on(EVERYWHERE)
            .access(Access::Open)
            .phase(Phase::Always)
            .details("Returns the path prefix of each API."),
        get("/core/1.0", "Show the daemon's name, address and version", daemon::server_show)
            .without_quorum()
            .reserved()
            .on(EVERYWHERE)
            .access(Access::Open)
            .phase(Phase::Always)
            .details("`ready` is true if the daemon is a cluster member and has started."),
        get("/core/1.0/openapi.json", "Show the OpenAPI description", description_show)
            .on(EVERYWHERE)
            .access(Access::Open)
            .phase(Phase::Always)
            .details("Covers the Core API, and the application's described routes on it.")
            .returns(Success::Json("This description as OpenAPI 3.1, without the envelope.")),
        get("/core/1.0/ready", "Show whether the daemon is ready", daemon::ready_show)
            .target()
            .without_quorum()
            .reserved()
            .on(EVERYWHERE)
            .groups(&[VIEWERS])
            .phase(Phase::Always)
            .details("Succeeds once the daemon has started and, if it is a member, has a quorum.")
            .fails(503, "The daemon is starting, joining, leaving or stopping, or the cluster has no quorum."),
        get("/core/1.0/daemon/config", "Show the daemon's configuration", daemon::config_show)
            .groups(&[VIEWERS])
            .target(),
        put("/core/1.0/daemon/config", "Replace the daemon's configuration", daemon::config_replace)
            .without_quorum()
            .target()
            .details(
                "Omitted fields are cleared. The configuration is applied and written to disk before the response.",
            )
            .query("restart", RESTART)
            .fails_with(CONFIG_ERRORS),
        patch("/core/1.0/daemon/config", "Change the daemon's configuration", daemon::config_change)
            .without_quorum()
            .target()
            .details(
                "Omitted fields are unchanged; `{}` or 0 clears a field. The name and address are ignored. The \
                 configuration is applied and written to disk before the response.",
            )
            .query("restart", RESTART)
            .fails_with(CONFIG_ERRORS),
        get("/core/1.0/daemon/servers", "List the additional servers", daemon::servers_list)
            .groups(&[VIEWERS])
            .target()
            .details("Returns their addresses by name."),
        put("/core/1.0/daemon/servers", "Replace the additional servers", daemon::servers_replace)
            .without_quorum()
            .target()
            .details(
                "The body lists the application's servers by name. An omitted server listens on its default address, \
                 or is closed if the application gives it none.",
            )
            .fails_with(CONFIG_ERRORS),
        patch("/core/1.0/daemon/servers", "Move additional servers", daemon::servers_move)
            .without_quorum()
            .phase(Phase::Always)
            .target()
            .details(
                "The body lists the servers to move by name; `null` restores a default address. This also works \
                 before bootstrap or join. A move never replaces a certificate.",
            )
            .fails_with(CONFIG_ERRORS),
        get("/core/1.0/daemon/servers/status", "Show the additional servers' certificates", daemon::servers_show)
            .groups(&[VIEWERS])
            .phase(Phase::Always)
            .target()
            .details(
                "Returns each server that has an address, the certificate that it presents, and whether that is \
                 valid for the address. This also works before bootstrap or join.",
            ),
        get("/core/1.0/daemon/servers/names", "List all additional servers", daemon::server_names_list)
            .groups(&[VIEWERS])
            .phase(Phase::Always)
            .target()
            .details("Includes the servers that have no address. This also works before bootstrap or join."),
        get("/core/1.0/daemon/status", "Show the member's status", daemon::status_show)
            .phase(Phase::Converting)
            .without_quorum()
            .reserved()
            .groups(&[VIEWERS])
            .target()
            .details(
                "Returns its role, the leader, whether there is a quorum, the state of its database replica, and when \
                 its certificates expire.",
            ),
        get("/core/1.0/daemon/probe", "Show the member's health record", diagnostics::probe_run)
            .phase(Phase::Converting)
            .without_quorum()
            .reserved()
            .groups(&[VIEWERS])
            .target()
            .details(
                "The member sends a write without effect through the leader, unless one succeeded in the last five \
                 seconds, and pings its peers. It adds its status, disk space and certificates. Failures are part of \
                 the response, and so is each part that it cannot collect within five seconds.",
            )
            .query("write", "`false` skips the test write, which then counts as failed."),
        get("/core/1.0/daemon/debug", "Show the member's internal state", diagnostics::debug_show)
            .phase(Phase::Converting)
            .without_quorum()
            .reserved()
            .target()
            .details(
                "Returns its Raft state, settings and latest events for a bug report, even without a quorum. The \
                 format is not stable.",
            ),
        get("/core/1.0/daemon/profile", "Profile the daemon's CPU usage", diagnostics::profile_run)
            .reserved()
            .phase(Phase::Always)
            .target()
            .details("Samples all threads, and responds when the time is over.")
            .query("seconds", "How long to sample: 1 to 60. Default: 10.")
            .returns(Success::Text("text/plain", "Folded stacks: one line for each stack, with its sample count."))
            .fails(400, "`seconds` is out of range.")
            .fails(404, "The daemon has no profiler.")
            .fails(409, "Another profile is running."),
        get("/core/1.0/daemon/log", "Show the daemon's log levels", log_levels::log_levels_show)
            .phase(Phase::Always)
            .target()
            .fails_with(LOG_ERRORS),
        put("/core/1.0/daemon/log", "Change the daemon's log levels", log_levels::log_levels_set)
            .without_quorum()
            .phase(Phase::Always)
            .target()
            .details("The levels apply until the daemon restarts.")
            .fails_with(LOG_ERRORS),
        get("/core/1.0/metrics", "Show daemon and application metrics", metrics::metrics_show)
            .without_quorum()
            .groups(&[VIEWERS])
            .phase(Phase::Always)
            .target()
            .details(
                "Covers Raft, storage, requests, connections, certificates, the process and the application's own \
                 metrics.",
            )
            .returns(Success::Text("text/plain", "The metrics in the Prometheus text format.")),
    ]
}
