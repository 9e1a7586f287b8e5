//! Finds the faults that explain other problems. Each kind of problem declares which of them explain it.

use microcluster_client::Name;

use super::declaration::{Explanation, Outage, Writes};
use super::problem::Problem;
use super::survey::Survey;
use super::{probes, shortages};

/// The explanations among all problems of a cluster.
pub(super) fn of_cluster(problems: &[Problem]) -> Vec<Explanation> {
    present([
        (Explanation::Outage, problems.iter().any(Problem::stops_writes)),
        (Explanation::Split, problems.iter().any(Problem::is_split)),
        (Explanation::TooManyFullDisks, problems.iter().any(|it| it.writes() == Writes::Stop(Outage::DiskSpace))),
        (Explanation::WaitingReplay, problems.iter().any(|it| matches!(it, Problem::AllWaitForRelease { .. }))),
    ])
}

/// The explanations for a member's own problems.
pub(super) fn of_member(survey: &Survey, name: &Name) -> Vec<Explanation> {
    let Some(record) = survey.probes.get(name) else { return Vec::new() };
    let report = survey.report_of(name);
    present([
        (Explanation::NoQuorum, report.is_some_and(|report| !report.quorum)),
        (Explanation::Corruption, record.damage.is_some() || record.corruption.is_some()),
        (Explanation::Divergence, record.divergence.reason.is_some()),
        (Explanation::Shortage, record.shortage.is_some()),
        (Explanation::Impairment, shortages::is_impaired(survey, name)),
        (Explanation::StorageError, !record.storage_errors.is_empty()),
        (Explanation::HungDisk, survey.member(name).is_some_and(|listed| listed.disk_hangs)),
        (Explanation::SlowWrite, !survey.slow_writes(name).is_empty()),
        (Explanation::Lag, probes::lag(survey, name).is_some()),
        (Explanation::Upgrade, report.is_some_and(|report| report.upgrade.is_some())),
    ])
}

fn present(candidates: impl IntoIterator<Item = (Explanation, bool)>) -> Vec<Explanation> {
    candidates.into_iter().filter_map(|(explanation, is_present)| is_present.then_some(explanation)).collect()
}
