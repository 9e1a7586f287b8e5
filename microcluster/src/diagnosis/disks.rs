//! Problems with free disk space.

use std::collections::BTreeMap;

use microcluster_client::{Member, MemberReport, MemberStatus, Name, Role};

use super::problem::Problem;
use super::sample::{Sample, bytes};

/// A disk is nearly full with less than this share of it free, within these bounds. `doc/alerts.yml` has the same.
const DISK_SHARE_MIN: f64 = 0.05;
const DISK_FREE_MIN: f64 = 1e9;
const DISK_FREE_ENOUGH: f64 = 5e9;

/// Whether there is space for writes: on the disk of the leader, and for the log on those of a majority of the voters.
pub(super) fn has_space(members: &[MemberReport], samples: &BTreeMap<Name, Sample>) -> bool {
    if samples.values().any(|sample| sample.is_leader && sample.disk_full > 0.0) {
        return false;
    }
    let voters: Vec<_> = members.iter().map(|report| &report.member).filter(|m| m.role == Role::Voter).collect();
    // A member that responds without metrics is of an earlier version.
    let is_full = |member: &&&Member| samples.get(&member.name).is_some_and(|sample| sample.disk_full > 1.0);
    let is_unresponsive = |member: &&&Member| member.status == MemberStatus::Unreachable;
    let (full, unresponsive) = (voters.iter().filter(is_full).count(), voters.iter().filter(is_unresponsive).count());
    full == 0 || 2 * (full + unresponsive) < voters.len()
}

/// Whether the disk of a member has too little space. A member of an earlier version does not tell its size.
pub(super) fn disk(member: &Name, sample: &Sample) -> Option<Problem> {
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
mod tests {
    use super::*;
    use crate::diagnosis::survey::Survey;

    fn sample(free: f64, size: f64, full: u8) -> Sample {
        Sample::parse(&format!(
            "microcluster_disk_free_bytes {free}\nmicrocluster_disk_size_bytes {size}\nmicrocluster_disk_full {full}\n"
        ))
    }

    #[test]
    fn a_disk_is_reported_before_it_is_full() {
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
    fn writes_need_room_on_the_leader_and_on_a_majority() {
        let space = |full: [u8; 3], third: &str| {
            let members = Survey::example("c1", &["ONLINE", "ONLINE", third]).members;
            let samples = members.iter().zip(full).map(|(report, full)| {
                let mut sample = sample(1e9, 1e9, full);
                sample.is_leader = report.member.name.as_str() == "c1";
                (report.member.name.clone(), sample)
            });
            has_space(&members, &samples.collect())
        };
        assert!(space([0, 0, 0], "UNREACHABLE") && space([0, 2, 0], "ONLINE") && space([0, 1, 1], "ONLINE"));
        assert!(!space([1, 0, 0], "ONLINE") && !space([0, 2, 2], "ONLINE") && !space([0, 2, 0], "UNREACHABLE"));
    }
}
