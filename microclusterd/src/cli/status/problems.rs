//! The problems that `status` reports, each with its remedy. `doc/troubleshooting.md` explains every message.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use microcluster_client::{
    BackupIncident, DaemonReport, Member, MemberReport, MemberStatus, Name, Role, RunningStatement, StatementKind,
    Timestamp,
};

use super::details::{EXPIRY_WARNING_DAYS, upgrade};
use crate::cli::sample::{Sample, bytes};

/// A cluster of so many members can survive the loss of one.
const MEMBERS_SAFE: usize = 3;
/// How many log entries this member may have to apply yet.
const BACKLOG_MAX: u64 = 10_000;
/// A disk is nearly full with less than this share of it free, within these bounds. `doc/alerts.yml` has the same.
const DISK_SHARE_MIN: f64 = 0.05;
const DISK_FREE_MIN: f64 = 1e9;
const DISK_FREE_ENOUGH: f64 = 5e9;
/// A gap in the backups cannot be mended, so it needs attention only for this time. `doc/alerts.yml` has the same.
const GAP_TOLD_FOR: Duration = Duration::from_secs(3600);
/// The same for lost objects and foreign writers, whose cause the operator has to find.
const INCIDENT_REPORTED_FOR: Duration = Duration::from_secs(24 * 3600);

/// Something that needs attention. The texts are names and reasons for the sentence.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::cli) enum Problem {
    NoQuorum {
        silent: String,
    },
    NoRoom {
        full: String,
    },
    NoneServes,
    SlowWrite {
        what: String,
        id: String,
    },
    SlowApply {
        what: String,
    },
    Waits,
    NotStarted,
    Silent {
        member: String,
    },
    SilentInUpgrade {
        member: String,
    },
    NotTrusted {
        member: String,
    },
    OtherDaemon {
        member: String,
    },
    DiskFull {
        member: String,
    },
    DiskNearlyFull {
        member: String,
        free: String,
    },
    Upgrade {
        waits: String,
    },
    FewVoters {
        voters: usize,
    },
    Behind {
        entries: u64,
    },
    Check {
        name: String,
        reason: String,
    },
    Job {
        name: String,
        reason: String,
    },
    /// `None`: it has ended.
    Certificate {
        name: String,
        days: Option<u64>,
    },
    Access {
        users: String,
    },
    Backup {
        member: String,
        reason: String,
    },
    Bucket {
        reason: String,
    },
    BucketMismatch {
        reason: String,
    },
    BucketLoss {
        reason: String,
    },
    ForeignWriter {
        reason: String,
    },
    Gap {
        since: String,
        until: String,
    },
    Issuer {
        name: String,
        reason: String,
    },
    DiskHangs {
        member: String,
    },
    NotReached {
        by: String,
        address: String,
    },
    OneWay {
        member: String,
    },
    ClosedServer {
        name: String,
        reason: String,
    },
    Clock {
        member: String,
    },
}

impl Problem {
    /// Whether this problem belongs on the console's Backups page.
    pub fn is_about_backups(&self) -> bool {
        use Problem::{Backup, Bucket, BucketLoss, BucketMismatch, ForeignWriter, Gap};
        matches!(
            self,
            Backup { .. }
                | Bucket { .. }
                | BucketMismatch { .. }
                | BucketLoss { .. }
                | ForeignWriter { .. }
                | Gap { .. }
        )
    }

    /// Whether writes fail because of this problem.
    pub fn stops_writes(&self) -> bool {
        matches!(
            self,
            Problem::NoQuorum { .. } | Problem::NotReached { .. } | Problem::NoRoom { .. } | Problem::NoneServes
        )
    }
}

/// One sentence that says what is wrong, and one with what to do.
impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Problem::NoQuorum { silent } if silent.is_empty() => f.write_str(
                "This member cannot reach a majority of the voters. Check the other members and the network.",
            ),
            Problem::NoQuorum { silent } => write!(f, "Too few voters are reachable. Start the daemons on: {silent}"),
            Problem::NoRoom { full } => write!(f, "Too many disks are full. Free disk space on: {full}"),
            Problem::NoneServes => f.write_str("All reachable members are waiting for the upgrade."),
            Problem::SlowWrite { what, id } => {
                write!(f, "A write is holding the write lock: {what}. To cancel it, run: microctl sql --cancel {id}")
            }
            Problem::SlowApply { what } => {
                write!(
                    f,
                    "A member is applying a committed write: {what}. It cannot be cancelled; wait for it to finish."
                )
            }
            Problem::Waits => {
                f.write_str("This member serves no requests until the upgrade completes. Use another member.")
            }
            Problem::NotStarted => f.write_str("This member is still starting. Its log shows what it is waiting for."),
            Problem::Silent { member } => write!(
                f,
                "{member} is unreachable. Start it, or if it is permanently lost, run: microctl cluster remove \
                 {member} --force"
            ),
            Problem::SilentInUpgrade { member } => {
                write!(f, "{member} is unreachable. Start it with the new version.")
            }
            Problem::NotTrusted { member } => {
                write!(f, "{member} does not trust this member. Check its log.")
            }
            Problem::OtherDaemon { member } => {
                write!(
                    f,
                    "Another daemon is using the address of {member}. Run there: microctl cluster readdress IP:PORT"
                )
            }
            Problem::DiskFull { member } => {
                write!(f, "The disk of {member} is full, so it cannot accept writes. Free some disk space.")
            }
            Problem::DiskNearlyFull { member, free } => {
                write!(f, "The disk of {member} is nearly full: {free} left. Free some disk space.")
            }
            Problem::Upgrade { waits } => {
                write!(f, "The upgrade {waits}. For the next step, run: microctl cluster upgrade")
            }
            Problem::FewVoters { voters } => {
                write!(
                    f,
                    "The cluster has too few voters ({voters}) to tolerate a failure. Run: microctl cluster settings \
                     --voters 3"
                )
            }
            Problem::Behind { entries } => {
                write!(f, "This member is {entries} log entries behind. Wait for it to catch up, and check its disk.")
            }
            Problem::Check { name, reason } => write!(f, "The health check {name} is failing: {reason}"),
            Problem::Job { name, reason } => write!(f, "The job {name} is failing: {reason}"),
            Problem::Certificate { name, days: Some(days) } => {
                write!(
                    f,
                    "The certificate {name} expires in {days} days. To replace it, see: microctl certificates --help"
                )
            }
            Problem::Certificate { name, days: None } => {
                write!(f, "The certificate {name} has expired. To replace it, see: microctl certificates --help")
            }
            Problem::Access { users } => {
                write!(
                    f,
                    "The credentials of {users} expire soon or have expired. To issue new ones, see: microctl users \
                     --help"
                )
            }
            Problem::Backup { member, reason } => write!(f, "Backups on {member} are failing: {reason}"),
            Problem::Bucket { reason } => write!(f, "Backups to S3 are failing: {reason}"),
            Problem::BucketMismatch { reason } => {
                write!(f, "A failover would change or stop the backups to S3: {reason}. Configure all members alike.")
            }
            Problem::BucketLoss { reason } => write!(f, "Backups have disappeared from S3: {reason}."),
            Problem::ForeignWriter { reason } => write!(f, "Another writer has used the S3 prefix: {reason}."),
            Problem::Gap { since, until } => write!(
                f,
                "The log in S3 has a gap: point-in-time recovery is not possible between {since} and {until}. Later \
                 times are not affected."
            ),
            Problem::Issuer { name, reason } => {
                write!(f, "New sign-ins with the issuer {name} are failing: {reason}")
            }
            Problem::DiskHangs { member } => {
                write!(
                    f,
                    "{member} is reachable, but its disk is unresponsive. Repair the disk and restart the daemon."
                )
            }
            Problem::NotReached { by, address } => write!(
                f,
                "{by} cannot reach this member at {address}, although it can reach them. If this machine's address has \
                 changed, run: microctl cluster readdress IP:PORT. Otherwise check its firewall."
            ),
            Problem::OneWay { member } => write!(
                f,
                "{member} can reach this member but is unreachable at its own address. Check the address and firewall \
                 of {member}. You do not need to remove it."
            ),
            Problem::ClosedServer { name, reason } => write!(f, "The server {name} is not listening: {reason}"),
            Problem::Clock { member } => {
                write!(f, "The clock of {member} is out of sync. Enable time synchronization (NTP) there.")
            }
        }
    }
}

/// Facts for which the caller sends further requests.
#[derive(Debug, Default)]
pub(in crate::cli) struct Lookups {
    /// The users whose access ends soon, if the caller may know them.
    pub ending: Vec<Name>,
    /// Whether all members that answer wait for an upgrade.
    pub none_serves: bool,
}

/// What is wrong now, the worst first. `samples` are the metrics of the members that answer.
pub(in crate::cli) fn of(
    report: &DaemonReport,
    members: &[MemberReport],
    samples: &BTreeMap<Name, Sample>,
    lookups: &Lookups,
    now: Timestamp,
) -> Vec<Problem> {
    let status = &report.status;
    let mut problems = Vec::new();
    let is_silent = |member: &&MemberReport| member.member.status == MemberStatus::Unreachable;
    let is_not_reached = !report.not_reached_by.is_empty();
    if is_not_reached {
        let by = report.not_reached_by.iter().map(Name::as_str).collect::<Vec<_>>().join(", ");
        problems.push(Problem::NotReached { by, address: status.address.to_string() });
    }
    // For a moment after the loss of the quorum, only the list of members shows it.
    let voters = members.iter().filter(|member| member.member.role == Role::Voter);
    let (silent_voters, voters) = (voters.clone().filter(is_silent).count(), voters.count());
    let is_leader_silent = |member: &MemberReport| {
        is_silent(&member) && status.leader.as_ref().is_some_and(|leader| leader.name == member.member.name)
    };
    let is_leader = status.leader.as_ref().is_some_and(|leader| leader.name == status.name);
    let lacks_majority = silent_voters > 0 && 2 * silent_voters >= voters;
    let has_quorum = status.quorum && !(lacks_majority && (is_leader || members.iter().any(is_leader_silent)));
    // A member that applies for long cannot complete the read that proves its quorum.
    let is_applying =
        |write: &RunningStatement| write.kind == StatementKind::Apply && write.member == status.name.as_str();
    let is_only_busy = !lacks_majority && report.slow_writes.iter().any(is_applying);
    if !has_quorum && !is_only_busy && (!is_not_reached || members.iter().any(|member| is_silent(&member))) {
        let silent = members.iter().filter(is_silent).map(|member| member.member.name.as_str());
        problems.push(Problem::NoQuorum { silent: silent.collect::<Vec<_>>().join(", ") });
    }
    problems.extend(report.slow_writes.iter().map(slow_write));
    if has_quorum && !has_room(members, samples) {
        let full = samples.iter().filter(|(_, sample)| sample.disk_full > 0.0).map(|(name, _)| name.as_str());
        problems.push(Problem::NoRoom { full: full.collect::<Vec<_>>().join(", ") });
    }
    if has_quorum && report.upgrade.is_some() {
        problems.push(if lookups.none_serves { Problem::NoneServes } else { Problem::Waits });
    }
    // An upgrade without old members and without an error is about to be applied.
    let waits = report.upgrade.as_ref().or(report.coming_upgrade.as_ref());
    let waits = waits.filter(|waits| waits.error.is_some() || !waits.members.is_empty());
    let waits = waits.map(upgrade).or_else(|| upgrade_in(members));
    // Without a quorum this member cannot know which of the others are upgraded.
    let waits = waits.filter(|_| has_quorum);
    for MemberReport { member, disk_hangs, reaches_others, .. } in members {
        let name = member.name.to_string();
        if *disk_hangs {
            problems.push(Problem::DiskHangs { member: name.clone() });
        }
        match member.status {
            MemberStatus::Unreachable if *reaches_others => problems.push(Problem::OneWay { member: name }),
            // The member may be restarting, and `cluster upgrade --without` needs no removal.
            MemberStatus::Unreachable if waits.is_some() => problems.push(Problem::SilentInUpgrade { member: name }),
            MemberStatus::Unreachable if has_quorum => problems.push(Problem::Silent { member: name }),
            MemberStatus::NotTrusted => problems.push(Problem::NotTrusted { member: name }),
            MemberStatus::NotFound => problems.push(Problem::OtherDaemon { member: name }),
            _ => {}
        }
    }
    let is_told = problems.iter().any(|problem| matches!(problem, Problem::NoRoom { .. }));
    let disks = samples.iter().filter(|(_, sample)| !is_told || sample.disk_full == 0.0);
    problems.extend(disks.filter_map(|(name, sample)| disk(name, sample)));
    problems.extend(waits.map(|waits| Problem::Upgrade { waits }));
    if has_quorum && !status.ready && report.upgrade.is_none() {
        problems.push(Problem::NotStarted);
    }
    let full = members.iter().filter(|member| member.member.role != Role::Pending).count();
    if full >= MEMBERS_SAFE && voters < MEMBERS_SAFE {
        problems.push(Problem::FewVoters { voters });
    }
    let entries = status.database.last_log_index.saturating_sub(status.database.applied_index);
    if entries > BACKLOG_MAX {
        problems.push(Problem::Behind { entries });
    }
    let failed = |all: &BTreeMap<String, String>| all.clone().into_iter();
    problems.extend(failed(&report.failed_checks).map(|(name, reason)| Problem::Check { name, reason }));
    let jobs = report.jobs.iter().filter_map(|(name, job)| Some((name.clone(), job.error.clone()?)));
    problems.extend(jobs.map(|(name, reason)| Problem::Job { name, reason }));
    let certificates = status.certificates.iter().map(|certificate| (certificate.name.clone(), certificate.expires_at));
    let others = samples.iter().filter(|(name, sample)| **name != status.name && sample.server_certificate_ends > 0.0);
    let others = others.filter_map(|(name, sample)| {
        #[allow(clippy::cast_possible_truncation)]
        let ends = Timestamp::from_unix_seconds(sample.server_certificate_ends as i64)?;
        Some((format!("server of {name}"), ends))
    });
    for (name, ends) in certificates.chain(others) {
        let days = ends.since(now).map(|left| left.as_secs() / 86_400);
        if days.is_none_or(|days| days < EXPIRY_WARNING_DAYS) {
            problems.push(Problem::Certificate { name, days });
        }
    }
    if samples.values().any(|sample| sample.credentials_ending > 0.0) {
        let names: Vec<&str> = lookups.ending.iter().map(Name::as_str).collect();
        let users = if names.is_empty() { "a user".to_owned() } else { names.join(", ") };
        problems.push(Problem::Access { users });
    }
    if let Some(reason) = report.backups.as_ref().and_then(|backups| backups.error.clone()) {
        problems.push(Problem::Backup { member: status.name.to_string(), reason });
    }
    let others = samples.iter().filter(|(name, sample)| **name != status.name && sample.backup_failed > 0.0);
    problems.extend(others.map(|(name, _)| {
        let reason = format!("run `microctl status` on {name} for the cause");
        Problem::Backup { member: name.to_string(), reason }
    }));
    problems.extend(of_bucket(report, samples, now));
    let issuers = report.failed_issuers.iter();
    problems.extend(issuers.map(|(name, reason)| Problem::Issuer { name: name.to_string(), reason: reason.clone() }));
    let closed = report.closed_servers.iter();
    problems.extend(
        closed.map(|(name, closed)| Problem::ClosedServer { name: name.to_string(), reason: closed.reason.clone() }),
    );
    let clocks = members.iter().filter(|member| member.clock_ahead_ms.is_some());
    problems.extend(clocks.map(|member| Problem::Clock { member: member.member.name.to_string() }));
    problems
}

/// What an upgrade waits for. A member with the old version knows that only from the list of members.
fn upgrade_in(members: &[MemberReport]) -> Option<String> {
    let members = members.iter().map(|report| &report.member);
    let needs_upgrade = |member: &Member| member.status == MemberStatus::NeedsUpgrade;
    let versions = |one: &Member| (one.schema_internal_version, one.schema_external_version, one.extensions.len());
    let newest = members.clone().map(versions).max();
    // The status of a silent member does not say whether it is old.
    let old = members.clone().filter(|member| needs_upgrade(member) || Some(versions(member)) < newest);
    let names: Vec<_> = old.map(|member| member.name.as_str()).collect();
    members.clone().any(needs_upgrade).then(|| format!("waits for {}", names.join(", ")))
}

/// What is wrong with the backups in S3. All members repeat what the leader says, so one sentence is enough.
fn of_bucket(report: &DaemonReport, samples: &BTreeMap<Name, Sample>, now: Timestamp) -> Vec<Problem> {
    let Some(bucket) = &report.bucket else {
        let failed = samples.iter().find(|(_, sample)| sample.bucket_failed > 0.0);
        let reason = failed.map(|(name, _)| format!("run `microctl status` on {name} for the cause"));
        return reason.map(|reason| Problem::Bucket { reason }).into_iter().collect();
    };
    let gap = bucket.gap.iter().filter(|gap| now.since(gap.until).is_none_or(|age| age < GAP_TOLD_FOR));
    let gap = gap.map(|gap| Problem::Gap { since: gap.since.to_string(), until: gap.until.to_string() });
    let recent = |incident: &Option<BackupIncident>| {
        let incident =
            incident.as_ref().filter(|found| now.since(found.at).is_none_or(|age| age < INCIDENT_REPORTED_FOR));
        incident.map(|incident| incident.message.clone())
    };
    let mut problems = Vec::from_iter(bucket.error.clone().map(|reason| Problem::Bucket { reason }));
    problems.extend(recent(&bucket.foreign_writer).map(|reason| Problem::ForeignWriter { reason }));
    problems.extend(recent(&bucket.loss).map(|reason| Problem::BucketLoss { reason }));
    problems.extend(bucket.mismatches.iter().map(|reason| Problem::BucketMismatch { reason: reason.clone() }));
    problems.extend(gap);
    problems
}

/// Whether there is room for writes: on the disk of the leader, and for the log on those of a majority of the voters.
fn has_room(members: &[MemberReport], samples: &BTreeMap<Name, Sample>) -> bool {
    if samples.values().any(|sample| sample.is_leader && sample.disk_full > 0.0) {
        return false;
    }
    let voters: Vec<_> = members.iter().map(|report| &report.member).filter(|m| m.role == Role::Voter).collect();
    // A member that answers without metrics is of an earlier version.
    let is_full = |member: &&&Member| samples.get(&member.name).is_some_and(|sample| sample.disk_full > 1.0);
    let is_silent = |member: &&&Member| member.status == MemberStatus::Unreachable;
    let (full, silent) = (voters.iter().filter(is_full).count(), voters.iter().filter(is_silent).count());
    full == 0 || 2 * (full + silent) < voters.len()
}

fn slow_write(write: &RunningStatement) -> Problem {
    let mut what = format!("{} s on {}", write.elapsed_ms / 1_000, write.member);
    // The statement is a client's text, and may contain terminal escapes.
    let printable = |text: &str| text.replace(char::is_control, " ");
    if !write.client.is_empty() {
        what += &format!(" for {}", printable(&write.client));
    }
    if !write.sql.is_empty() {
        what += &format!(" ({:.80})", printable(&write.sql));
    }
    match write.kind {
        StatementKind::Apply => Problem::SlowApply { what },
        _ => Problem::SlowWrite { what, id: write.id.clone() },
    }
}

/// Whether the disk of a member has too little room. A member of an earlier version does not tell its size.
fn disk(member: &Name, sample: &Sample) -> Option<Problem> {
    let member = member.to_string();
    let size = sample.disk_size;
    match sample.disk_free {
        _ if sample.disk_full > 0.0 => Some(Problem::DiskFull { member }),
        _ if size == 0.0 => None,
        free if free < (size * DISK_SHARE_MIN).clamp(DISK_FREE_MIN, DISK_FREE_ENOUGH) => {
            Some(Problem::DiskNearlyFull { member, free: bytes(free) })
        }
        _ => None,
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    /// Each problem, with an ellipsis where names and numbers stand.
    fn all() -> Vec<Problem> {
        let text = || "…".to_owned();
        vec![
            Problem::NoQuorum { silent: String::new() },
            Problem::NoQuorum { silent: text() },
            Problem::NoRoom { full: text() },
            Problem::NoneServes,
            Problem::SlowWrite { what: text(), id: text() },
            Problem::SlowApply { what: text() },
            Problem::Waits,
            Problem::NotStarted,
            Problem::Silent { member: text() },
            Problem::SilentInUpgrade { member: text() },
            Problem::NotTrusted { member: text() },
            Problem::OtherDaemon { member: text() },
            Problem::DiskFull { member: text() },
            Problem::DiskNearlyFull { member: text(), free: text() },
            Problem::Upgrade { waits: text() },
            Problem::FewVoters { voters: 1 },
            Problem::Behind { entries: 20_000 },
            Problem::Check { name: text(), reason: text() },
            Problem::Job { name: text(), reason: text() },
            Problem::Certificate { name: text(), days: Some(12) },
            Problem::Certificate { name: text(), days: None },
            Problem::Access { users: text() },
            Problem::Backup { member: text(), reason: text() },
            Problem::Bucket { reason: text() },
            Problem::BucketMismatch { reason: text() },
            Problem::BucketLoss { reason: text() },
            Problem::ForeignWriter { reason: text() },
            Problem::Gap { since: text(), until: text() },
            Problem::Issuer { name: text(), reason: text() },
            Problem::DiskHangs { member: text() },
            Problem::NotReached { by: text(), address: text() },
            Problem::OneWay { member: text() },
            Problem::ClosedServer { name: text(), reason: text() },
            Problem::Clock { member: text() },
        ]
    }

    fn member(name: &str, status: &str) -> MemberReport {
        serde_json::from_value(serde_json::json!({
            "name": name, "address": "10.0.0.1:9000", "certificate": "", "role": "voter", "status": status,
            "schema_internal_version": 1, "schema_external_version": 1, "last_heartbeat": "2026-01-31T12:00:00Z",
            "extensions": [], "secret": "",
        }))
        .unwrap()
    }

    fn sample(free: f64, size: f64, full: u8) -> Sample {
        Sample::parse(&format!(
            "microcluster_disk_free_bytes {free}\nmicrocluster_disk_size_bytes {size}\nmicrocluster_disk_full {full}\n"
        ))
    }

    #[test]
    fn a_disk_is_told_before_it_is_full() {
        let problem = |free, size, full| {
            disk(&"k1".parse().unwrap(), &sample(free, size, full)).map(|problem| problem.to_string())
        };
        assert_eq!(problem(2e9, 10e9, 0), None);
        assert_eq!(problem(8e9, 1000e9, 0), None);
        assert_eq!(problem(0.0, 0.0, 0), None, "an earlier version");
        assert!(problem(4e9, 100e9, 0).unwrap().contains("nearly full: 4.0 GB left"));
        assert!(problem(900e6, 10e9, 0).unwrap().contains("900 MB left"));
        assert!(problem(70e6, 10e9, 1).unwrap().contains("cannot accept writes"));
    }

    #[test]
    fn an_upgrade_also_waits_for_an_old_member_that_is_silent() {
        let mut members = [member("k1", "UPGRADING"), member("k2", "UNREACHABLE"), member("k3", "NEEDS UPGRADE")];
        members[0].member.schema_external_version = 2;
        assert_eq!(upgrade_in(&members).unwrap(), "waits for k2, k3");
        members[1].member.schema_external_version = 2;
        assert_eq!(upgrade_in(&members).unwrap(), "waits for k3");
    }

    #[test]
    fn writes_need_room_on_the_leader_and_on_a_majority() {
        let room = |full: [u8; 3], third: &str| {
            let members = [member("k1", "ONLINE"), member("k2", "ONLINE"), member("k3", third)];
            let samples = members.iter().zip(full).map(|(report, full)| {
                let mut sample = sample(1e9, 1e9, full);
                sample.is_leader = report.member.name.as_str() == "k1";
                (report.member.name.clone(), sample)
            });
            has_room(&members, &samples.collect())
        };
        assert!(room([0, 0, 0], "UNREACHABLE") && room([0, 2, 0], "ONLINE") && room([0, 1, 1], "ONLINE"));
        assert!(!room([1, 0, 0], "ONLINE") && !room([0, 2, 2], "ONLINE") && !room([0, 2, 0], "UNREACHABLE"));
    }

    #[test]
    fn the_handbook_explains_every_sentence() {
        let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../doc/troubleshooting.md");
        let page = std::fs::read_to_string(page).unwrap();
        let page = page.split_whitespace().collect::<Vec<_>>().join(" ");
        let missing: Vec<_> =
            all().iter().map(ToString::to_string).filter(|text| !page.contains(&format!("`{text}`"))).collect();
        assert!(missing.is_empty(), "{missing:#?}");
    }
}
