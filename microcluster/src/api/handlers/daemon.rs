//! Handlers for the daemon's status, readiness and configuration.

use std::collections::BTreeMap;

use microcluster_client::{
    DaemonConfig, DaemonConfigUpdate, DaemonStatus, Empty, Name, ServerConfig, ServerReport, ServerStatus,
};

use super::activity::slow_writes;
use super::health_record;
use crate::api::caller::Caller;
use crate::api::envelope::{ApiResponse, EMPTY};
use crate::api::extract::{Flags, StrictBody};
use crate::cluster::member_config::Missing;
use crate::db::Duty;
use crate::error::{Error, Result};
use crate::state::{Lifecycle, LifecycleError, State};

/// Clients of the Go daemon ask for a restart with this flag. Here every change takes effect immediately, so the flag
/// is only checked for typing errors.
const RESTART: &str = "restart";

/// GET `/`: the path prefixes of all APIs.
pub async fn roots_list(state: State) -> ApiResponse<Vec<String>> {
    let core = ["/core/1.0".to_owned()];
    ApiResponse(core.into_iter().chain(state.roots().iter().cloned()).collect())
}

/// GET `/core/1.0`
pub async fn server_show(state: State) -> ApiResponse<ServerStatus> {
    ApiResponse(state.server_status())
}

/// GET `/core/1.0/ready`: whether the daemon has started, and has a quorum if it is a member.
pub async fn ready_show(state: State) -> Result<ApiResponse<Empty>> {
    let lifecycle = state.lifecycle();
    // A member that waits for an upgrade has not started either, but this error says why.
    if let Lifecycle::Member(node) = &lifecycle {
        node.upgrades.check_serving()?;
    }
    match lifecycle {
        Lifecycle::LeftBehind { .. } => Err(LifecycleError::LeftBehind.into()),
        _ if !state.is_started() => Err(LifecycleError::Starting.into()),
        Lifecycle::Uninitialised => Ok(EMPTY),
        Lifecycle::Member(node) => {
            let (has_quorum, condition) = node.quorum_and_condition().await;
            let ready = match condition.check(Duty::FinishStart) {
                _ if !has_quorum => Err("the cluster has no quorum: too few members can be reached".to_owned()),
                Err(impairment) => Err(impairment.to_string()),
                Ok(()) => node.announcer.check_recorded().await,
            };
            ready.map(|()| EMPTY).map_err(|reason| Error::unavailable(reason).retry_after(1))
        }
        other => Err(other.not_now().into()),
    }
}

/// GET `/core/1.0/daemon/config`
pub async fn config_show(state: State) -> Result<ApiResponse<DaemonConfig>> {
    Ok(ApiResponse(state.node()?.config.current().public()))
}

/// PUT `/core/1.0/daemon/config`: missing fields are cleared.
pub async fn config_replace(
    state: State,
    flags: Flags,
    StrictBody(update): StrictBody<DaemonConfigUpdate>,
) -> Result<ApiResponse<Empty>> {
    flags.boolean(RESTART)?;
    update_config(&state, update, Missing::Clear).await
}

/// PATCH `/core/1.0/daemon/config`: missing fields stay as they are. The name and the address cannot be patched.
pub async fn config_change(
    state: State,
    flags: Flags,
    StrictBody(update): StrictBody<DaemonConfigUpdate>,
) -> Result<ApiResponse<Empty>> {
    flags.boolean(RESTART)?;
    let update = DaemonConfigUpdate { name: None, address: None, ..update };
    update_config(&state, update, Missing::Keep).await
}

/// GET `/core/1.0/daemon/servers`
pub async fn servers_list(state: State) -> Result<ApiResponse<BTreeMap<Name, ServerConfig>>> {
    state.node()?;
    Ok(ApiResponse(state.servers().into_iter().map(|(name, address)| (name, ServerConfig { address })).collect()))
}

/// PUT `/core/1.0/daemon/servers`
pub async fn servers_replace(
    state: State,
    StrictBody(servers): StrictBody<BTreeMap<Name, ServerConfig>, true>,
) -> Result<ApiResponse<Empty>> {
    let update = DaemonConfigUpdate { servers: Some(servers), ..DaemonConfigUpdate::default() };
    update_config(&state, update, Missing::Keep).await
}

/// PATCH `/core/1.0/daemon/servers`
pub async fn servers_move(
    state: State,
    StrictBody(moves): StrictBody<BTreeMap<Name, Option<ServerConfig>>, true>,
) -> Result<ApiResponse<Empty>> {
    state.move_servers(moves).await?;
    Ok(EMPTY)
}

/// GET `/core/1.0/daemon/servers/status`
pub async fn servers_show(state: State) -> Result<ApiResponse<BTreeMap<Name, ServerReport>>> {
    // In the other phases, the daemon may not have its configuration at hand.
    if !matches!(state.lifecycle(), Lifecycle::Uninitialised) {
        state.node()?;
    }
    state.reload_server_certificates().await;
    Ok(ApiResponse(state.server_reports()))
}

/// GET `/core/1.0/daemon/servers/names`
pub async fn server_names_list(state: State) -> ApiResponse<Vec<Name>> {
    ApiResponse(state.settings().servers.keys().cloned().collect())
}

/// GET `/core/1.0/daemon/status`
pub async fn status_show(state: State, caller: Caller) -> Result<ApiResponse<DaemonStatus>> {
    let node = state.node()?;
    let (report, slow_writes) = tokio::join!(health_record::status(&state, &node), slow_writes(&node, &caller));
    let mut report = report?;
    report.slow_writes = slow_writes;
    Ok(ApiResponse(report))
}

async fn update_config(state: &State, update: DaemonConfigUpdate, missing: Missing) -> Result<ApiResponse<Empty>> {
    let node = state.node()?;
    node.config.update(update, missing, state.settings(), &node.hooks).await?;
    Ok(EMPTY)
}
