//! Collects a member's health record: all evidence about it that `diagnosis` judges.
//!
//! Each part that has to wait is collected concurrently and within a limit. A part that fails is listed as missing, and
//! hides no other.

use std::collections::BTreeMap;

use microcluster_client::{ClosedServer, DaemonStatus, Leader, MemberProbe, ProbeResult, UpgradeStatus};

use super::Sources;
use crate::api::caller::Caller;
use crate::db::{AsInternal, Consistency, Duty, Fact, RaftState};
use crate::error::{Chain, Error, Result};
use crate::membership::tables::departures::Roster;
use crate::membership::tables::machines;
use crate::membership::upgrade::Replica;
use crate::modules::feeds::events::Events;
use crate::modules::health::diagnosis::COLLECTION_TIMEOUT;
use crate::modules::jobs;
use crate::modules::sql::activity::own_slow_writes;
use crate::node::Node;
use crate::readiness::REPORT_TIMEOUT;
use crate::repair::routes::steps;
use crate::state::{Need, State};
use crate::support::runtimes::run_on;

/// The tests that involve other members.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Tests {
    None,
    Links,
    LinksAndWrite,
}

pub(super) async fn collect(
    sources: &Sources,
    state: &State,
    node: &Node,
    caller: &Caller,
    tests: Tests,
) -> MemberProbe {
    let (database, missing) = (node.system_db.internal(), MissingParts::default());
    let write = async {
        match tests {
            Tests::LinksAndWrite => node.health_probe.test_write().await,
            Tests::None | Tests::Links => ProbeResult::failed("it was not attempted"),
        }
    };
    let connectivity = async {
        if tests == Tests::None {
            return Ok(Default::default());
        }
        let (links, revisited) = tokio::join!(node.liveness.links(), node.liveness.revisit_other_side());
        missing.note("other_side", revisited);
        let links = links?;
        let tolerance = missing.note("fault_tolerance", node.membership.fault_tolerance(&links).await);
        Ok((links, tolerance.flatten()))
    };
    let (write, connectivity, report, disk, credentials, certificates, divergence, near_limit, _) = tokio::join!(
        write,
        missing.collect("links", connectivity),
        missing.collect("report", Box::pin(status(sources, state, node))),
        missing.collect("disk", async { Ok(node.disk_status().await) }),
        missing.collect("expiring_credentials", async { Ok(node.users.expiring_credentials().await? as u64) }),
        missing.collect("unusable_certificates", state.unusable_certificates(node)),
        missing.collect("divergence", node.divergence_report()),
        missing.collect("operation_limit_warnings", crate::retries::limits::warnings(state, node, caller)),
        missing.collect("application", check_application(state, node)),
    );
    // After the calls above, which the report has not waited for.
    let other_side = missing.collect("other_side", async { Ok(node.liveness.other_side().await?) }).await;
    let mut record = MemberProbe::default();
    record.write = write;
    (record.links, record.fault_tolerance) = connectivity.unwrap_or_default();
    record.report = report.map(Box::new);
    record.disk = disk;
    record.divergence = divergence.unwrap_or_default();
    record.expiring_credentials = credentials;
    record.operation_limit_warnings = near_limit.unwrap_or_default();
    for (name, rejection) in certificates.unwrap_or_default() {
        record.premature_certificates.extend(rejection.is_premature.then(|| name.clone()));
        record.unusable_certificates.insert(name, rejection.reason);
    }
    record.missing = missing.0.into_inner();
    // The rest is read after the test write, so that it includes the cause of a failure.
    if let Some(report) = &mut record.report {
        report.slow_writes = own_slow_writes(node, caller);
        report.other_side = other_side.unwrap_or_default();
        report.untrusted_peers = node.liveness.untrusted_peers(state.settings().heartbeat_interval);
    }
    record.steps = Some(steps(node, false).await);
    record.failed_hooks = node.known_members.failures.lock().clone();
    record.blocked_hook = node.hooks.runner.blocked();
    record.settings = uniform_settings(sources, state);
    record.rejected_settings.clone_from(&state.settings().rejected);
    record.renewal_error = node.certificates.renewal_error();
    record.certificate_mismatches = state.certificate_mismatches();
    record.changed_migrations = node.upgrades.changed_migrations();
    record.running_requests = state.components().running_handlers.long(caller);
    let condition = node.replica_condition();
    record.shortage = condition.detail(Fact::Shortage);
    record.large_wal = database.stats().large_wal;
    record.storage_errors = database.disk().failures();
    let unusable = condition.detail(Fact::Condemned).or_else(|| condition.detail(Fact::LostFile));
    record.damage = unusable.clone().filter(|_| node.system_db.status().nodes.len() == 1);
    record.corruption = database.corruption().reason().or(unusable);
    record.rebuild_obstacle = state.rebuild_obstacle();
    record.lag = condition.detail(Fact::Slow);
    record.tasks = state.supervisor().report();
    record
}

/// The record comes from the control runtime, so it says nothing about the runtime that serves the clients.
async fn check_application(state: &State, node: &Node) -> Result<()> {
    // A hook that blocks it is reported by name.
    let is_explained = || node.hooks.runner.blocked().is_some();
    let runtime = state.runtimes().app;
    if is_explained()
        || tokio::time::timeout(REPORT_TIMEOUT, run_on(&runtime, async {})).await.is_ok()
        || is_explained()
    {
        return Ok(());
    }
    Err(Error::unavailable(format!("its threads have been blocked or busy for {REPORT_TIMEOUT:?}")))
}

/// The member's status, without slow writes.
pub(super) async fn status(sources: &Sources, state: &State, node: &Node) -> Result<DaemonStatus> {
    let health = &state.components().health;
    let backups = sources.backups.local.status(state);
    let ((quorum, condition), failed_checks, backups) =
        tokio::join!(node.quorum_and_condition(), health.failed_checks(state), backups);
    let raft = node.system_db.status();
    let (role, members) = node.own_role().await?;
    let leader =
        raft.leader_peer().and_then(|peer| Some(Leader::new(peer.name.parse().ok()?, peer.address.parse().ok()?)));
    let validities = state.certificate_validities(node).await;
    let mut report = DaemonStatus::new(node.name.clone(), node.address);
    report.version = state.version().into();
    report.ready =
        quorum && state.member().is_ok() && state.check(Need::Started).is_ok() && condition.may(Duty::ReportReady);
    (report.role, report.leader, report.quorum, report.members) = (role, leader, quorum, members);
    let database = &mut report.database;
    (database.state, database.term) = (state_name(&raft.state).into(), raft.term);
    (database.last_log_index, database.applied_index) = (raft.last_log_index, raft.applied_index);
    database.last_log_term = Some(node.system_db.internal().stats().log_end.0);
    report.certificates = validities.iter().map(|validity| validity.expiry.clone()).collect();
    report.certificates_limited_by =
        validities.iter().filter_map(|it| Some((it.expiry.name.clone(), it.limited_by.clone()?))).collect();
    report.certificates_valid_from =
        validities.into_iter().map(|validity| (validity.expiry.name, validity.valid_from)).collect();
    report.divergences = Events::on(node).log_divergences().await?;
    report.is_recovered = node.peers.recovery().is_some_and(|recovery| recovery != Default::default());
    report.missed_recovery = node.liveness.missed_recovery().await?;
    report.unlisted_voters = node.liveness.unlisted_voters().await?;
    for voters in &raft.joint_voters {
        report.joint_voters.push(voters.iter().filter_map(|id| raft.nodes.get(id)?.name.parse().ok()).collect());
    }
    report.other_side = node.liveness.other_side().await?;
    report.sqlite = Some(rusqlite::version().to_owned());
    report.upgrade = node.upgrades.check(Replica::Serving).err().map(UpgradeStatus::from);
    report.coming_upgrade = node.upgrades.coming().map(UpgradeStatus::from);
    for upgrade in report.upgrade.iter_mut().chain(&mut report.coming_upgrade) {
        upgrade.migrations = node.upgrades.migration_lists.pending(&node.upgrades.cluster());
    }
    report.declaration_differences = node.upgrades.declaration_differences().await?;
    let addresses = state.servers();
    for (name, reason) in node.config.closed_servers() {
        if let Some(address) = addresses.get(&name) {
            report.closed_servers.insert(name, ClosedServer::new(*address, reason));
        }
    }
    (report.failed_checks, report.lag) = (failed_checks, condition.detail(Fact::Lagging));
    report.failed_hooks = node.known_members.failures.lock().clone();
    report.blocked_hook = node.hooks.runner.blocked();
    if members > 0 {
        report.operations = node.system_db.read(Consistency::Local, Roster::read).await?.membership_changes();
        // The leader's task reports an unreadable table.
        report.absent_machines = node.system_db.read(Consistency::Local, machines::absent).await.unwrap_or_default();
    }
    report.not_reached_by = node.liveness.not_reached_by();
    report.has_unknown_leader = node.liveness.has_unknown_leader(state.settings().heartbeat_interval);
    report.has_unconfirmed_leader = raft.has_quorum && !quorum && !raft.is_leader();
    report.untrusted_peers = node.liveness.untrusted_peers(state.settings().heartbeat_interval);
    report.cluster_name = node.settings.cluster_name().await?;
    report.backups = backups;
    report.bucket = sources.backups.shipping.as_ref().map(|shipping| shipping.status(node.now()));
    report.failed_issuers = sources.issuers.as_ref().map(|issuers| issuers.failures()).unwrap_or_default();
    report.jobs = jobs::report(node, &sources.jobs.progress).await?;
    report.tasks = state.supervisor().report();
    Ok(report)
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

/// The settings that must be equal on all members. The S3 backups compare theirs continuously.
pub(super) fn uniform_settings(sources: &Sources, state: &State) -> BTreeMap<String, String> {
    let issuers = sources.issuers.as_ref().map(|issuers| issuers.summary()).filter(|summary| !summary.is_empty());
    let mut settings = state.settings().uniform.clone();
    settings.insert("--issuers".to_owned(), issuers.unwrap_or_else(|| "none".to_owned()));
    let flags = if crate::db::rounds_as_released() { "-ffp-contract=off" } else { "-ffp-contract=fast" };
    settings.insert("the CFLAGS of SQLite".to_owned(), flags.to_owned());
    if let Some(issuers) = &sources.issuers {
        settings.insert("issuers with `require: {}`".to_owned(), issuers.open_to_all());
    }
    settings
}

/// Why each field of a record could not be collected.
#[derive(Default)]
struct MissingParts(parking_lot::Mutex<BTreeMap<String, String>>);

impl MissingParts {
    async fn collect<T>(&self, field: &str, part: impl Future<Output = Result<T>>) -> Option<T> {
        let late = |_| Err(Error::unavailable(format!("it took more than {COLLECTION_TIMEOUT:?}")));
        self.note(field, tokio::time::timeout(COLLECTION_TIMEOUT, part).await.unwrap_or_else(late))
    }

    fn note<T>(&self, field: &str, part: Result<T, impl std::error::Error + 'static>) -> Option<T> {
        part.map_err(|error| self.0.lock().insert(field.to_owned(), Chain(&error).to_string())).ok()
    }
}
