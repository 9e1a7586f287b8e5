//! Problems with free disk space and inodes.

use microcluster_client::{DiskStatus, MemberStatus, Name, Role};

use super::connectivity::list;
use super::problem::Problem;
use super::survey::Survey;
use crate::support::metrics::number;

/// A disk is nearly full with less than this share of it free, within these bounds. `doc/alerts.yml` has the same.
const DISK_SHARE_MIN: f64 = 0.05;
const DISK_FREE_MIN: f64 = 1e9;
const DISK_FREE_ENOUGH: f64 = 5e9;
/// The same bounds for inodes. The daemon itself needs a few dozen.
const INODES_FREE_MIN: f64 = 64.0;
const INODES_FREE_ENOUGH: f64 = 10_000.0;

/// Writes need space on the disk of the leader, and for the log on those of a majority of the voters.
pub(super) fn of_cluster(survey: &Survey) -> Option<Problem> {
    let disk = |name: &Name| survey.probes.get(name).and_then(|record| record.disk).unwrap_or_default();
    let voters = || survey.members.iter().filter(|member| member.role == Role::Voter);
    let full = voters().filter(|voter| disk(&voter.name).is_full_for_log).count();
    let unresponsive = voters().filter(|voter| voter.status == MemberStatus::Unreachable).count();
    let lacks_majority = full > 0 && 2 * (full + unresponsive) >= voters().count();
    (lacks_majority || survey.leader().is_some_and(|leader| disk(leader).is_full))
        .then(|| Problem::TooManyFullDisks { full: list(survey.online().filter(|name| disk(name).is_full)) })
}

pub(super) fn of_member(name: &Name, disk: DiskStatus) -> Option<Problem> {
    if disk.is_full {
        return Some(Problem::DiskFull { member: name.to_string() });
    }
    let (free, size) = (number(disk.free_bytes), number(disk.size_bytes));
    (size > 0.0 && free < (size * DISK_SHARE_MIN).clamp(DISK_FREE_MIN, DISK_FREE_ENOUGH))
        .then(|| Problem::DiskNearlyFull { member: name.to_string(), free: bytes(free) })
}

/// Few inodes stop no writes: most writes create no file, and those that fail are repeated. A file system such as btrfs
/// reports none at all.
pub(super) fn of_inodes(name: &Name, disk: DiskStatus) -> Option<Problem> {
    let enough = (number(disk.inodes) * DISK_SHARE_MIN).clamp(INODES_FREE_MIN, INODES_FREE_ENOUGH);
    (disk.inodes > 0 && number(disk.free_inodes) < enough)
        .then(|| Problem::FewInodes { member: name.to_string(), free: disk.free_inodes })
}

/// A number of bytes in few characters.
pub fn bytes(number: f64) -> String {
    if number < 1e9 { format!("{:.0} MB", number / 1e6) } else { format!("{:.1} GB", number / 1e9) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn disk(free_mb: u64, size_gb: u64, fullness: u8) -> DiskStatus {
        let mut disk = DiskStatus::default();
        (disk.free_bytes, disk.size_bytes) = (free_mb * 1_000_000, size_gb * 1_000_000_000);
        (disk.is_full, disk.is_full_for_log) = (fullness > 0, fullness > 1);
        disk
    }

    #[test]
    fn a_disk_is_reported_before_it_is_full() {
        let problem = |free, size, full| {
            of_member(&"k1".parse().unwrap(), disk(free, size, full)).map(|problem| problem.to_string())
        };
        assert_eq!(problem(2_000, 10, 0), None);
        assert_eq!(problem(8_000, 1_000, 0), None);
        assert_eq!(problem(0, 0, 0), None, "a file system without a size");
        assert!(problem(4_000, 100, 0).unwrap().contains("nearly full: 4.0 GB left"));
        assert!(problem(900, 10, 0).unwrap().contains("900 MB left"));
        assert!(problem(70, 10, 1).unwrap().contains("cannot accept writes"));
    }

    #[test]
    fn few_inodes_are_reported_where_they_are_counted() {
        let is_reported = |(free, all)| {
            let mut disk = disk(9_000, 10, 0);
            (disk.free_inodes, disk.inodes) = (free, all);
            of_inodes(&"k1".parse().unwrap(), disk).is_some()
        };
        assert_eq!([(0, 200), (4_999, 100_000), (9_999, 1 << 30)].map(is_reported), [true; 3]);
        assert_eq!([(0, 0), (150, 200), (5_000, 100_000), (10_000, 1 << 30)].map(is_reported), [false; 4]);
    }

    #[test]
    fn writes_need_room_on_the_leader_and_on_a_majority() {
        let space = |full: [u8; 3], third: &str| {
            let mut survey = Survey::example("c1", &["ONLINE", "ONLINE", third]);
            survey.probes.values_mut().zip(full).for_each(|(record, full)| record.disk = Some(disk(1, 1, full)));
            of_cluster(&survey).is_none()
        };
        assert!(space([0, 0, 0], "UNREACHABLE") && space([0, 2, 0], "ONLINE") && space([0, 1, 1], "ONLINE"));
        assert!(!space([1, 0, 0], "ONLINE") && !space([0, 2, 2], "ONLINE") && !space([0, 2, 0], "UNREACHABLE"));
    }
}
