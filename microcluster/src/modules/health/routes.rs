//! Handlers that gather evidence for health reports and bug reports.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Extension;
use axum::response::{IntoResponse, Response};
use http::HeaderMap;
use microcluster_client::{DaemonStatus, MemberProbe, ProbeResult};
use serde_json::{Value, json};

use super::Sources;
use super::record::{self, Tests, uniform_settings};
use crate::api::caller::Caller;
use crate::api::core_action::{Chapter, Route, Success, VIEWERS, get};
use crate::api::envelope::ApiResponse;
use crate::api::extract::Flags;
use crate::db::{AsInternal, Condition};
use crate::error::{Error, Result};
use crate::membership::upgrade::Replica;
use crate::modules::feeds::events::Events;
use crate::modules::health::diagnosis::ProblemMetric;
use crate::modules::sql::activity::slow_writes;
use crate::node::Node;
use crate::state::{Need, State};
use crate::tasks::blocking;

/// How long a scrape waits for the leader before it sends a test write after all.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_millis(900);
const PROFILE_SECONDS_DEFAULT: u64 = 10;
const PROFILE_SECONDS_MAX: u64 = 60;

pub(crate) fn routes() -> Vec<Route> {
    Chapter::Daemon.routes([
        get("/core/1.0/daemon/status", "Show the member's status", status_show)
            .need(Need::Member(Replica::Open))
            .without_quorum()
            .reserved()
            .groups(&[VIEWERS])
            .proxy_target()
            .details(
                "Returns its role, the leader, whether there is a quorum, the state of its database replica, and when \
                 its certificates expire.",
            ),
        get("/core/1.0/daemon/probe", "Show the member's health record", probe_run)
            .need(Need::Member(Replica::Open))
            .without_quorum()
            .reserved()
            .groups(&[VIEWERS])
            .proxy_target()
            .details(
                "The member sends a write without effect through the leader, unless one succeeded in the last five \
                 seconds, and pings its peers. It adds its status, disk space and certificates. Failures are part of \
                 the response, and so is each part that it cannot collect within five seconds.",
            )
            .query("write", "`false` skips the test write, which then counts as failed."),
        get("/core/1.0/daemon/debug", "Show the member's internal state", debug_show)
            .need(Need::Member(Replica::Open))
            .without_quorum()
            .reserved()
            .proxy_target()
            .details(
                "Returns its Raft state, settings and latest events for a bug report, even without a quorum. The \
                 format is not stable.",
            ),
        get("/core/1.0/daemon/profile", "Profile the daemon's CPU usage", profile_run)
            .reserved()
            .allowed_before_init()
            .proxy_target()
            .details("Samples all threads, and responds when the time is over.")
            .query("seconds", "How long to sample: 1 to 60. Default: 10.")
            .returns(Success::Text("text/plain", "Folded stacks: one line for each stack, with its sample count."))
            .fails(400, "`seconds` is out of range.")
            .fails(404, "The daemon has no profiler.")
            .fails(409, "Another profile is running."),
    ])
}

async fn status_show(
    state: State,
    sources: Extension<Arc<Sources>>,
    caller: Caller,
) -> Result<ApiResponse<DaemonStatus>> {
    let node = state.node()?;
    let (report, slow_writes) = tokio::join!(record::status(&sources, &state, &node), slow_writes(&node, &caller));
    let mut report = report?;
    report.slow_writes = slow_writes;
    Ok(ApiResponse(report))
}

async fn probe_run(
    state: State,
    sources: Extension<Arc<Sources>>,
    caller: Caller,
    flags: Flags,
    headers: HeaderMap,
) -> Result<ApiResponse<MemberProbe>> {
    let node = state.node()?;
    let tests_write = flags.boolean("write")?.unwrap_or(true);
    let is_for_scrape = headers.contains_key(ProblemMetric::SCRAPE_HEADER);
    let substitute = if tests_write && is_for_scrape { instead_of_test_write(&node).await } else { None };
    let tests = if tests_write && substitute.is_none() { Tests::LinksAndWrite } else { Tests::Links };
    let mut record = record::collect(&sources, &state, &node, &caller, tests).await;
    record.write = substitute.unwrap_or(record.write);
    Ok(ApiResponse(record))
}

/// The evidence that a test write would succeed, without its wear of all disks. It misses a disk that completes
/// syncs and reports free space, but rejects writes.
async fn instead_of_test_write(node: &Node) -> Option<ProbeResult> {
    let database = node.system_db.internal();
    let is_sound = database.condition() == Condition::default() && database.disk().failures().is_empty();
    if node.upgrades.check(Replica::Serving).is_err() || !is_sound || database.stats().waiting_writes > 0 {
        return None;
    }
    let started_at = Instant::now();
    let confirmed = node.linearize_within(CONFIRMATION_TIMEOUT).await;
    matches!(confirmed, Ok(Ok(()))).then(|| ProbeResult::succeeded(started_at.elapsed()))
}

/// Needs no quorum. Each field is named here, so that no secret is added by accident.
async fn debug_show(state: State, sources: Extension<Arc<Sources>>) -> Result<ApiResponse<BTreeMap<String, Value>>> {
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
        "uniform": uniform_settings(&sources, &state),
    });
    let or_error = |result: Result<Value, Error>| result.unwrap_or_else(|error| json!({"error": error.to_string()}));
    let cluster_settings = node.settings.get_local().await.map(|settings| json!(settings)).map_err(Error::from);
    let events = Events::on(&node).newest_local().await.map(|events| json!(events));
    let parts = [
        ("raft", node.system_db.internal().debug_state().await),
        ("settings", settings),
        ("cluster_settings", or_error(cluster_settings)),
        ("events", or_error(events)),
    ];
    Ok(ApiResponse(parts.into_iter().map(|(name, part)| (name.to_owned(), part)).collect()))
}

async fn profile_run(state: State, flags: Flags) -> Result<Response> {
    let seconds = flags.number("seconds")?.unwrap_or(PROFILE_SECONDS_DEFAULT);
    if !(1..=PROFILE_SECONDS_MAX).contains(&seconds) {
        return Err(Error::bad_request(format!("a CPU profile takes 1 to {PROFILE_SECONDS_MAX} seconds")));
    }
    let missing = "this daemon has no CPU profiler; build it with the feature `profiler` of microclusterd";
    let profiler = state.components().optional.cpu_profiler.clone().ok_or_else(|| Error::not_found(missing))?;
    let busy = |_| Error::conflict("another CPU profile is running; retry when it has finished");
    let guard = profiler.lock.clone().try_lock_owned().map_err(busy)?;
    let stacks = blocking("CPU profile", move || {
        let _guard = guard;
        (profiler.sample)(Duration::from_secs(seconds))
    });
    let stacks = stacks.await.map_err(|lost| Error::internal(lost.to_string()))?;
    Ok(stacks.map_err(|reason| Error::unavailable(format!("cannot profile the daemon: {reason}")))?.into_response())
}
