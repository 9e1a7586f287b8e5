//! The detailed member status for `microctl status --details` and `-f`.

use std::collections::BTreeMap;
use std::time::Duration;

use microcluster::diagnosis::{Problem, Survey, upgrade};
use microcluster_client::{
    DaemonStatus, DatabaseStatus, Error, FaultTolerance, JobStatus, MemberProbe, Name, ProbeResult, ServerStatus,
    Timestamp,
};
use serde::Serialize;

use super::fault_tolerance;
use crate::cli::terminal::output::{Field, Listing};
use crate::cli::terminal::program_name::named;

/// A run of a job that takes longer is shown.
const LONG_RUN: Duration = Duration::from_mins(1);

/// A round-trip time for people, or the failure.
pub(crate) fn round_trip(result: &ProbeResult) -> Result<String, &str> {
    match (&result.error, result.round_trip_us.map(|micros| Duration::from_micros(micros).as_secs_f64() * 1e3)) {
        (Some(error), _) => Err(error),
        (None, Some(ms)) if ms < 10.0 => Ok(format!("{ms:.1} ms")),
        (None, Some(ms)) => Ok(format!("{ms:.0} ms")),
        (None, None) => Ok("not measured".to_owned()),
    }
}

/// The contacted member's report, and the evidence from all members.
#[derive(Serialize)]
pub(super) struct Details<'a> {
    #[serde(flatten)]
    report: &'a DaemonStatus,
    probes: &'a BTreeMap<Name, MemberProbe>,
    problems: Vec<String>,
    fault_tolerance: Option<&'a FaultTolerance>,
}

impl<'a> Details<'a> {
    pub fn new(survey: &'a Survey, problems: &[Problem]) -> Self {
        let fault_tolerance = fault_tolerance::of(survey, problems);
        let problems = problems.iter().map(|problem| named(&problem.to_string())).collect();
        Details { report: &survey.report, probes: &survey.probes, problems, fault_tolerance }
    }

    pub fn listing(&self, now: Timestamp) -> Listing {
        let mut listing = member(self.report, now);
        let mut row = |name: String, value: Field| listing.row([Field::new(name), value]);
        if let Some(tolerance) = self.fault_tolerance {
            row("fault tolerance".to_owned(), Field::new(fault_tolerance::summary(tolerance)));
        }
        for (name, probe) in self.probes {
            let write = round_trip(&probe.write).map_err(|error| format!("failed: {error}"));
            row(format!("write via {name}"), write.map_or_else(Field::bad, Field::new));
        }
        for (name, probe) in self.probes.iter().filter(|(_, probe)| !probe.links.is_empty()) {
            row(format!("ping from {name}"), links(probe));
        }
        for (name, doing) in &self.report.operations {
            row("in progress".to_owned(), Field::new(format!("{name} is {doing}")));
        }
        for request in self.probes.values().flat_map(|probe| &probe.running_requests) {
            row("in progress".to_owned(), Field::new(request.to_string()));
        }
        for problem in &self.problems {
            row("problem".to_owned(), Field::bad(problem.as_str()));
        }
        listing
    }
}

/// The round-trip time to each peer. A list stays readable in a fleet, where a matrix would not.
fn links(probe: &MemberProbe) -> Field {
    let times = probe.links.iter().map(|(peer, link)| match round_trip(link) {
        Ok(time) => format!("{peer} {time}"),
        Err(_) => format!("{peer} UNREACHABLE"),
    });
    let text = times.collect::<Vec<_>>().join(", ");
    if probe.links.values().any(|link| link.error.is_some()) { Field::bad(text) } else { Field::new(text) }
}

fn member(report: &DaemonStatus, now: Timestamp) -> Listing {
    let mut listing = Listing::of_one_object(["FIELD", "VALUE"]);
    let mut row = |name: &str, value: Field| listing.row([Field::new(name), value]);
    row("name", Field::new(report.name.as_str()));
    row("address", Field::new(report.address.to_string()));
    row("version", Field::new(&report.version));
    row("ready", yes_no(report.ready));
    row("role", Field::new(report.role.as_str()));
    let leader = report.leader.as_ref().map(|leader| format!("{} {}", leader.name, leader.address));
    row("leader", leader.map_or_else(|| Field::bad("unknown"), Field::new));
    row("quorum", yes_no(report.quorum));
    row("members", Field::new(report.members.to_string()));
    if let Some(waits) = &report.upgrade {
        row("upgrade", Field::bad(upgrade(waits)));
    }
    if let Some(waits) = &report.coming_upgrade {
        row("upgrade", Field::new(format!("{}; this member serves meanwhile", upgrade(waits))));
    }
    for (name, job) in &report.jobs {
        row(&format!("job {name}"), job_state(job, now));
    }
    for (name, task) in &report.tasks {
        let text = format!("last error at {}: {}", task.failed_at, task.last_error);
        row(&format!("task {name}"), if task.is_failing { Field::bad(text) } else { Field::new(text) });
    }
    let DatabaseStatus { state, term, applied_index, last_log_index, .. } = &report.database;
    row("database", Field::new(format!("{state}, term {term}, applied {applied_index} of {last_log_index}")));
    if let Some(version) = &report.sqlite {
        row("SQLite", Field::new(version.as_str()));
    }
    for certificate in &report.certificates {
        let days = certificate.expires_at.since(now).map(|left| left.as_secs() / 86_400);
        let text = match days {
            Some(days) => format!("expires {} ({days} days)", certificate.expires_at),
            None => format!("has expired {}", certificate.expires_at),
        };
        let soon = certificate.is_due(report.certificates_valid_from.get(&certificate.name).copied(), now);
        let value = if soon { Field::bad(text) } else { Field::new(text) };
        row(&format!("{} certificate", certificate.name), value);
    }
    if let Some(backups) = &report.backups {
        let without = if backups.is_newest_unknown { "newest unknown" } else { "none yet" };
        let newest = backups.newest.map_or_else(|| without.to_owned(), |made_at| format!("newest {made_at}"));
        row("backups", with_error(newest, backups.error.as_ref()));
    }
    if let Some(bucket) = &report.bucket {
        let until =
            bucket.restorable_until.map_or_else(|| "no backup is known".to_owned(), |until| format!("until {until}"));
        row("bucket", with_error(format!("{}, {until}", bucket.address), bucket.error.as_ref()));
        if let Some(settings) = &bucket.settings {
            let encryption = settings.key_id.as_ref().map_or_else(|| "off".to_owned(), |id| format!("on, key ID {id}"));
            row("bucket encryption", Field::new(encryption));
        }
        if let Some(reason) = &bucket.deletion_error {
            row("bucket retention", Field::new(format!("old backups are not deleted: {reason}")));
        }
        for (name, incident) in [("last loss", &bucket.loss), ("last foreign writer", &bucket.foreign_writer)] {
            if let Some(incident) = incident {
                row(name, Field::new(format!("{}: {}", incident.at, incident.message)));
            }
        }
        if let Some(gap) = &bucket.gap {
            row("last gap", Field::new(format!("{} to {}", gap.since, gap.until)));
        }
    }
    for (issuer, reason) in &report.failed_issuers {
        row(&format!("issuer {issuer}"), Field::bad(reason.as_str()));
    }
    for (check, reason) in &report.failed_checks {
        row(&format!("check {check}"), Field::bad(reason.as_str()));
    }
    for (name, closed) in &report.closed_servers {
        row(&format!("server {name}"), Field::bad(format!("closed, the daemon retries: {}", closed.reason)));
    }
    listing
}

/// Where a job runs, and what is wrong with it.
fn job_state(job: &JobStatus, now: Timestamp) -> Field {
    let place = job
        .member
        .as_ref()
        .map_or_else(|| "not known to run on any member".to_owned(), |member| format!("on {member}"));
    match (&job.error, job.running_since) {
        (Some(error), _) => {
            let since = job.failing_since.map_or_else(String::new, |time| format!(" since {time}"));
            Field::bad(format!("{place}, fails{since}: {error}"))
        }
        (None, Some(begun)) if now.since(begun).is_some_and(|time| time >= LONG_RUN) => {
            Field::new(format!("{place}, runs since {begun}"))
        }
        _ => Field::new(job.due_at.map(|time| format!("{place}, next run at {time}")).unwrap_or(place)),
    }
}

/// The status of a daemon without a cluster, and the reason in the daemon's words.
pub(super) fn without_cluster(status: &ServerStatus, error: &Error) -> Listing {
    let mut listing = Listing::of_one_object(["FIELD", "VALUE"]);
    let mut row = |name: &str, value: Field| listing.row([Field::new(name), value]);
    row("name", Field::new(&status.name));
    row("version", Field::new(&status.version));
    row("state", Field::bad(error.to_string()));
    listing
}

fn yes_no(value: bool) -> Field {
    if value { Field::good("yes") } else { Field::bad("no") }
}

fn with_error(text: String, error: Option<&String>) -> Field {
    error.map_or(Field::new(&text), |error| Field::bad(format!("{text}; {error}")))
}
