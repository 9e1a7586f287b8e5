//! Handlers that gather evidence for health reports and bug reports.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::response::{IntoResponse, Response};
use microcluster_client::MemberProbe;
use serde_json::{Value, json};

use crate::api::envelope::ApiResponse;
use crate::api::extract::Flags;
use crate::db::AsInternal;
use crate::error::{Error, Result};
use crate::oidc::Issuers;
use crate::state::{CpuProfiler, State};
use crate::tasks::blocking;

const PROFILE_SECONDS_DEFAULT: u64 = 10;
const PROFILE_SECONDS_MAX: u64 = 60;

/// GET `/core/1.0/daemon/probe`
pub async fn probe_run(state: State) -> Result<ApiResponse<MemberProbe>> {
    let node = state.node()?;
    let (write, links) = tokio::join!(node.health_probe.test_write(), node.health_probe.ping_peers());
    let mut probe = MemberProbe::default();
    // The damage may be in the member table, and must still be reported.
    let is_damaged = node.system_db.internal().damage().is_known();
    (probe.write, probe.links) = (write, if is_damaged { links.unwrap_or_default() } else { links? });
    // An unreadable table must not hide its cause, which the fields below report.
    probe.fault_tolerance = node.membership.fault_tolerance(&probe.links).await.unwrap_or_default();
    (probe.failed_hooks, probe.blocked_hook) =
        (node.known_members.failures.lock().clone(), node.hooks.runner.blocked());
    (probe.settings, probe.renewal_error) = (uniform_settings(&state), node.certificates.renewal_error());
    probe.certificate_mismatches = state.certificate_mismatches();
    (probe.shortage, probe.large_wal) = (node.shortage(), node.system_db.internal().wal_report());
    probe.storage_errors = node.system_db.internal().disk().failures();
    probe.damage = node.damage().filter(|_| node.system_db.status().nodes.len() == 1);
    probe.corruption = node.system_db.internal().damage().reason().or_else(|| node.damage());
    probe.rebuild_obstacle = state.rebuild_obstacle();
    probe.lag = node.system_db.internal().lag().map(|lag| lag.to_string());
    probe.tasks = state.supervisor().report();
    Ok(ApiResponse(probe))
}

/// The settings that must be equal on all members. The S3 backups compare theirs continuously.
fn uniform_settings(state: &State) -> BTreeMap<String, String> {
    let issuers = state.shared::<Issuers>().map(|issuers| issuers.summary()).filter(|summary| !summary.is_empty());
    let mut settings = state.settings().uniform.clone();
    settings.insert("--issuers".to_owned(), issuers.unwrap_or_else(|| "none".to_owned()));
    settings
}

/// GET `/core/1.0/daemon/debug`: needs no quorum. Each field is named here, so that no secret is added by accident.
pub async fn debug_show(state: State) -> Result<ApiResponse<BTreeMap<String, Value>>> {
    let (node, settings) = (state.node()?, state.settings());
    let text = |duration: Duration| format!("{duration:?}");
    let settings = json!({
        "version": settings.version,
        "microcluster_version": env!("CARGO_PKG_VERSION"),
        "architecture": std::env::consts::ARCH,
        "cpus": std::thread::available_parallelism().ok(),
        "listen": settings.listen,
        "heartbeat_interval": text(settings.heartbeat_interval),
        "verify_interval": text(settings.verify_interval),
        "drain_timeout": text(settings.drain_timeout),
        "hook_timeout": text(settings.hook_timeout),
        "request_timeout": settings.request_timeout.map(text),
        "requests_max": settings.requests_max,
        "allow_plain_http": settings.allow_plain_http,
        "backup_interval": settings.backups.as_ref().map(|schedule| text(schedule.interval)),
        "modules": settings.modules,
        "uniform": uniform_settings(&state),
    });
    let or_error = |result: Result<Value, Error>| result.unwrap_or_else(|error| json!({"error": error.to_string()}));
    let cluster_settings = node.settings.get_local().await.map(|settings| json!(settings)).map_err(Error::from);
    let events = node.events.newest_local().await.map(|events| json!(events));
    let parts = [
        ("raft", node.system_db.internal().debug_state().await),
        ("settings", settings),
        ("cluster_settings", or_error(cluster_settings)),
        ("events", or_error(events)),
    ];
    Ok(ApiResponse(parts.into_iter().map(|(name, part)| (name.to_owned(), part)).collect()))
}

/// GET `/core/1.0/daemon/profile`
pub async fn profile_run(state: State, flags: Flags) -> Result<Response> {
    let seconds = flags.number("seconds")?.unwrap_or(PROFILE_SECONDS_DEFAULT);
    if !(1..=PROFILE_SECONDS_MAX).contains(&seconds) {
        return Err(Error::bad_request(format!("a CPU profile takes 1 to {PROFILE_SECONDS_MAX} seconds")));
    }
    let missing = "this daemon has no CPU profiler; build it with the feature `profiler` of microclusterd";
    let profiler = state.shared::<CpuProfiler>().ok_or_else(|| Error::not_found(missing))?;
    let busy = |_| Error::conflict("another CPU profile is running; retry when it has finished");
    let turn = profiler.turn.clone().try_lock_owned().map_err(busy)?;
    let stacks = blocking("CPU profile", move || {
        let _turn = turn;
        (profiler.sample)(Duration::from_secs(seconds))
    });
    let stacks = stacks.await.map_err(|lost| Error::internal(lost.to_string()))?;
    Ok(stacks.map_err(|reason| Error::unavailable(format!("cannot profile the daemon: {reason}")))?.into_response())
}
