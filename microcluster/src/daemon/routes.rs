//! Handlers for the daemon's identity, readiness and configuration.

pub(crate) mod control;
pub(crate) mod log_levels;

use std::collections::BTreeMap;

use microcluster_client::{DaemonConfig, DaemonConfigUpdate, Empty, Name, ServerConfig, ServerReport, ServerStatus};

use crate::api::core_action::{Chapter, EVERYWHERE, Route, RouteAccess, VIEWERS, get, patch, put};
use crate::api::envelope::{ApiResponse, EMPTY};
use crate::api::extract::{Flags, StrictBody};
use crate::db::Duty;
use crate::error::{Error, Result};
use crate::membership::member_config::Missing;
use crate::membership::upgrade::Replica;
use crate::state::{LifecycleError, Need, State};

/// Clients of the Go daemon ask for a restart with this flag. Here every change takes effect immediately, so the flag
/// is only checked for typing errors.
const RESTART: &str = "restart";

const ABOUT_RESTART: &str =
    "`true` or `false`, accepted for clients of the Go daemon. Changes apply immediately either way.";

const CONFIG_ERRORS: &[(u16, &str)] = &[
    (400, "The daemon has no server of that name, or the name or address in a `PUT` does not match the member's."),
    (409, "Two servers have the same address, or another process is using it."),
];

pub(crate) fn routes() -> Vec<Route> {
    Chapter::Daemon.routes([
        get("/", "List the API roots", roots_list)
            .on(EVERYWHERE)
            .callers(RouteAccess::Open)
            .allowed_before_init()
            .details("Returns the path prefix of each API."),
        get("/core/1.0", "Show the daemon's name, address and version", server_show)
            .proxy_target()
            .without_quorum()
            .reserved()
            .on(EVERYWHERE)
            .callers(RouteAccess::Open)
            .allowed_before_init()
            .details("`ready` is true if the daemon is a cluster member and has started."),
        get("/core/1.0/ready", "Show whether the daemon is ready", ready_show)
            .proxy_target()
            .without_quorum()
            .reserved()
            .on(EVERYWHERE)
            .groups(&[VIEWERS])
            .allowed_before_init()
            .details("Succeeds once the daemon has started and, if it is a member, has a quorum.")
            .fails(503, "The daemon is starting, joining, leaving or stopping, or the cluster has no quorum."),
        get("/core/1.0/daemon/config", "Show the daemon's configuration", config_show)
            .groups(&[VIEWERS])
            .proxy_target(),
        put("/core/1.0/daemon/config", "Replace the daemon's configuration", config_replace)
            .without_quorum()
            .proxy_target()
            .details(
                "Omitted fields are cleared. The configuration is applied and written to disk before the response.",
            )
            .query(RESTART, ABOUT_RESTART)
            .fails_with(CONFIG_ERRORS),
        patch("/core/1.0/daemon/config", "Change the daemon's configuration", config_change)
            .without_quorum()
            .proxy_target()
            .details(
                "Omitted fields are unchanged; `{}` or 0 clears a field. The name and address are ignored. The \
                 configuration is applied and written to disk before the response.",
            )
            .query(RESTART, ABOUT_RESTART)
            .fails_with(CONFIG_ERRORS),
        get("/core/1.0/daemon/servers", "List the additional servers", servers_list)
            .groups(&[VIEWERS])
            .proxy_target()
            .details("Returns their addresses by name."),
        put("/core/1.0/daemon/servers", "Replace the additional servers", servers_replace)
            .without_quorum()
            .proxy_target()
            .details(
                "The body lists the application's servers by name. An omitted server listens on its default address, \
                 or is closed if the application gives it none.",
            )
            .fails_with(CONFIG_ERRORS),
        patch("/core/1.0/daemon/servers", "Move additional servers", servers_move)
            .without_quorum()
            .allowed_before_init()
            .proxy_target()
            .details(
                "The body lists the servers to move by name; `null` restores a default address. This also works \
                 before bootstrap or join. A move never replaces a certificate.",
            )
            .fails_with(CONFIG_ERRORS),
        get("/core/1.0/daemon/servers/status", "Show the additional servers' certificates", servers_show)
            .groups(&[VIEWERS])
            .allowed_before_init()
            .proxy_target()
            .details(
                "Returns each server that has an address, the certificate that it presents, and whether that is \
                 valid for the address. This also works before bootstrap or join.",
            ),
        get("/core/1.0/daemon/servers/names", "List all additional servers", server_names_list)
            .groups(&[VIEWERS])
            .allowed_before_init()
            .proxy_target()
            .details("Includes the servers that have no address. This also works before bootstrap or join."),
    ])
}

/// The path prefixes of all APIs.
async fn roots_list(state: State) -> ApiResponse<Vec<String>> {
    let core = ["/core/1.0".to_owned()];
    ApiResponse(core.into_iter().chain(state.roots().iter().cloned()).collect())
}

async fn server_show(state: State) -> ApiResponse<ServerStatus> {
    ApiResponse(state.server_status())
}

/// Whether the daemon has started, and has a quorum if it is a member.
async fn ready_show(state: State) -> Result<ApiResponse<Empty>> {
    // Read this first, because the lifecycle has changed by the time that it is met.
    let attempted = state.check(Need::BootstrapAttempt);
    let member = state.member();
    // A member that waits for an upgrade has not started either, but this error says why.
    if let Ok(node) = &member {
        node.upgrades.check(Replica::Serving)?;
    }
    match member {
        Err(LifecycleError::LeftBehind) => Err(LifecycleError::LeftBehind.into()),
        _ if state.check(Need::Started).is_err() => Err(LifecycleError::Starting.into()),
        Err(LifecycleError::Uninitialised) => Ok(attempted.map(|()| EMPTY)?),
        Ok(node) => {
            let (has_quorum, condition) = node.quorum_and_condition().await;
            let ready = match condition.check(Duty::FinishStart) {
                _ if !has_quorum => Err("the cluster has no quorum: too few members can be reached".to_owned()),
                Err(impairment) => Err(impairment.to_string()),
                Ok(()) => node.announcer.check_recorded().await,
            };
            ready.map(|()| EMPTY).map_err(|reason| Error::unavailable(reason).retry_after(1))
        }
        Err(other) => Err(other.into()),
    }
}

async fn config_show(state: State) -> Result<ApiResponse<DaemonConfig>> {
    Ok(ApiResponse(state.node()?.config.current().public()))
}

/// Missing fields are cleared.
async fn config_replace(
    state: State,
    flags: Flags,
    StrictBody(update): StrictBody<DaemonConfigUpdate>,
) -> Result<ApiResponse<Empty>> {
    flags.boolean(RESTART)?;
    update_config(&state, update, Missing::Clear).await
}

/// Missing fields stay as they are. The name and the address cannot be patched.
async fn config_change(
    state: State,
    flags: Flags,
    StrictBody(update): StrictBody<DaemonConfigUpdate>,
) -> Result<ApiResponse<Empty>> {
    flags.boolean(RESTART)?;
    let update = DaemonConfigUpdate { name: None, address: None, ..update };
    update_config(&state, update, Missing::Keep).await
}

async fn servers_list(state: State) -> Result<ApiResponse<BTreeMap<Name, ServerConfig>>> {
    state.node()?;
    Ok(ApiResponse(state.servers().into_iter().map(|(name, address)| (name, ServerConfig { address })).collect()))
}

async fn servers_replace(
    state: State,
    StrictBody(servers): StrictBody<BTreeMap<Name, ServerConfig>, true>,
) -> Result<ApiResponse<Empty>> {
    let update = DaemonConfigUpdate { servers: Some(servers), ..DaemonConfigUpdate::default() };
    update_config(&state, update, Missing::Keep).await
}

async fn servers_move(
    state: State,
    StrictBody(moves): StrictBody<BTreeMap<Name, Option<ServerConfig>>, true>,
) -> Result<ApiResponse<Empty>> {
    state.move_servers(moves).await?;
    Ok(EMPTY)
}

async fn servers_show(state: State) -> Result<ApiResponse<BTreeMap<Name, ServerReport>>> {
    // In the other states, the daemon may not have its configuration at hand.
    if state.check(Need::NoCluster).is_err() {
        state.node()?;
    }
    state.reload_server_certificates().await;
    Ok(ApiResponse(state.server_reports()))
}

async fn server_names_list(state: State) -> ApiResponse<Vec<Name>> {
    ApiResponse(state.settings().servers.keys().cloned().collect())
}

async fn update_config(state: &State, update: DaemonConfigUpdate, missing: Missing) -> Result<ApiResponse<Empty>> {
    let node = state.node()?;
    node.config.update(update, missing, state.settings(), &node.hooks).await?;
    Ok(EMPTY)
}
