//! Members that cannot apply a committed write or receive a snapshot.

use microcluster_client::{MemberProbe, Name};
use microcluster_db::internal::{Condition, Fact};

use super::problem::Problem;
use super::survey::Survey;
use super::waiting_replay;

pub(super) fn of_member(name: &Name, record: &MemberProbe) -> Option<Problem> {
    let shortage = || Some(Problem::Shortage { member: name.to_string(), reason: record.shortage.clone()? });
    waiting_replay::of_member(name, record).or_else(shortage)
}

/// The outage that members cause which cannot apply a write.
pub(super) fn of_cluster(survey: &Survey) -> Option<Problem> {
    waiting_replay::of_cluster(survey).or_else(|| of_leader(survey))
}

/// A leader that cannot apply a write stops all others.
fn of_leader(survey: &Survey) -> Option<Problem> {
    let record = survey.probes.get(survey.leader()?).filter(|it| it.shortage.is_some() && it.damage.is_none())?;
    // A correct voter writes, so this wait is about to end.
    if record.divergence.waits_before_index.is_some() {
        return None;
    }
    Some(match record.corruption {
        Some(_) => Problem::NoWrites { reason: "the leader's database is corrupt".to_owned() },
        None => Problem::NoneApplies,
    })
}

pub(super) fn failed_snapshots(record: &MemberProbe) -> impl Iterator<Item = Problem> {
    let steps = record.steps.iter().flatten();
    steps.filter_map(|step| Some(Problem::Snapshot { member: step.member.clone(), reason: step.error.clone()? }))
}

/// Whether a full disk, a shortage or a corrupt database explains the member's other symptoms.
pub(super) fn is_impaired(survey: &Survey, name: &Name) -> bool {
    survey.probes.get(name).is_some_and(|record| condition(record).explains_symptoms())
}

/// The faults of a member's storage, from the fields that every release has in its record.
fn condition(record: &MemberProbe) -> Condition {
    let disk = record.disk.unwrap_or_default();
    Condition::default()
        .with(Fact::CorruptState, record.corruption.clone())
        .with(Fact::Shortage, record.shortage.clone())
        .with_flag(Fact::DiskFull, disk.is_full_for_log)
        .with_flag(Fact::DiskReserveOnly, disk.is_full && !disk.is_full_for_log)
}

#[cfg(test)]
mod tests {
    use microcluster_client::{ProbeResult, Timestamp};

    use super::*;
    use crate::modules::health::diagnosis;

    #[test]
    fn a_shortage_is_reported_once_and_stops_writes_only_on_the_leader() {
        let mut survey = Survey::example("c1", &["ONLINE"; 3]);
        let mut make_short = |name: &str| {
            let probe = survey.probe_mut(name);
            (probe.write, probe.shortage) = (ProbeResult::failed("rejected"), Some("more".to_owned()));
            diagnosis::of(&survey, Timestamp::now())
        };
        let shortage = |name: &str| Problem::Shortage { member: name.to_owned(), reason: "more".to_owned() };
        assert_eq!(make_short("c2"), [shortage("c2")]);
        assert_eq!(make_short("c1"), [Problem::NoneApplies, shortage("c1"), shortage("c2")]);
    }
}
