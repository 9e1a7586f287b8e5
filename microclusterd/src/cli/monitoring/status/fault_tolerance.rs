//! Says which failures the cluster would survive. This is information, and never counts as a problem.

use microcluster::diagnosis::{Problem, Survey};
use microcluster_client::FaultTolerance;

/// The leader's report, unless the cluster has an outage already.
pub(super) fn of<'a>(survey: &'a Survey, problems: &[Problem]) -> Option<&'a FaultTolerance> {
    let tolerance = survey.probes.values().find_map(|probe| probe.fault_tolerance.as_ref());
    tolerance.filter(|_| !problems.iter().any(Problem::stops_writes))
}

pub(super) fn summary(tolerance: &FaultTolerance) -> String {
    let mut text = match tolerance.members {
        0 => "The failure of one voter can cost the quorum.".to_owned(),
        1 => "Any 1 member can fail.".to_owned(),
        count => format!("Any {count} members can fail."),
    };
    if !tolerance.domains.is_empty() {
        text += &format!(" Failure domain {} can fail.", joined(&tolerance.domains, " or "));
    }
    if !tolerance.critical_domains.is_empty() {
        text += &format!(" The quorum depends on failure domain {}.", joined(&tolerance.critical_domains, " and "));
    }
    if !tolerance.uncertain_domains.is_empty() {
        let domains = joined(&tolerance.uncertain_domains, " or ");
        text += &format!(" It is unknown whether the quorum survives the loss of failure domain {domains}.");
    }
    text
}

pub(super) fn warning(tolerance: &FaultTolerance) -> Option<String> {
    let mut lines = Vec::new();
    if let Some(first) = tolerance.members_without_domain.first() {
        lines.push(format!(
            "Warning: no failure domain is set on {}, unlike on the other members. To set one, run: microctl query \
             --target {first} -X PATCH -d '{{\"failure-domain\": NUMBER}}' /core/1.0/daemon/config",
            joined(&tolerance.members_without_domain, ", ")
        ));
    }
    if !tolerance.better_voters.is_empty() {
        lines.push(format!(
            "Warning: the votes would be placed better on {}. They move when these members are healthy and reach each \
             other.",
            joined(&tolerance.better_voters, ", ")
        ));
    }
    (!lines.is_empty()).then(|| lines.join("\n"))
}

fn joined(items: &[impl ToString], separator: &str) -> String {
    items.iter().map(ToString::to_string).collect::<Vec<_>>().join(separator)
}
