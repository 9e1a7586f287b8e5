//! The problems that `status` reports, each with its remedy. `doc/troubleshooting.md` explains every message.

mod backups;
mod connectivity;
mod diagnosis;
mod disks;
mod expiry;
mod probes;

use std::fmt;

pub(in crate::cli) use self::diagnosis::of;

/// Something that needs attention. The texts are names and reasons for the sentence.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::cli) enum Problem {
    NoQuorum {
        unresponsive: String,
    },
    /// The other members have a quorum.
    CutOff,
    NoWrites {
        reason: String,
    },
    Unconfirmed {
        members: String,
        reason: String,
    },
    Link {
        from: String,
        to: String,
    },
    /// The leader has not said whether it reaches the member.
    UnresponsiveHere {
        member: String,
    },
    Setting {
        name: String,
        values: String,
    },
    Diverged {
        member: String,
    },
    Renewal {
        member: String,
        reason: String,
    },
    TooManyFullDisks {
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
    Unresponsive {
        member: String,
    },
    UnresponsiveInUpgrade {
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
    /// `None`: it has expired.
    Certificate {
        name: String,
        left: Option<String>,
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
            Problem::NoQuorum { .. }
                | Problem::CutOff
                | Problem::NoWrites { .. }
                | Problem::NotReached { .. }
                | Problem::TooManyFullDisks { .. }
                | Problem::NoneServes
        )
    }
}

/// One sentence that says what is wrong, and one with what to do.
impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Problem::NoQuorum { unresponsive } if unresponsive.is_empty() => f.write_str(
                "This member cannot reach a majority of the voters. Check the other members and the network.",
            ),
            Problem::NoQuorum { unresponsive } => {
                write!(f, "Too few voters are reachable. Start the daemons on: {unresponsive}")
            }
            Problem::CutOff => f.write_str("This member cannot reach the leader. Other members still accept writes."),
            Problem::NoWrites { reason } => {
                write!(f, "A test write failed on every reachable member: {reason}. Check the leader's log.")
            }
            Problem::Unconfirmed { members, reason } => {
                write!(f, "A test write through {members} failed: {reason}. Check the log there.")
            }
            Problem::Link { from, to } => write!(
                f,
                "{from} cannot reach {to}, which is running. Check the network and firewalls between them. You do not \
                 need to remove a member."
            ),
            Problem::UnresponsiveHere { member } => {
                write!(f, "{member} is unreachable from this member. For advice, run on the leader: microctl status")
            }
            Problem::Setting { name, values } => {
                write!(f, "The members differ in {name}: {values}. Restart them with the same value.")
            }
            Problem::Diverged { member } => write!(
                f,
                "Acknowledged writes may be lost: members were rolled back to an older copy. The lost writes are in \
                 database.damaged on {member}."
            ),
            Problem::Renewal { member, reason } => write!(
                f,
                "{member} cannot switch to its next certificate: {reason}. Fix or delete server_next.crt there."
            ),
            Problem::TooManyFullDisks { full } => write!(f, "Too many disks are full. Free disk space on: {full}"),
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
            Problem::Unresponsive { member } => write!(
                f,
                "{member} is unreachable. Start it, or if it is permanently lost, run: microctl cluster remove \
                 {member} --force"
            ),
            Problem::UnresponsiveInUpgrade { member } => {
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
            Problem::Certificate { name, left: Some(left) } => {
                write!(f, "The certificate {name} expires in {left}. To replace it, see: microctl certificates --help")
            }
            Problem::Certificate { name, left: None } => {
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

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    /// Each problem, with an ellipsis where names and numbers stand.
    fn all() -> Vec<Problem> {
        let text = || "…".to_owned();
        vec![
            Problem::NoQuorum { unresponsive: String::new() },
            Problem::NoQuorum { unresponsive: text() },
            Problem::CutOff,
            Problem::NoWrites { reason: text() },
            Problem::Unconfirmed { members: text(), reason: text() },
            Problem::Link { from: text(), to: text() },
            Problem::UnresponsiveHere { member: text() },
            Problem::Setting { name: text(), values: text() },
            Problem::Diverged { member: text() },
            Problem::Renewal { member: text(), reason: text() },
            Problem::TooManyFullDisks { full: text() },
            Problem::NoneServes,
            Problem::SlowWrite { what: text(), id: text() },
            Problem::SlowApply { what: text() },
            Problem::Waits,
            Problem::NotStarted,
            Problem::Unresponsive { member: text() },
            Problem::UnresponsiveInUpgrade { member: text() },
            Problem::NotTrusted { member: text() },
            Problem::OtherDaemon { member: text() },
            Problem::DiskFull { member: text() },
            Problem::DiskNearlyFull { member: text(), free: text() },
            Problem::Upgrade { waits: text() },
            Problem::FewVoters { voters: 1 },
            Problem::Behind { entries: 20_000 },
            Problem::Check { name: text(), reason: text() },
            Problem::Job { name: text(), reason: text() },
            Problem::Certificate { name: text(), left: Some(text()) },
            Problem::Certificate { name: text(), left: None },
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
