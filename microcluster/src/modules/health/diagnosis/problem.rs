//! The problems that `status` reports, each declared once. `declaration.rs` explains the properties, and
//! `doc/troubleshooting.md` every message.
//!
//! `explained_by` names the faults that replace a problem. Whether a kind is detected at all is decided where it is
//! created, in `findings.rs`, `member.rs` and `probes.rs`. `microctl status` also prints warnings that are
//! plain text and not problems, such as about the members' different settings (`cli/status.rs`).
//!
//! No problem advises a recovery from quorum loss: `lost_quorum.rs` decides that.
//!
//! `next_step` is empty where the message itself has the remedy or the reason to remove, or nothing can be done.

use super::declaration::{Declaration, Explanation, Outage, Rank, Severity, Topic, Writes, declare_problems};

/// The kind that says that other problems may be missing.
pub(super) const INCOMPLETE: &str = "incomplete_diagnosis";
/// How to stop one side of a recovery.
const SAVE_AND_STOP: &str = "To save the data and stop, run microctl backup --local FILE and then microctl shutdown";

declare_problems! {
    TwoClusters { recovered: String, recovery: String, old: String, stop: String } => {
        label: "two_clusters", severity: Error, rank: Rank::Split, writes: Continue, topic: Cluster, explained_by: [],
        message: (
            "Two clusters accept writes: {recovered} after a quorum recovery {recovery}, and {old} without that \
             recovery."
        ),
        next_step: (
            "First stop the clients of {stop}, because a backup lacks later writes. {SAVE_AND_STOP} on each of: \
             {stop}. Keep their state directories, and do not start them again."
        ),
    }
    /// The other side of a recovery has a quorum, and this one has none.
    Superseded { others: String, recovery: String, members: String } => {
        label: "other_side", severity: Error, rank: Rank::Outage, writes: Stop(Isolation), topic: Cluster,
        explained_by: [],
        message: ("The cluster continues with {others}, on the other side of a quorum recovery {recovery}."),
        next_step: (
            "Unless that is a test copy, start no member of this side. {SAVE_AND_STOP} on each of: {members}."
        ),
    }
    /// Neither side has a quorum, and the other one takes precedence.
    MissedRecovery { others: String, recovery: String } => {
        label: "other_side", severity: Error, rank: Rank::Outage, writes: Stop(Isolation), topic: Cluster,
        explained_by: [],
        message: ("The cluster has continued with {others}, on the other side of a quorum recovery {recovery}."),
        next_step: (
            "Start that side if it is down, and run microctl status there. Start no member of this side, unless that \
             one is permanently lost or a test copy."
        ),
    }
    StrayMember { member: String } => {
        label: "other_side", severity: Error, rank: Rank::Cause, writes: Continue, topic: Cluster, explained_by: [],
        message: ("A daemon without a quorum runs on the other side of a quorum recovery."),
        next_step: ("Start no member of that side. {SAVE_AND_STOP} on: {member}."),
    }
    StoppedStray { member: String } => {
        label: "other_side", severity: Error, rank: Rank::Cause, writes: Continue, topic: Cluster, explained_by: [],
        message: ("{member} is unreachable, and was on the other side of a quorum recovery."),
        next_step: (
            "Never start it with that state, which may have writes that this side lacks. Keep a copy of its state \
             directory, and run: microctl cluster remove {member} --force"
        ),
    }
    VotersLackArchive { members: String } => {
        label: "no_quorum", severity: Error, rank: Rank::Outage, writes: Stop(Voters), topic: Cluster, explained_by: [],
        message: ("Too few voters are reachable, and some may have missed the quorum recovery."),
        next_step: (
            "Never start them without the recovery archive. Copy recovery_db.tar.gz from the recovered member into \
             their state directories, and only then start or restart: {members}"
        ),
    }
    NoQuorum { unresponsive: String } => {
        label: "no_quorum", severity: Error, rank: Rank::Outage, writes: Stop(Voters), topic: Cluster, explained_by: [],
        message: ("{}", match unresponsive.as_str() {
            "" => "This member cannot reach a majority of the voters.",
            _ => "Too few voters are reachable.",
        }),
        next_step: ("{}{unresponsive}", match unresponsive.as_str() {
            "" => "Check the other members and the network.",
            _ => "Start the daemons on: ",
        }),
    }
    NoQuorumOfDisks { members: String } => {
        label: "no_quorum", severity: Error, rank: Rank::Outage, writes: Stop(Disks), topic: Cluster, explained_by: [],
        message: ("Too few voters can write to their disks."),
        next_step: ("Fix the storage on: {members}. The quorum then returns."),
    }
    PossibleVoters { members: String } => {
        label: "possible_voters", severity: Error, rank: Rank::Outage, writes: Continue, topic: Cluster,
        explained_by: [],
        message: ("Votes move when members shut down, so this member may not know the last voters."),
        next_step: ("Before you consider a recovery, also start: {members}"),
    }
    MajorityWithoutData { members: String } => {
        label: "majority_without_data", severity: Error, rank: Rank::Outage, writes: Stop(Voters), topic: Cluster,
        explained_by: [],
        message: ("Too few voters have data: the database is missing or corrupt on {members}."),
        next_step: ("Unless their files can be brought back, follow the disaster recovery guide."),
    }
    Damaged { member: String, reason: String } => {
        label: "damaged", severity: Error, rank: Rank::Outage, writes: Stop(OnlyDatabase), topic: Cluster,
        explained_by: [],
        message: ("The database of {member} is missing or corrupt: {reason}. No other member can rebuild it."),
        next_step: ("Bootstrap a new cluster from a backup: microctl init NAME ADDRESS --bootstrap --restore FILE"),
    }
    AwaitsRebuild { member: String, reason: String } => {
        label: "awaits_rebuild", severity: Error, rank: Rank::Cause, writes: Continue, topic: Cluster, explained_by: [],
        message: ("The database of {member} is missing or corrupt: {reason}."),
        next_step: (
            "It is rebuilt once a majority of the voters runs with their data. If that cannot happen, run \
             microctl status on a member that has its data. If there is none, bootstrap a new cluster from a backup."
        ),
    }
    Corrupt { member: String, reason: String, obstacle: String } => {
        label: "corrupt", severity: Error, rank: Rank::Replica, writes: Continue, topic: Cluster, explained_by: [],
        message: ("The database of {member} is missing or corrupt: {reason}."),
        next_step: ("Its rebuild has to wait: {obstacle}"),
    }
    Rebuilding { member: String } => {
        label: "rebuilding", severity: Error, rank: Rank::Replica, writes: Continue, topic: Cluster, explained_by: [],
        message: ("{member} is being rebuilt."),
        next_step: ("If this lasts, run there for the cause: microctl status"),
    }
    Storage { member: String, failure: String } => {
        label: "storage", severity: Error, rank: Rank::Cause, writes: Continue, topic: Cluster,
        explained_by: [Impairment],
        message: ("{member} cannot {failure}."),
        next_step: ("Fix that; it keeps trying."),
    }
    /// The other members have a quorum.
    CutOff => {
        label: "cut_off", severity: Error, rank: Rank::Outage, writes: Stop(Isolation), topic: Cluster,
        explained_by: [],
        message: ("This member cannot reach the leader. Other members still accept writes."),
        next_step: (""),
    }
    UnknownLeader { member: String } => {
        label: "unknown_leader", severity: Error, rank: Rank::Outage, writes: Stop(Isolation), topic: Cluster,
        explained_by: [],
        message: ("The cluster is running, but its leader joined while this member was down."),
        next_step: (
            "Start a member that knows both. If none is left, rejoin: run on the leader: microctl cluster remove \
             {member} --force, and here: microctl reset --force, and microctl init with a new token."
        ),
    }
    NoWrites { reason: String } => {
        label: "no_writes", severity: Error, rank: Rank::Outage, writes: Stop(Other), topic: Cluster, explained_by: [],
        message: ("A test write failed on every reachable member: {reason}."),
        next_step: ("Check the leader's log."),
    }
    Unconfirmed { members: String, reason: String } => {
        label: "unconfirmed", severity: Error, rank: Rank::Consequence, writes: Continue, topic: Cluster,
        explained_by: [],
        message: ("A test write through {members} failed: {reason}."),
        next_step: ("Check the log there."),
    }
    Link { from: String, to: String } => {
        label: "link", severity: Error, rank: Rank::Cause, writes: Continue, topic: Cluster, explained_by: [],
        message: ("{from} cannot reach {to}, which is running."),
        next_step: ("Check the network and firewalls between them. You do not need to remove a member."),
    }
    /// The leader has not said whether it reaches the member.
    UnresponsiveHere { member: String } => {
        label: "unresponsive_here", severity: Error, rank: Rank::Cause, writes: Continue, topic: Cluster,
        explained_by: [],
        message: ("{member} is unreachable from this member."),
        next_step: ("For advice, run on the leader: microctl status"),
    }
    Setting { name: String, values: String } => {
        label: "setting", severity: Error, rank: Rank::Cause, writes: Continue, topic: Cluster, explained_by: [],
        message: ("The members differ in {name}: {values}."),
        next_step: ("Restart them with the same value."),
    }
    RejectedSetting { member: String, reason: String } => {
        label: "setting", severity: Error, rank: Rank::Cause, writes: Continue, topic: Cluster, explained_by: [],
        message: ("{member} has rejected a setting: {reason}."),
        next_step: ("Then restart it."),
    }
    LogDiverged { member: String } => {
        label: "diverged", severity: Error, rank: Rank::Cause, writes: Continue, topic: Cluster, explained_by: [],
        message: ("Acknowledged writes may be lost: members were rolled back to an older copy."),
        next_step: (
            "The lost writes are in database.damaged on {member}. To get the rows as an SQLite file, run in its parent \
             directory: microctl backup fetch database.damaged FILE"
        ),
    }
    WrongRows { member: String, reason: String, obstacle: String } => {
        label: "replicas_differ", severity: Error, rank: Rank::Replica, writes: Continue, topic: Cluster,
        explained_by: [],
        message: ("The data of {member} has diverged: {reason}."),
        next_step: ("Its rebuild has to wait: {obstacle}"),
    }
    // After the members that are down, because a repair needs all of them.
    ReplicasDiffer { members: String } => {
        label: "replicas_differ", severity: Error, rank: Rank::Consequence, writes: Continue, topic: Cluster,
        explained_by: [],
        message: ("The last comparison found different data on {members}."),
        next_step: (
            "Once the cluster has a quorum, run microctl cluster verify. If it does not repair that, decide whose data \
             to keep, and run: microctl cluster repair --from NAME"
        ),
    }
    Renewal { member: String, reason: String } => {
        label: "renewal", severity: Error, rank: Rank::Cause, writes: Continue, topic: Cluster, explained_by: [],
        message: ("{member} cannot switch to its next certificate: {reason}."),
        next_step: ("Fix or delete server_next.crt there."),
    }
    TooManyFullDisks { full: String } => {
        label: "too_many_full_disks", severity: Error, rank: Rank::Outage, writes: Stop(DiskSpace), topic: Cluster,
        explained_by: [],
        message: ("Too many disks are full."),
        next_step: ("Free disk space on: {full}"),
    }
    NoneApplies => {
        label: "none_applies", severity: Error, rank: Rank::Outage, writes: Stop(Apply), topic: Cluster,
        explained_by: [],
        message: ("No voter that can apply the next write has taken over."),
        next_step: (
            "Give the members below what they need, or move their state directories to larger machines. To abandon the \
             write instead, run: microctl backup --local FILE, and bootstrap a new cluster from that file."
        ),
    }
    /// `absent` names the voters that are down, and safe to start.
    AllWaitForRelease { members: String, reason: String, absent: String } => {
        label: "none_applies", severity: Error, rank: Rank::Outage, writes: Stop(Apply), topic: Cluster,
        explained_by: [],
        message: ("{members} cannot apply a committed write, and must not drop it: {reason}."),
        next_step: (
            "{} the release that wrote the entry on: {members}. As a last resort, drop the writes, which may have been \
             acknowledged: stop all daemons, and run on the one of them with the newest log: microctl cluster edit \
             --skip-entry ENTRIES. Without that option, its error shows the value.",
            start_or_install(absent)
        ),
    }
    WaitsForRelease { member: String, reason: String } => {
        label: "shortage", severity: Error, rank: Rank::Replica, writes: Continue, topic: Cluster,
        explained_by: [Corruption, WaitingReplay],
        message: ("{member} cannot apply a committed write: {reason}."),
        next_step: (
            "It is rebuilt once a voter with correct data has applied that write. If none can, install the release \
             that wrote the entry on: {member}. As a last resort, run: microctl cluster remove {member} --force"
        ),
    }
    Shortage { member: String, reason: String } => {
        label: "shortage", severity: Error, rank: Rank::Replica, writes: Continue, topic: Cluster,
        explained_by: [Corruption],
        message: ("{member} cannot apply a committed write: {reason}."),
        next_step: ("It keeps trying."),
    }
    Snapshot { member: String, reason: String } => {
        label: "snapshot", severity: Error, rank: Rank::Replica, writes: Continue, topic: Cluster, explained_by: [],
        message: ("{member} cannot receive a snapshot: {reason}."),
        next_step: ("Fix that; the transfer is retried."),
    }
    Joining { member: String } => {
        label: "joining", severity: Error, rank: Rank::Cause, writes: Continue, topic: Cluster, explained_by: [],
        message: ("{member} serves no requests until it has received the database."),
        next_step: ("Wait for the transfer to finish."),
    }
    MembershipChange { member: String, procedure: String } => {
        label: "membership_change", severity: Error, rank: Rank::Cause, writes: Continue, topic: Cluster,
        explained_by: [],
        message: ("{member} accepts no writes while it is {procedure}."),
        next_step: ("If this lasts, check its log."),
    }
    LargeWal { member: String, what: String } => {
        label: "large_wal", severity: Error, rank: Rank::Consequence, writes: Continue, topic: Cluster,
        explained_by: [],
        message: ("The write-ahead log of {member} has grown to {what}"),
        next_step: (""),
    }
    NoneServes => {
        label: "none_serves", severity: Error, rank: Rank::Outage, writes: Stop(Upgrade), topic: Cluster,
        explained_by: [],
        message: ("All reachable members are waiting for the upgrade."),
        next_step: (""),
    }
    /// Such a write holds the lock of the whole cluster, so it is reported even on a full disk.
    SlowWrite { what: String, id: String } => {
        label: "slow_write", severity: Error, rank: Rank::SlowWrite, writes: Wait, topic: Cluster,
        explained_by: [Shortage],
        message: ("A write is holding the write lock: {what}."),
        next_step: ("To cancel it, run: microctl sql --cancel {id}"),
    }
    SlowApply { what: String } => {
        label: "slow_apply", severity: Error, rank: Rank::SlowWrite, writes: Wait, topic: Cluster,
        explained_by: [Impairment],
        message: ("A member is applying a committed write: {what}."),
        next_step: ("It cannot be cancelled; wait for it to finish."),
    }
    Waits { member: String } => {
        label: "waits", severity: Error, rank: Rank::Consequence, writes: Continue, topic: Cluster,
        explained_by: [Outage, NoQuorum],
        message: ("{member} serves no requests until the upgrade completes."),
        next_step: ("Use another member."),
    }
    NotStarted { member: String } => {
        label: "not_started", severity: Error, rank: Rank::Consequence, writes: Continue, topic: Cluster,
        explained_by: [Impairment, NoQuorum, Divergence, Upgrade],
        message: ("{member} is still starting."),
        next_step: ("Its log shows what it is waiting for."),
    }
    Unresponsive { member: String } => {
        label: "unresponsive", severity: Error, rank: Rank::Cause, writes: Continue, topic: Cluster,
        explained_by: [WaitingReplay],
        message: ("{member} is unreachable."),
        next_step: ("Start it, or if it is permanently lost, run: microctl cluster remove {member} --force"),
    }
    /// Its daemon may be running, but it does not respond on the Raft transport.
    LeftBehind { member: String } => {
        label: "unresponsive", severity: Error, rank: Rank::Cause, writes: Continue, topic: Cluster,
        explained_by: [WaitingReplay],
        message: ("{member} is unreachable, and an upgrade has skipped it."),
        next_step: (
            "Start it with the new version, or if it is permanently lost, run: microctl cluster remove {member} --force"
        ),
    }
    UnresponsiveAfterRecovery { member: String } => {
        label: "unresponsive_after_recovery", severity: Error, rank: Rank::Cause, writes: Continue, topic: Cluster,
        explained_by: [],
        message: ("{member} is unreachable."),
        next_step: (
            "If it has missed the quorum recovery, never start it without the recovery archive. If it is permanently \
             lost, run: microctl cluster remove {member} --force"
        ),
    }
    JoinerAfterRecovery { member: String } => {
        label: "unresponsive_after_recovery", severity: Error, rank: Rank::Cause, writes: Continue, topic: Cluster,
        explained_by: [],
        message: ("{member} was still joining at the quorum recovery, and cannot load its archive."),
        next_step: ("Run microctl cluster remove {member} --force, and join it again."),
    }
    UnresponsiveInUpgrade { member: String } => {
        label: "unresponsive_in_upgrade", severity: Error, rank: Rank::Cause, writes: Continue, topic: Cluster,
        explained_by: [],
        message: ("{member} is unreachable."),
        next_step: ("Start it with the new version."),
    }
    NotTrusted { member: String } => {
        label: "not_trusted", severity: Error, rank: Rank::Cause, writes: Continue, topic: Cluster, explained_by: [],
        message: ("{member} does not trust this member."),
        next_step: (
            "First run microctl status there. If it has a quorum without this member, this side is an old copy: save \
             it with microctl backup --local, and stop it. If all members that it knows were replaced while it was \
             down, it must rejoin: run microctl cluster remove {member} --force, reset it, and join it again. \
             Otherwise check its log."
        ),
    }
    OtherDaemon { member: String } => {
        label: "other_daemon", severity: Error, rank: Rank::Cause, writes: Continue, topic: Cluster, explained_by: [],
        message: ("Another daemon is using the address of {member}."),
        next_step: (
            "Run there: microctl cluster readdress IP:PORT. If it is an old copy of {member}, run: microctl cluster \
             remove {member} --force, and join it with an empty state directory."
        ),
    }
    DiskFull { member: String } => {
        label: "disk_full", severity: Error, rank: Rank::Replica, writes: Continue, topic: Cluster,
        explained_by: [TooManyFullDisks, Corruption, Shortage],
        message: ("The disk of {member} is full, so it cannot accept writes."),
        next_step: ("Free some disk space."),
    }
    DiskNearlyFull { member: String, free: String } => {
        label: "disk_nearly_full", severity: Error, rank: Rank::Notice, writes: Continue, topic: Cluster,
        explained_by: [Corruption, Shortage],
        message: ("The disk of {member} is nearly full: {free} left."),
        next_step: ("Free some disk space."),
    }
    FewInodes { member: String, free: u64 } => {
        label: "disk_nearly_full", severity: Error, rank: if *free > 0 { Rank::Notice } else { Rank::Cause },
        writes: Continue, topic: Cluster, explained_by: [],
        message: ("The disk of {member} is running out of inodes: {free} left."),
        next_step: ("Delete files there; df -i shows the count."),
    }
    Upgrade { waits: String } => {
        label: "upgrade", severity: Error, rank: Rank::Cause, writes: Continue, topic: Cluster, explained_by: [],
        message: ("The upgrade {waits}."),
        next_step: ("For the next step, run: microctl cluster upgrade"),
    }
    FewVoters { voters: usize } => {
        label: "few_voters", severity: Error, rank: Rank::Consequence, writes: Continue, topic: Cluster,
        explained_by: [],
        message: ("The cluster has too few voters ({voters}) to tolerate a failure."),
        next_step: ("Run: microctl cluster settings --voters 3"),
    }
    Behind { member: String, entries: u64 } => {
        label: "behind", severity: Error, rank: Rank::Consequence, writes: Continue, topic: Cluster,
        explained_by: [Impairment, Lag],
        message: ("{member} is {entries} log entries behind."),
        next_step: ("Wait for it to catch up, and check its disk."),
    }
    Lagging { member: String, lag: String } => {
        label: "lagging", severity: Error, rank: Rank::Consequence, writes: Continue, topic: Cluster,
        explained_by: [Impairment, SlowWrite, StorageError, HungDisk],
        message: ("{member} {lag}. Its clients may have to wait."),
        next_step: ("If this lasts, check the load on its disk and CPU."),
    }
    Check { member: String, name: String, reason: String } => {
        label: "check", severity: Error, rank: Rank::Consequence, writes: Continue, topic: Cluster, explained_by: [],
        message: ("The health check {name} is failing on {member}: {reason}"),
        next_step: (""),
    }
    Job { name: String, reason: String } => {
        label: "job", severity: Error, rank: Rank::Consequence, writes: Continue, topic: Cluster, explained_by: [],
        message: ("The job {name} is failing: {reason}"),
        next_step: (""),
    }
    Task { member: String, name: String, reason: String } => {
        label: "task", severity: Error, rank: Rank::Consequence, writes: Continue, topic: Cluster,
        explained_by: [Outage, NoQuorum, Impairment],
        message: ("The task \"{name}\" is failing on {member}: {reason}"),
        next_step: (""),
    }
    /// A periodic task whose failures harm the cluster only in the long run.
    TaskWarning { member: String, name: String, reason: String } => {
        label: "task_warning", severity: Warning, rank: Rank::Consequence, writes: Continue, topic: Cluster,
        explained_by: [Outage, NoQuorum, Impairment, StorageError, HungDisk, SlowWrite, Lag, Upgrade],
        message: ("The task \"{name}\" keeps failing on {member}: {reason}"),
        next_step: (""),
    }
    Hook { member: String, reason: String } => {
        label: "hook", severity: Error, rank: Rank::Consequence, writes: Continue, topic: Cluster, explained_by: [],
        message: ("A late hook for the member {member} is failing: {reason}"),
        next_step: (""),
    }
    BlockedHook { member: String, what: String } => {
        label: "blocked_hook", severity: Error, rank: Rank::Cause, writes: Continue, topic: Cluster, explained_by: [],
        message: ("A hook is blocking on {member}: {what}."),
        next_step: ("End the program that it waits for, or restart the daemon."),
    }
    /// `None`: it has expired.
    Certificate { name: String, left: Option<String> } => {
        label: "certificate", severity: Error, rank: if left.is_some() { Rank::Notice } else { Rank::Cause },
        writes: Continue, topic: Cluster, explained_by: [],
        message: ("The certificate {name} {}.", expiry_in_words(left.as_deref())),
        next_step: (
            "{}To replace it, see: microctl certificates --help",
            if left.is_some() { "" } else { "Check the clocks first. " }
        ),
    }
    Access { users: String } => {
        label: "access", severity: Error, rank: Rank::Notice, writes: Continue, topic: Cluster, explained_by: [],
        message: ("The credentials of {users} expire soon or have expired."),
        next_step: ("To issue new ones, see: microctl users --help"),
    }
    Backup { member: String, reason: String } => {
        label: "backup", severity: Error, rank: Rank::Consequence, writes: Continue, topic: Backups, explained_by: [],
        message: ("Backups on {member} are failing: {reason}"),
        next_step: (""),
    }
    Bucket { reason: String } => {
        label: "bucket", severity: Error, rank: Rank::Cause, writes: Continue, topic: Backups, explained_by: [Split],
        message: ("Backups to S3 are failing: {reason}"),
        next_step: (""),
    }
    BucketMismatch { reason: String } => {
        label: "bucket_mismatch", severity: Error, rank: Rank::Notice, writes: Continue, topic: Backups,
        explained_by: [],
        message: ("A failover would change or stop the backups to S3: {reason}."),
        next_step: ("Configure all members alike."),
    }
    BucketLoss { reason: String } => {
        label: "bucket_loss", severity: Error, rank: Rank::Cause, writes: Continue, topic: Backups, explained_by: [],
        message: ("Backups have disappeared from S3: {reason}."),
        next_step: (""),
    }
    ForeignWriter { reason: String } => {
        label: "foreign_writer", severity: Error, rank: Rank::Cause, writes: Continue, topic: Backups, explained_by: [],
        message: ("Another writer has used the S3 prefix: {reason}."),
        next_step: (""),
    }
    Gap { since: String, until: String } => {
        label: "gap", severity: Error, rank: Rank::Notice, writes: Continue, topic: Backups, explained_by: [],
        message: (
            "The log in S3 has a gap: point-in-time recovery is not possible between {since} and {until}. Later times \
             are not affected."
        ),
        next_step: (""),
    }
    Issuer { member: String, name: String, reason: String } => {
        label: "issuer", severity: Error, rank: Rank::Cause, writes: Continue, topic: Cluster, explained_by: [],
        message: ("New sign-ins with the issuer {name} are failing on {member}: {reason}"),
        next_step: (""),
    }
    /// A write that fails and is repeated looks like one that hangs, so a storage error explains this.
    DiskHangs { member: String } => {
        label: "disk_hangs", severity: Error, rank: Rank::Cause, writes: Continue, topic: Cluster,
        explained_by: [Impairment, StorageError],
        message: ("{member} is reachable, but its disk is unresponsive."),
        next_step: ("Repair the disk and restart the daemon."),
    }
    NotReached { by: String, address: String } => {
        label: "not_reached", severity: Error, rank: Rank::Outage, writes: Stop(Isolation), topic: Cluster,
        explained_by: [],
        message: ("{by} cannot reach this member at {address}, although it can reach them."),
        next_step: (
            "If this machine's address has changed, run: microctl cluster readdress IP:PORT. Otherwise check its \
             firewall."
        ),
    }
    OneWay { member: String } => {
        label: "one_way", severity: Error, rank: Rank::Cause, writes: Continue, topic: Cluster, explained_by: [],
        message: ("{member} can reach this member but is unreachable at its own address."),
        next_step: ("Check the address and firewall of {member}. You do not need to remove it."),
    }
    ClosedServer { member: String, name: String, reason: String } => {
        label: "closed_server", severity: Error, rank: Rank::Cause, writes: Continue, topic: Cluster, explained_by: [],
        message: ("The server {name} is not listening on {member}: {reason}"),
        next_step: (""),
    }
    Clock { member: String } => {
        label: "clock", severity: Error, rank: Rank::Cause, writes: Continue, topic: Cluster, explained_by: [],
        message: ("The clock of {member} is out of sync."),
        next_step: ("Enable time synchronization (NTP) there. If its clock is right, check those of the others."),
    }
    UnusableCertificate { name: String, reason: String } => {
        label: "unusable_certificate", severity: Error, rank: Rank::Cause, writes: Continue, topic: Cluster,
        explained_by: [],
        message: ("The certificate {name} cannot be used: {reason}."),
        next_step: ("To replace it, see: microctl certificates --help"),
    }
    PrematureCertificate { name: String, reason: String, member: String } => {
        label: "unusable_certificate", severity: Error, rank: Rank::Cause, writes: Continue, topic: Cluster,
        explained_by: [],
        message: ("The certificate {name} cannot be used yet: {reason}."),
        next_step: (
            "Check the clock of {member} first, and enable time synchronization (NTP) there. Only if the clock is \
             right, wait or replace the certificate."
        ),
    }
    Incomplete { member: String, what: String, reason: String } => {
        label: INCOMPLETE, severity: Error, rank: Rank::Consequence, writes: Continue, topic: Cluster, explained_by: [],
        message: ("{member} has not reported {what}: {reason}. Other problems may be hidden."),
        next_step: ("Check its log."),
    }
}

impl Problem {
    /// The label `kind` of the metric `microcluster_problems`. Alerts depend on these values.
    pub fn kind(&self) -> &'static str {
        self.declaration().label
    }

    /// What this problem does to writes.
    pub fn writes(&self) -> Writes {
        self.declaration().writes
    }

    /// Whether writes fail because of this problem.
    pub fn stops_writes(&self) -> bool {
        matches!(self.writes(), Writes::Stop(_))
    }

    /// Whether this cluster may be the one that has to stop.
    pub(super) fn is_split(&self) -> bool {
        matches!(self, Problem::TwoClusters { .. } | Problem::Superseded { .. } | Problem::MissedRecovery { .. })
    }

    /// Whether this problem belongs on the console's Backups page.
    pub fn is_about_backups(&self) -> bool {
        self.declaration().topic == Topic::Backups
    }

    pub(super) fn severity(&self) -> Severity {
        self.declaration().severity
    }

    pub(super) fn rank(&self) -> Rank {
        self.declaration().rank
    }

    pub(super) fn is_explained_by(&self, present: &[Explanation]) -> bool {
        self.declaration().explained_by.iter().any(|explanation| present.contains(explanation))
    }

    pub(super) fn corrupt(member: String, reason: String, obstacle: Option<String>) -> Problem {
        let obstacle = obstacle.unwrap_or_else(|| "the leader has not agreed yet".to_owned());
        Problem::Corrupt { member, reason, obstacle }
    }
}

/// The words before the release that waiting members need. Absent voters come first, because they need no change.
fn start_or_install(absent: &str) -> String {
    if absent.is_empty() {
        return "Install".to_owned();
    }
    format!("First start the absent voters, which may be able to apply it: {absent}. Otherwise install")
}

fn expiry_in_words(left: Option<&str>) -> String {
    left.map_or_else(|| "has expired".to_owned(), |left| format!("expires in {left}"))
}

#[cfg(test)]
mod tests;
