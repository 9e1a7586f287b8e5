//! The problems that `status` reports, each with its remedy. `doc/troubleshooting.md` explains every message.

/// The kind that says that other problems may be missing.
pub(super) const INCOMPLETE: &str = "incomplete_diagnosis";

/// Something that needs attention. Its message says what is wrong, and what to do.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Problem {
    #[error("{}", no_quorum(unresponsive))]
    NoQuorum { unresponsive: String },
    #[error("Too few voters can write to their disks. Fix the storage on: {members}. The quorum then returns.")]
    NoQuorumOfDisks { members: String },
    #[error(
        "Votes move when members shut down, so this member may not know the last voters. Before you consider a \
         recovery, also start: {members}"
    )]
    PossibleVoters { members: String },
    #[error(
        "Too few voters have data: the database is missing or corrupt on {members}. Follow the disaster recovery \
         guide: stop all daemons, and run on a member that has its data: microctl cluster edit"
    )]
    MajorityWithoutData { members: String },
    #[error(
        "The database of {member} is missing or corrupt: {reason}. No other member can rebuild it. Bootstrap a new \
         cluster from a backup: microctl init NAME ADDRESS --bootstrap --restore FILE"
    )]
    Damaged { member: String, reason: String },
    #[error(
        "The database of {member} is missing or corrupt: {reason}. It is rebuilt once a majority of the voters runs \
         with their data. If that cannot happen, follow the disaster recovery guide: run microctl cluster edit on a \
         member that has its data, or bootstrap a new cluster from a backup."
    )]
    AwaitsRebuild { member: String, reason: String },
    #[error("The database of {member} is missing or corrupt: {reason}. Its rebuild has to wait: {obstacle}")]
    Corrupt { member: String, reason: String, obstacle: String },
    #[error("{member} is being rebuilt. If this lasts, run there for the cause: microctl status")]
    Rebuilding { member: String },
    #[error("{member} cannot {failure}. Fix that; it keeps trying.")]
    Storage { member: String, failure: String },
    /// The other members have a quorum.
    #[error("This member cannot reach the leader. Other members still accept writes.")]
    CutOff,
    #[error(
        "The cluster is running, but its leader joined while this member was down. Start a member that knows both. If \
         none is left, rejoin: run on the leader: microctl cluster remove {member} --force, and here: microctl reset \
         --force, and microctl init with a new token."
    )]
    UnknownLeader { member: String },
    #[error("A test write failed on every reachable member: {reason}. Check the leader's log.")]
    NoWrites { reason: String },
    #[error("A test write through {members} failed: {reason}. Check the log there.")]
    Unconfirmed { members: String, reason: String },
    #[error(
        "{from} cannot reach {to}, which is running. Check the network and firewalls between them. You do not need to \
         remove a member."
    )]
    Link { from: String, to: String },
    /// The leader has not said whether it reaches the member.
    #[error("{member} is unreachable from this member. For advice, run on the leader: microctl status")]
    UnresponsiveHere { member: String },
    #[error("The members differ in {name}: {values}. Restart them with the same value.")]
    Setting { name: String, values: String },
    #[error(
        "Acknowledged writes may be lost: members were rolled back to an older copy. The lost writes are in \
         database.damaged on {member}."
    )]
    Diverged { member: String },
    #[error("The data of {member} has diverged: {reason}. Its rebuild has to wait: {obstacle}")]
    WrongRows { member: String, reason: String, obstacle: String },
    #[error(
        "The last comparison found different data on {members}. If microctl cluster verify does not repair that, \
         decide whose data to keep, and run: microctl cluster repair --from NAME"
    )]
    ReplicasDiffer { members: String },
    #[error("{member} cannot switch to its next certificate: {reason}. Fix or delete server_next.crt there.")]
    Renewal { member: String, reason: String },
    #[error("Too many disks are full. Free disk space on: {full}")]
    TooManyFullDisks { full: String },
    #[error(
        "No voter that can apply the next write has taken over. Give the members below what they need, or move their \
         state directories to larger machines. To abandon the write instead, run: microctl backup --local FILE, and \
         bootstrap a new cluster from that file."
    )]
    NoneApplies,
    #[error("{member} cannot apply a committed write: {reason}. It keeps trying.")]
    Shortage { member: String, reason: String },
    #[error("{member} cannot receive a snapshot: {reason}. Fix that; the transfer is retried.")]
    Snapshot { member: String, reason: String },
    #[error("{member} serves no requests until it has received the database. Wait for the transfer to finish.")]
    Joining { member: String },
    #[error("{member} accepts no writes while it is {operation}. If this lasts, check its log.")]
    MembershipChange { member: String, operation: String },
    #[error("The write-ahead log of {member} has grown to {what}")]
    LargeWal { member: String, what: String },
    #[error("All reachable members are waiting for the upgrade.")]
    NoneServes,
    #[error("A write is holding the write lock: {what}. To cancel it, run: microctl sql --cancel {id}")]
    SlowWrite { what: String, id: String },
    #[error("A member is applying a committed write: {what}. It cannot be cancelled; wait for it to finish.")]
    SlowApply { what: String },
    #[error("{member} serves no requests until the upgrade completes. Use another member.")]
    Waits { member: String },
    #[error("{member} is still starting. Its log shows what it is waiting for.")]
    NotStarted { member: String },
    #[error(
        "{member} is unreachable. Start it, or if it is permanently lost, run: microctl cluster remove {member} --force"
    )]
    Unresponsive { member: String },
    #[error(
        "{member} is unreachable. If it has missed the quorum recovery, never start it without the recovery archive. \
         If it is permanently lost, run: microctl cluster remove {member} --force"
    )]
    UnresponsiveAfterRecovery { member: String },
    #[error("{member} is unreachable. Start it with the new version.")]
    UnresponsiveInUpgrade { member: String },
    #[error(
        "{member} does not trust this member. If all members that it knows were replaced while it was down, it must \
         rejoin: run microctl cluster remove {member} --force, reset it, and join it again. Otherwise check its log."
    )]
    NotTrusted { member: String },
    #[error(
        "Another daemon is using the address of {member}. Run there: microctl cluster readdress IP:PORT. If it is an \
         old copy of {member}, run: microctl cluster remove {member} --force, and join it with an empty state directory."
    )]
    OtherDaemon { member: String },
    #[error("The disk of {member} is full, so it cannot accept writes. Free some disk space.")]
    DiskFull { member: String },
    #[error("The disk of {member} is nearly full: {free} left. Free some disk space.")]
    DiskNearlyFull { member: String, free: String },
    #[error("The disk of {member} is running out of inodes: {free} left. Delete files there; df -i shows the count.")]
    FewInodes { member: String, free: u64 },
    #[error("The upgrade {waits}. For the next step, run: microctl cluster upgrade")]
    Upgrade { waits: String },
    #[error(
        "The cluster has too few voters ({voters}) to tolerate a failure. Run: microctl cluster settings --voters 3"
    )]
    FewVoters { voters: usize },
    #[error("{member} is {entries} log entries behind. Wait for it to catch up, and check its disk.")]
    Behind { member: String, entries: u64 },
    #[error("{member} {lag}. Its clients may have to wait. If this lasts, check the load on its disk and CPU.")]
    Lagging { member: String, lag: String },
    #[error("The health check {name} is failing on {member}: {reason}")]
    Check { member: String, name: String, reason: String },
    #[error("The job {name} is failing: {reason}")]
    Job { name: String, reason: String },
    #[error("The task \"{name}\" is failing on {member}: {reason}")]
    Task { member: String, name: String, reason: String },
    #[error("A late hook for the member {member} is failing: {reason}")]
    Hook { member: String, reason: String },
    #[error("A hook is blocking on {member}: {what}. End the program that it waits for, or restart the daemon.")]
    BlockedHook { member: String, what: String },
    /// `None`: it has expired.
    #[error(
        "The certificate {name} {}. To replace it, see: microctl certificates --help",
        expiry_in_words(left.as_deref())
    )]
    Certificate { name: String, left: Option<String> },
    #[error("The credentials of {users} expire soon or have expired. To issue new ones, see: microctl users --help")]
    Access { users: String },
    #[error("Backups on {member} are failing: {reason}")]
    Backup { member: String, reason: String },
    #[error("Backups to S3 are failing: {reason}")]
    Bucket { reason: String },
    #[error("A failover would change or stop the backups to S3: {reason}. Configure all members alike.")]
    BucketMismatch { reason: String },
    #[error("Backups have disappeared from S3: {reason}.")]
    BucketLoss { reason: String },
    #[error("Another writer has used the S3 prefix: {reason}.")]
    ForeignWriter { reason: String },
    #[error(
        "The log in S3 has a gap: point-in-time recovery is not possible between {since} and {until}. Later times are \
         not affected."
    )]
    Gap { since: String, until: String },
    #[error("New sign-ins with the issuer {name} are failing on {member}: {reason}")]
    Issuer { member: String, name: String, reason: String },
    #[error("{member} is reachable, but its disk is unresponsive. Repair the disk and restart the daemon.")]
    DiskHangs { member: String },
    #[error(
        "{by} cannot reach this member at {address}, although it can reach them. If this machine's address has \
         changed, run: microctl cluster readdress IP:PORT. Otherwise check its firewall."
    )]
    NotReached { by: String, address: String },
    #[error(
        "{member} can reach this member but is unreachable at its own address. Check the address and firewall of \
         {member}. You do not need to remove it."
    )]
    OneWay { member: String },
    #[error("The server {name} is not listening on {member}: {reason}")]
    ClosedServer { member: String, name: String, reason: String },
    #[error("The clock of {member} is out of sync. Enable time synchronization (NTP) there.")]
    Clock { member: String },
    #[error("The certificate {name} cannot be used: {reason}. To replace it, see: microctl certificates --help")]
    UnusableCertificate { name: String, reason: String },
    #[error("{member} has not reported {what}: {reason}. Other problems may be hidden. Check its log.")]
    Incomplete { member: String, what: String, reason: String },
}

/// The order in which `status` lists problems.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rank {
    Outage,
    /// A member cannot keep its replica current.
    Replica,
    SlowWrite,
    Cause,
    /// A problem that one of the above can cause.
    Consequence,
    /// Nothing is failing now.
    Notice,
}

impl Problem {
    /// The label `kind` of the metric `microcluster_problems`. Alerts depend on these values.
    pub fn kind(&self) -> &'static str {
        match self {
            Problem::NoQuorum { .. } | Problem::NoQuorumOfDisks { .. } => "no_quorum",
            Problem::PossibleVoters { .. } => "possible_voters",
            Problem::MajorityWithoutData { .. } => "majority_without_data",
            Problem::Damaged { .. } => "damaged",
            Problem::AwaitsRebuild { .. } => "awaits_rebuild",
            Problem::Corrupt { .. } => "corrupt",
            Problem::Rebuilding { .. } => "rebuilding",
            Problem::Storage { .. } => "storage",
            Problem::CutOff => "cut_off",
            Problem::UnknownLeader { .. } => "unknown_leader",
            Problem::NoWrites { .. } => "no_writes",
            Problem::Unconfirmed { .. } => "unconfirmed",
            Problem::Link { .. } => "link",
            Problem::UnresponsiveHere { .. } => "unresponsive_here",
            Problem::Setting { .. } => "setting",
            Problem::Diverged { .. } => "diverged",
            Problem::WrongRows { .. } | Problem::ReplicasDiffer { .. } => "replicas_differ",
            Problem::Renewal { .. } => "renewal",
            Problem::TooManyFullDisks { .. } => "too_many_full_disks",
            Problem::NoneApplies => "none_applies",
            Problem::Shortage { .. } => "shortage",
            Problem::Snapshot { .. } => "snapshot",
            Problem::Joining { .. } => "joining",
            Problem::MembershipChange { .. } => "membership_change",
            Problem::LargeWal { .. } => "large_wal",
            Problem::NoneServes => "none_serves",
            Problem::SlowWrite { .. } => "slow_write",
            Problem::SlowApply { .. } => "slow_apply",
            Problem::Waits { .. } => "waits",
            Problem::NotStarted { .. } => "not_started",
            Problem::Unresponsive { .. } => "unresponsive",
            Problem::UnresponsiveAfterRecovery { .. } => "unresponsive_after_recovery",
            Problem::UnresponsiveInUpgrade { .. } => "unresponsive_in_upgrade",
            Problem::NotTrusted { .. } => "not_trusted",
            Problem::OtherDaemon { .. } => "other_daemon",
            Problem::DiskFull { .. } => "disk_full",
            Problem::DiskNearlyFull { .. } | Problem::FewInodes { .. } => "disk_nearly_full",
            Problem::Upgrade { .. } => "upgrade",
            Problem::FewVoters { .. } => "few_voters",
            Problem::Behind { .. } => "behind",
            Problem::Lagging { .. } => "lagging",
            Problem::Check { .. } => "check",
            Problem::Job { .. } => "job",
            Problem::Task { .. } => "task",
            Problem::Hook { .. } => "hook",
            Problem::BlockedHook { .. } => "blocked_hook",
            Problem::Certificate { .. } => "certificate",
            Problem::Access { .. } => "access",
            Problem::Backup { .. } => "backup",
            Problem::Bucket { .. } => "bucket",
            Problem::BucketMismatch { .. } => "bucket_mismatch",
            Problem::BucketLoss { .. } => "bucket_loss",
            Problem::ForeignWriter { .. } => "foreign_writer",
            Problem::Gap { .. } => "gap",
            Problem::Issuer { .. } => "issuer",
            Problem::DiskHangs { .. } => "disk_hangs",
            Problem::NotReached { .. } => "not_reached",
            Problem::OneWay { .. } => "one_way",
            Problem::ClosedServer { .. } => "closed_server",
            Problem::Clock { .. } => "clock",
            Problem::UnusableCertificate { .. } => "unusable_certificate",
            Problem::Incomplete { .. } => INCOMPLETE,
        }
    }

    pub(super) fn corrupt(member: String, reason: String, obstacle: Option<String>) -> Problem {
        let obstacle = obstacle.unwrap_or_else(|| "the leader has not agreed yet".to_owned());
        Problem::Corrupt { member, reason, obstacle }
    }

    pub(super) fn rank(&self) -> Rank {
        match self {
            _ if self.stops_writes() => Rank::Outage,
            Problem::PossibleVoters { .. } => Rank::Outage,
            Problem::Corrupt { .. }
            | Problem::WrongRows { .. }
            | Problem::ReplicasDiffer { .. }
            | Problem::Rebuilding { .. }
            | Problem::Shortage { .. }
            | Problem::DiskFull { .. }
            | Problem::Snapshot { .. } => Rank::Replica,
            Problem::SlowWrite { .. } | Problem::SlowApply { .. } => Rank::SlowWrite,
            Problem::Unconfirmed { .. }
            | Problem::Lagging { .. }
            | Problem::Behind { .. }
            | Problem::Waits { .. }
            | Problem::NotStarted { .. }
            | Problem::FewVoters { .. }
            | Problem::LargeWal { .. }
            | Problem::Check { .. }
            | Problem::Job { .. }
            | Problem::Task { .. }
            | Problem::Hook { .. }
            | Problem::Backup { .. }
            | Problem::Incomplete { .. } => Rank::Consequence,
            Problem::DiskNearlyFull { .. }
            | Problem::FewInodes { free: 1.., .. }
            | Problem::Certificate { left: Some(_), .. }
            | Problem::Access { .. }
            | Problem::BucketMismatch { .. }
            | Problem::Gap { .. } => Rank::Notice,
            _ => Rank::Cause,
        }
    }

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
                | Problem::NoQuorumOfDisks { .. }
                | Problem::MajorityWithoutData { .. }
                | Problem::Damaged { .. }
                | Problem::CutOff
                | Problem::UnknownLeader { .. }
                | Problem::NoWrites { .. }
                | Problem::NotReached { .. }
                | Problem::TooManyFullDisks { .. }
                | Problem::NoneApplies
                | Problem::NoneServes
        )
    }
}

fn no_quorum(unresponsive: &str) -> String {
    match unresponsive {
        "" => "This member cannot reach a majority of the voters. Check the other members and the network.".to_owned(),
        _ => format!("Too few voters are reachable. Start the daemons on: {unresponsive}"),
    }
}

fn expiry_in_words(left: Option<&str>) -> String {
    left.map_or_else(|| "has expired".to_owned(), |left| format!("expires in {left}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each problem, with an ellipsis where names and numbers stand.
    fn all() -> Vec<Problem> {
        let text = || "…".to_owned();
        vec![
            Problem::NoQuorum { unresponsive: String::new() },
            Problem::NoQuorum { unresponsive: text() },
            Problem::NoQuorumOfDisks { members: text() },
            Problem::MajorityWithoutData { members: text() },
            Problem::Damaged { member: text(), reason: text() },
            Problem::AwaitsRebuild { member: text(), reason: text() },
            Problem::Corrupt { member: text(), reason: text(), obstacle: text() },
            Problem::Rebuilding { member: text() },
            Problem::Storage { member: text(), failure: "write its Raft log: …".to_owned() },
            Problem::PossibleVoters { members: text() },
            Problem::CutOff,
            Problem::UnknownLeader { member: text() },
            Problem::NoWrites { reason: text() },
            Problem::Unconfirmed { members: text(), reason: text() },
            Problem::Link { from: text(), to: text() },
            Problem::UnresponsiveHere { member: text() },
            Problem::Setting { name: text(), values: text() },
            Problem::Diverged { member: text() },
            Problem::WrongRows { member: text(), reason: text(), obstacle: text() },
            Problem::ReplicasDiffer { members: text() },
            Problem::Renewal { member: text(), reason: text() },
            Problem::TooManyFullDisks { full: text() },
            Problem::NoneApplies,
            Problem::Shortage { member: text(), reason: text() },
            Problem::Snapshot { member: text(), reason: text() },
            Problem::Joining { member: text() },
            Problem::MembershipChange { member: text(), operation: text() },
            Problem::LargeWal { member: text(), what: text() },
            Problem::NoneServes,
            Problem::SlowWrite { what: text(), id: text() },
            Problem::SlowApply { what: text() },
            Problem::Waits { member: text() },
            Problem::NotStarted { member: text() },
            Problem::Unresponsive { member: text() },
            Problem::UnresponsiveAfterRecovery { member: text() },
            Problem::UnresponsiveInUpgrade { member: text() },
            Problem::NotTrusted { member: text() },
            Problem::OtherDaemon { member: text() },
            Problem::DiskFull { member: text() },
            Problem::DiskNearlyFull { member: text(), free: text() },
            Problem::FewInodes { member: text(), free: 12 },
            Problem::Upgrade { waits: "waits for …".to_owned() },
            Problem::FewVoters { voters: 1 },
            Problem::Behind { member: text(), entries: 20_000 },
            Problem::Lagging { member: text(), lag: "is busy applying a long write".to_owned() },
            Problem::Check { member: text(), name: text(), reason: text() },
            Problem::Job { name: text(), reason: text() },
            Problem::Task { member: text(), name: text(), reason: text() },
            Problem::BlockedHook { member: text(), what: text() },
            Problem::Hook { member: text(), reason: text() },
            Problem::Certificate { name: text(), left: Some(text()) },
            Problem::Certificate { name: text(), left: None },
            Problem::Access { users: text() },
            Problem::Backup { member: text(), reason: text() },
            Problem::Bucket { reason: text() },
            Problem::BucketMismatch { reason: text() },
            Problem::BucketLoss { reason: text() },
            Problem::ForeignWriter { reason: text() },
            Problem::Gap { since: text(), until: text() },
            Problem::Issuer { member: text(), name: text(), reason: text() },
            Problem::DiskHangs { member: text() },
            Problem::NotReached { by: text(), address: text() },
            Problem::OneWay { member: text() },
            Problem::ClosedServer { member: text(), name: text(), reason: text() },
            Problem::Clock { member: text() },
            Problem::UnusableCertificate { name: text(), reason: text() },
            Problem::Incomplete { member: text(), what: text(), reason: text() },
        ]
    }

    #[test]
    fn the_handbook_has_every_message_with_its_kind() {
        let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../doc/troubleshooting.md");
        let page = std::fs::read_to_string(page).unwrap();
        let page = page.split_whitespace().collect::<Vec<_>>().join(" ");
        let missing: Vec<_> =
            all().iter().map(|it| format!("`{it}` (**{}**)", it.kind())).filter(|text| !page.contains(text)).collect();
        assert!(missing.is_empty(), "{missing:#?}");
    }
}
