//! Handlers for the daemon's status, readiness and configuration.

use std::collections::BTreeMap;

use microcluster_client::{
    ClosedServer, DaemonConfig, DaemonConfigUpdate, DaemonReport, DaemonStatus, DatabaseStatus, Empty, Leader, Name,
    ServerConfig, ServerReport, ServerStatus, UpgradeStatus,
};

use super::activity::slow_writes;
use crate::api::caller::Caller;
use crate::api::envelope::{ApiResponse, EMPTY};
use crate::api::extract::{Body, Flags, MapBody};
use crate::backup::{Backups, Shipping};
use crate::cluster::departures::Roster;
use crate::cluster::member_config::Missing;
use crate::db::{Consistency, RaftState};
use crate::error::{Error, Result};
use crate::jobs::{self, Progress};
use crate::oidc::Issuers;
use crate::readiness::Health;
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
    match state.lifecycle() {
        Lifecycle::Member(node) if let Err(waits) = node.upgrades.check_serving() => Err(waits.into()),
        Lifecycle::LeftBehind { .. } => Err(LifecycleError::LeftBehind.into()),
        _ if !state.is_started() => Err(LifecycleError::Starting.into()),
        Lifecycle::Uninitialised => Ok(EMPTY),
        Lifecycle::Member(node) => {
            let ready = match node.quorum_and_lag().await {
                (false, _) => Err("the cluster has no quorum: too few members can be reached".to_owned()),
                (true, Some(lag)) => Err(format!("this member {lag}")),
                (true, None) => node.check_intact().and(node.announcer.check_recorded().await),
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
    Body(update): Body<DaemonConfigUpdate>,
) -> Result<ApiResponse<Empty>> {
    flags.boolean(RESTART)?;
    update_config(&state, update, Missing::Clear).await
}

/// PATCH `/core/1.0/daemon/config`: missing fields stay as they are. The name and the address cannot be patched.
pub async fn config_change(
    state: State,
    flags: Flags,
    Body(update): Body<DaemonConfigUpdate>,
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
    MapBody(servers): MapBody<BTreeMap<Name, ServerConfig>>,
) -> Result<ApiResponse<Empty>> {
    let update = DaemonConfigUpdate { servers: Some(servers), ..DaemonConfigUpdate::default() };
    update_config(&state, update, Missing::Keep).await
}

/// PATCH `/core/1.0/daemon/servers`
pub async fn servers_move(
    state: State,
    MapBody(moves): MapBody<BTreeMap<Name, Option<ServerConfig>>>,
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
pub async fn status_show(state: State, caller: Caller) -> Result<ApiResponse<DaemonReport>> {
    let node = state.node()?;
    let ((quorum, lag), mut slow_writes) = tokio::join!(node.quorum_and_lag(), slow_writes(&node.system_db));
    let raft = node.system_db.status();
    let (role, members) = node.own_role().await?;
    let leader = raft
        .leader_peer()
        .and_then(|peer| Some(Leader { name: peer.name.parse().ok()?, address: peer.address.parse().ok()? }));
    let validities = node.certificates.validities().await;
    let mut report = DaemonReport::new(DaemonStatus {
        name: node.name.clone(),
        address: node.address,
        version: state.version().into(),
        ready: quorum
            && lag.is_none()
            && state.is_member()
            && state.is_started()
            && node.shortage().or(node.damage()).is_none(),
        role,
        leader,
        quorum,
        database: DatabaseStatus {
            state: state_name(&raft.state).into(),
            term: raft.term,
            last_log_index: raft.last_log_index,
            applied_index: raft.applied_index,
        },
        members,
        certificates: validities.iter().map(|validity| validity.expiry.clone()).collect(),
    });
    report.certificates_valid_from =
        validities.into_iter().map(|validity| (validity.expiry.name, validity.valid_from)).collect();
    report.divergences = node.events.divergences().await?;
    report.is_recovered = node.peers.recovery().is_some_and(|recovery| recovery != Default::default());
    report.sqlite = Some(rusqlite::version().to_owned());
    report.upgrade = node.upgrades.check_serving().err().map(UpgradeStatus::from);
    report.coming_upgrade = node.upgrades.coming().map(UpgradeStatus::from);
    let addresses = state.servers();
    for (name, reason) in node.config.closed_servers() {
        if let Some(address) = addresses.get(&name) {
            report.closed_servers.insert(name, ClosedServer::new(*address, reason));
        }
    }
    if matches!(&caller, Caller::User(user) if !user.is_admin()) {
        // Viewers may not see SQL.
        for write in &mut slow_writes {
            (write.sql, write.client) = (String::new(), String::new());
        }
    }
    (report.slow_writes, report.lag) = (slow_writes, lag);
    report.failed_hooks = node.known_members.failures.lock().clone();
    report.blocked_hook = node.hooks.runner.blocked();
    if members > 0 {
        report.operations = node.system_db.read(Consistency::Local, Roster::read).await?.operations();
    }
    report.not_reached_by = node.liveness.not_reached_by();
    report.has_unknown_leader = node.liveness.has_unknown_leader(state.settings().heartbeat_interval);
    report.cluster_name = node.settings.cluster_name().await?;
    report.backups = state.shared::<Backups>().and_then(|backups| backups.status(&state));
    report.bucket = state.shared::<Shipping>().map(|shipping| shipping.status(node.now()));
    report.failed_issuers = state.shared::<Issuers>().map(|issuers| issuers.failures()).unwrap_or_default();
    if let Some(health) = state.shared::<Health>() {
        report.failed_checks = health.failed_checks(&state).await;
    }
    if let Some(progress) = state.shared::<Progress>() {
        report.jobs = jobs::report(&node, &progress).await?;
    }
    report.tasks = state.supervisor().report();
    Ok(ApiResponse(report))
}

fn state_name(state: &RaftState) -> &'static str {
    match state {
        RaftState::Leader => "leader",
        RaftState::Follower => "follower",
        RaftState::Candidate => "candidate",
        RaftState::Learner => "learner",
        RaftState::Shutdown => "shutdown",
    }
}

async fn update_config(state: &State, update: DaemonConfigUpdate, missing: Missing) -> Result<ApiResponse<Empty>> {
    let node = state.node()?;
    node.config.update(update, missing, state.settings(), &node.hooks).await?;
    Ok(EMPTY)
}
