//! The problems that `status` reports, each declared once. `declaration.rs` explains the properties. A test
//! generates `doc/problems.md` from the messages and their `handbook` texts.
//!
//! `explained_by` names the faults that replace a problem. Whether a kind is detected at all is decided where it is
//! created, in `findings.rs`, `member.rs` and `probes.rs`. `microctl status` also prints warnings that are
//! plain text and not problems, such as about the members' different settings (`cli/monitoring/status.rs`).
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
        label: "two_clusters", severity: Error, rank: Rank::Split, writes: Continue, topic: Recovery, explained_by: [],
        message: (
            "Two clusters accept writes: {recovered} after a quorum recovery {recovery}, and {old} without that \
             recovery."
        ),
        next_step: (
            "First stop the clients of {stop}, because a backup lacks later writes. {SAVE_AND_STOP} on each of: \
             {stop}. Keep their state directories, and do not start them again."
        ),
        handbook: "Both sides name the same members to stop. See [Two clusters](disaster-recovery.md#two-clusters).",
    }
    /// The other side of a recovery has a quorum, and this one has none.
    Superseded { others: String, recovery: String, members: String } => {
        label: "other_side", severity: Error, rank: Rank::Outage, writes: Stop(Isolation), topic: Recovery,
        explained_by: [],
        message: ("The cluster continues with {others}, on the other side of a quorum recovery {recovery}."),
        next_step: (
            "Unless that is a test copy, start no member of this side. {SAVE_AND_STOP} on each of: {members}."
        ),
        handbook: "This side has no quorum. If it regained one, two clusters would accept writes.",
    }
    /// Neither side has a quorum, and the other one takes precedence.
    MissedRecovery { others: String, recovery: String } => {
        label: "other_side", severity: Error, rank: Rank::Outage, writes: Stop(Isolation), topic: Recovery,
        explained_by: [],
        message: ("The cluster has continued with {others}, on the other side of a quorum recovery {recovery}."),
        next_step: (
            "Start that side if it is down, and run microctl status there. Start no member of this side, unless that \
             one is permanently lost or a test copy."
        ),
        handbook: "Neither side has a quorum. If both regained one, two clusters would accept writes.",
    }
    StrayMember { member: String } => {
        label: "other_side", severity: Error, rank: Rank::Cause, writes: Continue, topic: Recovery, explained_by: [],
        message: ("A daemon without a quorum runs on the other side of a quorum recovery."),
        next_step: ("Start no member of that side. {SAVE_AND_STOP} on: {member}."),
        handbook: "This side is the working cluster. See [Two clusters](disaster-recovery.md#two-clusters).",
    }
    StoppedStray { member: String } => {
        label: "other_side", severity: Error, rank: Rank::Cause, writes: Continue, topic: Recovery, explained_by: [],
        message: ("{member} is unreachable, and was on the other side of a quorum recovery."),
        next_step: (
            "Never start it with that state, which may have writes that this side lacks. Keep a copy of its state \
             directory, and run: microctl cluster remove {member} --force --keep-rows"
        ),
        handbook: "This side is the working cluster. See [Two clusters](disaster-recovery.md#two-clusters).",
    }
    VotersLackArchive { members: String } => {
        label: "no_quorum", severity: Error, rank: Rank::Outage, writes: Stop(Voters), topic: Recovery,
        explained_by: [],
        message: ("Too few voters are reachable, and some may have missed the quorum recovery."),
        next_step: (
            "Never start them without the recovery archive. Copy recovery_db.tar.gz from the recovered member into \
             their state directories, and only then start or restart: {members}"
        ),
        handbook: "These voters have not responded since the recovery. A member that has already loaded the archive \
            ignores it.",
    }
    NoQuorum { unresponsive: String } => {
        label: "no_quorum", severity: Error, rank: Rank::Outage, writes: Stop(Voters), topic: Quorum, explained_by: [],
        message: ("{}", match unresponsive.as_str() {
            "" => "This member gets no response from a leader, and cannot tell whether the cluster has a quorum.",
            _ => "Too few voters are reachable.",
        }),
        next_step: ("{}{unresponsive}", match unresponsive.as_str() {
            "" => "If this lasts, check the other members and the network.",
            _ => "Start the daemons on: ",
        }),
        handbook: "Meanwhile, `microctl sql --local` reads the member's replica, which may be stale. `status` advises \
            a [recovery](disaster-recovery.md) only if the voters that respond are too few for a quorum. A recovery \
            can lose acknowledged writes.",
    }
    NoQuorumOfDisks { members: String } => {
        label: "no_quorum", severity: Error, rank: Rank::Outage, writes: Stop(Disks), topic: Quorum, explained_by: [],
        message: ("Too few voters can write to their disks."),
        next_step: ("Fix the storage on: {members}. The quorum then returns."),
        handbook: "The members reach each other, and `status` lists their storage errors next. Do not run a recovery: \
            no data is lost.",
    }
    PossibleVoters { members: String } => {
        label: "possible_voters", severity: Error, rank: Rank::Outage, writes: Continue, topic: Quorum,
        explained_by: [],
        message: ("Votes move when members shut down, so this member may not know the last voters."),
        next_step: ("Before you consider a recovery, also start: {members}"),
        handbook: "See [Stop members](membership.md#stop-members).",
    }
    MajorityWithoutData { members: String } => {
        label: "majority_without_data", severity: Error, rank: Rank::Outage, writes: Stop(Voters), topic: Quorum,
        explained_by: [],
        message: ("Too few voters have data: the database is missing or corrupt on {members}."),
        next_step: ("Mount their volumes, or bring their files back. Otherwise follow the disaster recovery guide."),
        handbook: "If a volume is not mounted, mount it and restart the daemon. Otherwise see [Disaster \
            recovery](disaster-recovery.md).",
    }
    Damaged { member: String, reason: String } => {
        label: "damaged", severity: Error, rank: Rank::Outage, writes: Stop(OnlyDatabase), topic: Replicas,
        explained_by: [],
        message: ("The database of {member} is missing or corrupt: {reason}. No other member can rebuild it."),
        next_step: ("Bootstrap a new cluster from a backup: microctl init NAME ADDRESS --bootstrap --restore FILE"),
        handbook: "See [All members are lost](disaster-recovery.md#all-members-are-lost).",
    }
    AwaitsRebuild { member: String, reason: String } => {
        label: "awaits_rebuild", severity: Error, rank: Rank::Cause, writes: Continue, topic: Replicas,
        explained_by: [],
        message: ("The database of {member} is missing or corrupt: {reason}."),
        next_step: (
            "It is rebuilt once a majority of the voters runs with their data. If that cannot happen, run \
             microctl status on a member that has its data. If there is none, bootstrap a new cluster from a backup."
        ),
        handbook: "If a volume is not mounted, mount it and restart the daemon. Otherwise see [Disaster \
            recovery](disaster-recovery.md).",
    }
    Corrupt { member: String, reason: String, obstacle: String } => {
        label: "corrupt", severity: Error, rank: Rank::Replica, writes: Continue, topic: Replicas, explained_by: [],
        message: ("The database of {member} is missing or corrupt: {reason}."),
        next_step: ("Its rebuild has to wait: {obstacle}"),
        handbook: "The end of the message says what the [rebuild](repair.md#rebuilds) needs.",
    }
    Rebuilding { member: String } => {
        label: "rebuilding", severity: Error, rank: Rank::Replica, writes: Continue, topic: Replicas, explained_by: [],
        message: ("{member} is being rebuilt."),
        next_step: ("If this lasts, run there for the cause: microctl status"),
        handbook: "The cluster has agreed to the rebuild, but no transfer is running.",
    }
    Storage { member: String, failure: String } => {
        label: "storage", severity: Error, rank: Rank::Cause, writes: Continue, topic: Disks,
        explained_by: [Impairment],
        message: ("{member} cannot {failure}."),
        next_step: ("Fix that; it keeps trying."),
        handbook: "Once you fix the [storage error](repair.md#storage-errors), the member continues without a restart. \
            The message can also name other work, such as `cannot checkpoint its database` or `cannot write its trust \
            store`.",
    }
    /// The other members have a quorum.
    CutOff => {
        label: "cut_off", severity: Error, rank: Rank::Outage, writes: Stop(Isolation), topic: Members,
        explained_by: [],
        message: ("This member cannot reach the leader. Other members still accept writes."),
        next_step: (""),
        handbook: "Send clients to another member until the link is repaired.",
    }
    UnknownLeader { member: String } => {
        label: "unknown_leader", severity: Error, rank: Rank::Outage, writes: Stop(Isolation), topic: Members,
        explained_by: [],
        message: ("The cluster is running, but its leader joined while this member was down."),
        next_step: (
            "Start a member that has run with both this member and the leader. If none is left, rejoin: run on the \
             leader: microctl cluster remove {member} --force --keep-rows, and here: microctl reset --force, and \
             microctl init with a new token."
        ),
        handbook: "A member learns of new members only from those that it knows. Do not run `cluster edit` on it, \
            which would create a second cluster.",
    }
    NoWrites { reason: String } => {
        label: "no_writes", severity: Error, rank: Rank::Outage, writes: Stop(Other), topic: Quorum, explained_by: [],
        message: ("A test write failed on every reachable member: {reason}."),
        next_step: ("Check the leader's log."),
        handbook: "The writes of clients fail too, or take more than 4 s.",
    }
    Unconfirmed { members: String, reason: String } => {
        label: "unconfirmed", severity: Error, rank: Rank::Consequence, writes: Continue, topic: Quorum,
        explained_by: [],
        message: ("A test write through {members} failed: {reason}."),
        next_step: ("Check the log there."),
        handbook: "The writes of clients through these members fail too, or take more than 4 s.",
    }
    Link { from: String, to: String } => {
        label: "link", severity: Error, rank: Rank::Cause, writes: Continue, topic: Members, explained_by: [],
        message: ("{from} cannot reach {to}, which is running."),
        next_step: ("Check the network and firewalls between them. You do not need to remove a member."),
        handbook: "Other members reach it. `microctl status --details` shows all links.",
    }
    /// The leader has not said whether it reaches the member.
    UnresponsiveHere { member: String } => {
        label: "unresponsive_here", severity: Error, rank: Rank::Cause, writes: Continue, topic: Members,
        explained_by: [],
        message: ("{member} is unreachable from this member."),
        next_step: ("For advice, run on the leader: microctl status"),
        handbook: "The leader did not say whether it reaches that member.",
    }
    Setting { name: String, values: String } => {
        label: "setting", severity: Error, rank: Rank::Cause, writes: Continue, topic: Members, explained_by: [],
        message: ("The members differ in {name}: {values}."),
        next_step: ("Restart them with the same value."),
        handbook: "Requests succeed or fail depending on the member. The members compare `--issuers`, `--kinds`, \
            `--backup-*` and each `Builder::uniform_setting`. An issuer is shown with a digest of its rules.",
    }
    RejectedSetting { member: String, reason: String } => {
        label: "setting", severity: Error, rank: Rank::Cause, writes: Continue, topic: Members, explained_by: [],
        message: ("{member} has rejected a setting: {reason}."),
        next_step: ("Then restart it."),
        handbook: "The setting is unsafe or ambiguous. The member runs without it, and denies any access that depends \
            on it. A daemon that has no cluster yet exits instead.",
    }
    LogDiverged { member: String } => {
        label: "diverged", severity: Error, rank: Rank::Cause, writes: Continue, topic: Replicas, explained_by: [],
        message: ("Acknowledged writes may be lost: members were rolled back to an older copy."),
        next_step: (
            "The lost writes are in database.damaged on {member}, or in database.damaged.ID after another rebuild. To \
             get the rows as an SQLite file, run in its parent directory: microctl backup fetch database.damaged FILE"
        ),
        handbook: "A majority continued from [disk snapshots](backup.md#disk-snapshots). The named member had newer \
            writes, and was rebuilt. The message clears after a day. Despite the name of its kind, it does not report \
            diverged replicas: those have the kind `replicas_differ`.",
    }
    WrongRows { member: String, reason: String, obstacle: String } => {
        label: "replicas_differ", severity: Error, rank: Rank::Replica, writes: Continue, topic: Replicas,
        explained_by: [],
        message: ("The data of {member} has diverged: {reason}."),
        next_step: ("Its rebuild has to wait: {obstacle}"),
        handbook: "See [Diverged replicas](repair.md#diverged-replicas).",
    }
    // After the members that are down, because a repair needs all of them.
    ReplicasDiffer { members: String } => {
        label: "replicas_differ", severity: Error, rank: Rank::Consequence, writes: Continue, topic: Replicas,
        explained_by: [],
        message: ("The last comparison found different data on {members}."),
        next_step: (
            "Once the cluster has a quorum, run microctl cluster verify. If it does not repair that, decide whose data \
             to keep, and run: microctl cluster repair --from NAME"
        ),
        handbook: "See [Choose the correct member](repair.md#choose-the-correct-member).",
    }
    Renewal { member: String, reason: String } => {
        label: "renewal", severity: Error, rank: Rank::Cause, writes: Continue, topic: Access, explained_by: [],
        message: ("{member} cannot switch to its next certificate: {reason}."),
        next_step: ("Fix or delete server_next.crt there."),
        handbook: "The member keeps its current certificate, and reads the files again every ten seconds.",
    }
    TooManyFullDisks { full: String } => {
        label: "too_many_full_disks", severity: Error, rank: Rank::Outage, writes: Stop(DiskSpace), topic: Disks,
        explained_by: [],
        message: ("Too many disks are full."),
        next_step: ("Free disk space on: {full}"),
        handbook: "See [Full disks](repair.md#full-disks).",
    }
    NoneApplies => {
        label: "none_applies", severity: Error, rank: Rank::Outage, writes: Stop(Apply), topic: Disks, explained_by: [],
        message: ("No voter that can apply the next write has taken over."),
        next_step: (
            "Give the members below what they need, or move their state directories to larger machines. To abandon the \
             write instead, run: microctl backup --local FILE, and bootstrap a new cluster from that file."
        ),
        handbook: "See [A member cannot apply a write](repair.md#a-member-cannot-apply-a-write).",
    }
    /// `absent` names the voters that are down, and safe to start.
    AllWaitForRelease { members: String, reason: String, absent: String } => {
        label: "none_applies", severity: Error, rank: Rank::Outage, writes: Stop(Apply), topic: Replicas,
        explained_by: [],
        message: ("{members} cannot apply a committed write, and must not drop it: {reason}."),
        next_step: (
            "{} the release that wrote the entry on: {members}. As a last resort, drop the writes, which may have been \
             acknowledged: stop all daemons, and run on the one of them with the newest log: microctl cluster edit \
             --skip-entry ENTRIES. Without that option, its error shows the value.",
            start_or_install(absent)
        ),
        handbook: "These members have [started with the wrong release](repair.md#a-start-with-the-wrong-release).",
    }
    WaitsForRelease { member: String, reason: String } => {
        label: "shortage", severity: Error, rank: Rank::Replica, writes: Continue, topic: Replicas,
        explained_by: [Corruption, WaitingReplay],
        message: ("{member} cannot apply a committed write: {reason}."),
        next_step: (
            "It is rebuilt once a voter with correct data has applied that write. If none can, install the release \
             that wrote the entry on: {member}. As a last resort, run: microctl cluster remove {member} --force \
             --keep-rows"
        ),
        handbook: "The member has [started with the wrong release](repair.md#a-start-with-the-wrong-release).",
    }
    Shortage { member: String, reason: String } => {
        label: "shortage", severity: Error, rank: Rank::Replica, writes: Continue, topic: Disks,
        explained_by: [Corruption],
        message: ("{member} cannot apply a committed write: {reason}."),
        next_step: ("It keeps trying."),
        handbook: "If another voter is healthy, it takes over within seconds.",
    }
    Snapshot { member: String, reason: String } => {
        label: "snapshot", severity: Error, rank: Rank::Replica, writes: Continue, topic: Replicas, explained_by: [],
        message: ("{member} cannot receive a snapshot: {reason}."),
        next_step: ("Fix that; the transfer is retried."),
        handbook: "The receiver needs [disk space](repair.md#disk-space) for a copy.",
    }
    Joining { member: String } => {
        label: "joining", severity: Error, rank: Rank::Cause, writes: Continue, topic: Replicas, explained_by: [],
        message: ("{member} serves no requests until it has received the database."),
        next_step: ("Wait for the transfer to finish."),
        handbook: "The member is joining or being rebuilt. The last lines of `status` show the progress.",
    }
    MembershipChange { member: String, procedure: String } => {
        label: "membership_change", severity: Error, rank: Rank::Cause, writes: Continue, topic: Members,
        explained_by: [],
        message: ("{member} accepts no writes while it is {procedure}."),
        next_step: ("If this lasts, check its log."),
        handbook: "The member is joining or being removed, and may be waiting for a [hook](hooks.md).",
    }
    LargeWal { member: String, what: String } => {
        label: "large_wal", severity: Error, rank: Rank::Consequence, writes: Continue, topic: Disks, explained_by: [],
        message: ("The write-ahead log of {member} has grown to {what}"),
        next_step: (""),
        handbook: "The message names the operation that keeps the log from shrinking. If it is a read, cancel it, or \
            wait until the member stops it at [the limit](repair.md#the-write-ahead-log).",
    }
    NoneServes => {
        label: "none_serves", severity: Error, rank: Rank::Outage, writes: Stop(Upgrade), topic: Upgrades,
        explained_by: [],
        message: ("All reachable members are waiting for the upgrade."),
        next_step: (""),
        handbook: "Upgrade the remaining members. While a migration is failing, SQL still works, so you can fix the \
            rows.",
    }
    /// Such a write holds the lock of the whole cluster, so it is reported even on a full disk.
    SlowWrite { what: String, id: String } => {
        label: "slow_write", severity: Error, rank: Rank::SlowWrite, writes: Wait, topic: Slowness,
        explained_by: [Shortage],
        message: ("A write is holding the write lock: {what}."),
        next_step: ("To cancel it, run: microctl sql --cancel {id}"),
        handbook: "All other writes wait until it finishes or reaches [its deadline](database.md#timeouts). A missing \
            index is a common cause.",
    }
    SlowApply { what: String } => {
        label: "slow_apply", severity: Error, rank: Rank::SlowWrite, writes: Wait, topic: Slowness,
        explained_by: [Impairment],
        message: ("A member is applying a committed write: {what}."),
        next_step: ("It cannot be cancelled; wait for it to finish."),
        handbook: "A restart only makes the member apply it again from the start.",
    }
    Waits { member: String } => {
        label: "waits", severity: Error, rank: Rank::Consequence, writes: Continue, topic: Upgrades,
        explained_by: [Outage, NoQuorum],
        message: ("{member} serves no requests until the upgrade completes."),
        next_step: ("Use another member."),
        handbook: "The new version does not [serve the old schema](migrations.md#serve-during-an-upgrade). Upgrade the \
            remaining members.",
    }
    NotStarted { member: String } => {
        label: "not_started", severity: Error, rank: Rank::Consequence, writes: Continue, topic: Application,
        explained_by: [Impairment, NoQuorum, Divergence, Upgrade],
        message: ("{member} is still starting."),
        next_step: ("Its log shows what it is waiting for."),
        handbook: "Usually one of the application's hooks is still running.",
    }
    Unresponsive { member: String } => {
        label: "unresponsive", severity: Error, rank: Rank::Cause, writes: Continue, topic: Members,
        explained_by: [WaitingReplay],
        message: ("{member} is unreachable."),
        next_step: ("Start it, or if it is permanently lost, run: microctl cluster remove {member} --force"),
        handbook: "See [A member is UNREACHABLE](troubleshooting.md#a-member-is-unreachable).",
    }
    /// Its daemon may be running, but it does not respond on the Raft transport.
    LeftBehind { member: String } => {
        label: "unresponsive", severity: Error, rank: Rank::Cause, writes: Continue, topic: Upgrades,
        explained_by: [WaitingReplay],
        message: ("{member} is unreachable, and an upgrade has skipped it."),
        next_step: (
            "Start it with the new version, or if it is permanently lost, run: microctl cluster remove {member} --force"
        ),
        handbook: "A skipped member counts as unreachable even while its old version runs.",
    }
    UnresponsiveAfterRecovery { member: String } => {
        label: "unresponsive_after_recovery", severity: Error, rank: Rank::Cause, writes: Continue, topic: Recovery,
        explained_by: [],
        message: ("{member} is unreachable."),
        next_step: (
            "If it has missed the quorum recovery, never start it without the recovery archive. If it is permanently \
             lost, run: microctl cluster remove {member} --force"
        ),
        handbook: "Members that missed a [recovery](disaster-recovery.md) can form a second cluster. This one has not \
            responded since. If it has loaded the archive, start it as usual.",
    }
    JoinerAfterRecovery { member: String } => {
        label: "unresponsive_after_recovery", severity: Error, rank: Rank::Cause, writes: Continue, topic: Recovery,
        explained_by: [],
        message: ("{member} was still joining at the quorum recovery, and cannot load its archive."),
        next_step: ("Run microctl cluster remove {member} --force --keep-rows, and join it again."),
        handbook: "Start its daemon without the archive. It abandons the old join, and then accepts `microctl init`.",
    }
    UnresponsiveInUpgrade { member: String } => {
        label: "unresponsive_in_upgrade", severity: Error, rank: Rank::Cause, writes: Continue, topic: Upgrades,
        explained_by: [],
        message: ("{member} is unreachable."),
        next_step: ("Start it with the new version."),
        handbook: "The member is down during a [rolling upgrade](upgrades.md).",
    }
    NotTrusted { member: String } => {
        label: "not_trusted", severity: Error, rank: Rank::Cause, writes: Continue, topic: Members, explained_by: [],
        message: ("{member} does not trust this member."),
        next_step: (
            "First run microctl status there. If it has a quorum without this member, there are two clusters, and \
             either can be the old copy: compare their newest rows. Save the old copy with microctl backup --local, \
             and stop it. If all members that {member} knows were replaced while it was down, it must rejoin: run \
             microctl cluster remove {member} --force --keep-rows, reset it, and join it again. Otherwise check its \
             log."
        ),
        handbook: "A member that was down while all others were replaced knows none of them. Do not run `cluster edit` \
            on it, which would create a second cluster.",
    }
    /// Without a quorum, no member can be removed.
    NotTrustedInOutage { member: String } => {
        label: "not_trusted", severity: Error, rank: Rank::Cause, writes: Continue, topic: Members, explained_by: [],
        message: ("{member} does not trust this member, so the two cannot elect a leader."),
        next_step: ("Start a member that has run with both, or run there: microctl status"),
        handbook: "It was down while this member joined, or it has removed this member and has a quorum without it.",
    }
    OtherDaemon { member: String } => {
        label: "other_daemon", severity: Error, rank: Rank::Cause, writes: Continue, topic: Members, explained_by: [],
        message: ("Another daemon is using the address of {member}."),
        next_step: (
            "Run there: microctl cluster readdress IP:PORT. If it is an old copy of {member}, run: microctl cluster \
             remove {member} --force --keep-rows, and join it with an empty state directory."
        ),
        handbook: "A member has moved, belongs to another cluster, or runs on a copy from before its last rebuild.",
    }
    DiskFull { member: String } => {
        label: "disk_full", severity: Error, rank: Rank::Replica, writes: Continue, topic: Disks,
        explained_by: [TooManyFullDisks, Corruption, Shortage],
        message: ("The disk of {member} is full, so it cannot accept writes."),
        next_step: ("Free some disk space."),
        handbook: "You can still delete rows. See [Full disks](repair.md#full-disks).",
    }
    DiskNearlyFull { member: String, free: String } => {
        label: "disk_nearly_full", severity: Error, rank: Rank::Notice, writes: Continue, topic: Disks,
        explained_by: [Corruption, Shortage],
        message: ("The disk of {member} is nearly full: {free} left."),
        next_step: ("Free some disk space."),
        handbook: "Less than 1 GB is free, or less than both 5 % of the disk and 5 GB.",
    }
    FewInodes { member: String, free: u64 } => {
        label: "disk_nearly_full", severity: Error, rank: if *free > 0 { Rank::Notice } else { Rank::Cause },
        writes: Continue, topic: Disks, explained_by: [],
        message: ("The disk of {member} is running out of inodes: {free} left."),
        next_step: ("Delete files there; df -i shows the count."),
        handbook: "Fewer than 64 inodes are free, or fewer than both 5 % and 10,000. Without free inodes, the member \
            reports `No space left on device` although the disk has space.",
    }
    Upgrade { waits: String } => {
        label: "upgrade", severity: Error, rank: Rank::Cause, writes: Continue, topic: Upgrades, explained_by: [],
        message: ("The upgrade {waits}."),
        next_step: ("For the next step, run: microctl cluster upgrade"),
        handbook: "A [rolling upgrade](upgrades.md) is in progress or blocked. The message can also say `The upgrade \
            fails`.",
    }
    FewVoters { voters: usize } => {
        label: "few_voters", severity: Error, rank: Rank::Consequence, writes: Continue, topic: Quorum,
        explained_by: [],
        message: ("The cluster has too few voters ({voters}) to tolerate a failure."),
        next_step: ("Run: microctl cluster settings --voters 3"),
        handbook: "All writes fail while a voter is down.",
    }
    AbsentMachines { names: String } => {
        label: "absent_machines", severity: Warning, rank: Rank::Notice, writes: Continue, topic: Members,
        explained_by: [Outage, NoQuorum],
        message: ("These machines have rows, but are not members: {names}."),
        next_step: ("Join each under its name, or delete its rows with: microctl cluster remove NAME"),
        handbook: "A restore or `--keep-rows` has left them in [`core_machines`](machines.md). This is only a warning.",
    }
    Behind { member: String, entries: u64 } => {
        label: "behind", severity: Error, rank: Rank::Consequence, writes: Continue, topic: Slowness,
        explained_by: [Impairment, Lag],
        message: ("{member} is {entries} log entries behind."),
        next_step: ("Wait for it to catch up, and check its disk."),
        handbook: "A [slow member](high-availability.md#slow-members) needs no repair or restart.",
    }
    Lagging { member: String, lag: String } => {
        label: "lagging", severity: Error, rank: Rank::Consequence, writes: Continue, topic: Slowness,
        explained_by: [Impairment, SlowWrite, StorageError, HungDisk],
        message: ("{member} {lag}. Its clients may have to wait."),
        next_step: ("If this lasts, check the load on its disk and CPU."),
        handbook: "The message can also say `is catching up` or `has a slow disk`. A [slow \
            member](high-availability.md#slow-members) needs no repair or restart.",
    }
    Check { member: String, name: String, reason: String } => {
        label: "check", severity: Error, rank: Rank::Consequence, writes: Continue, topic: Application,
        explained_by: [Upgrade],
        message: ("The health check {name} is failing on {member}: {reason}"),
        next_step: (""),
        handbook: "One of the application's [checks](monitoring.md#application-checks-and-metrics) reports an error. \
            The check `unattended-bootstrap` is the daemon's own: this member may have [bootstrapped a second \
            cluster](membership.md#bootstrap-unattended).",
    }
    Job { name: String, reason: String } => {
        label: "job", severity: Error, rank: Rank::Consequence, writes: Continue, topic: Application, explained_by: [],
        message: ("The job {name} is failing: {reason}"),
        next_step: (""),
        handbook: "The [job](jobs.md) is retried automatically.",
    }
    Task { member: String, name: String, reason: String } => {
        label: "task", severity: Error, rank: Rank::Consequence, writes: Continue, topic: Application,
        explained_by: [Outage, NoQuorum, Impairment],
        message: ("The task \"{name}\" is failing on {member}: {reason}"),
        next_step: (""),
        handbook: "A member job, member task or cache has failed, or a built-in task has panicked or been failing for \
            30 s. The member retries automatically, so remove the cause that the message names. `its run has not \
            finished` means that a member job hangs, usually in a program that it has started.",
    }
    /// A periodic task whose failures harm the cluster only in the long run.
    TaskWarning { member: String, name: String, reason: String } => {
        label: "task_warning", severity: Warning, rank: Rank::Consequence, writes: Continue, topic: Application,
        explained_by: [Outage, NoQuorum, Impairment, StorageError, HungDisk, SlowWrite, Lag, Upgrade],
        message: ("The task \"{name}\" keeps failing on {member}: {reason}"),
        next_step: (""),
        handbook: "A housekeeping task, such as log compaction, has been failing for 5 minutes, or a vacuum for 10. \
            This is only a warning: `status --check` passes, and the metric omits it.",
    }
    Hook { member: String, reason: String } => {
        label: "hook", severity: Error, rank: Rank::Consequence, writes: Continue, topic: Application, explained_by: [],
        message: ("A late hook for the member {member} is failing: {reason}"),
        next_step: (""),
        handbook: "A member has [missed a change of the members](hooks.md#missed-calls), and retries the hook \
            automatically.",
    }
    BlockedHook { member: String, what: String } => {
        label: "blocked_hook", severity: Error, rank: Rank::Cause, writes: Continue, topic: Application,
        explained_by: [],
        message: ("A hook is blocking on {member}: {what}."),
        next_step: ("End the program that it waits for, or restart the daemon."),
        handbook: "No other hook can start on that member. See [Running programs](hooks.md#running-programs).",
    }
    /// `None`: it has expired.
    Certificate { name: String, left: Option<String> } => {
        label: "certificate", severity: Error, rank: if left.is_some() { Rank::Notice } else { Rank::Cause },
        writes: Continue, topic: Access, explained_by: [],
        message: ("The certificate {name} {}.", expiry_in_words(left.as_deref())),
        next_step: (
            "{}To replace it, see: microctl certificates --help",
            if left.is_some() { "" } else { "Check the clocks first. " }
        ),
        handbook: "[Rotate the certificate](certificates.md#rotate-certificates). If the message says `through its \
            CA`, a CA in the chain expires first, so install the certificate with a renewed chain.",
    }
    Access { users: String } => {
        label: "access", severity: Error, rank: Rank::Notice, writes: Continue, topic: Access, explained_by: [],
        message: ("The credentials of {users} expire soon or have expired."),
        next_step: ("To issue new ones, see: microctl users --help"),
        handbook: "A [user's](users.md#expiry-and-revocation) certificate or token has no replacement. The user may be \
            a service such as Prometheus.",
    }
    Backup { member: String, reason: String } => {
        label: "backup", severity: Error, rank: Rank::Consequence, writes: Continue, topic: Backups, explained_by: [],
        message: ("Backups on {member} are failing: {reason}"),
        next_step: (""),
        handbook: "A [scheduled backup](backup.md#schedule-backups) failed, and the member retries every ten minutes. \
            The message also reports a missing or unresponsive backup disk.",
    }
    Bucket { reason: String } => {
        label: "bucket", severity: Error, rank: Rank::Cause, writes: Continue, topic: Backups, explained_by: [Split],
        message: ("Backups to S3 are failing: {reason}"),
        next_step: (""),
        handbook: "The leader retries automatically. See [Outages and gaps](s3.md#outages-and-gaps), and for a bucket \
            that is ahead, [Take over a prefix](s3.md#take-over-a-prefix).",
    }
    BucketMismatch { reason: String } => {
        label: "bucket_mismatch", severity: Error, rank: Rank::Notice, writes: Continue, topic: Backups,
        explained_by: [],
        message: ("A failover would change or stop the backups to S3: {reason}."),
        next_step: ("Configure all members alike."),
        handbook: "Restart the named member with the leader's `--backup-*` flags and with working credentials.",
    }
    BucketLoss { reason: String } => {
        label: "bucket_loss", severity: Error, rank: Rank::Cause, writes: Continue, topic: Backups, explained_by: [],
        message: ("Backups have disappeared from S3: {reason}."),
        next_step: (""),
        handbook: "A lifecycle rule expires objects before `--backup-keep` does, or someone deleted them. The message \
            clears after a day.",
    }
    ForeignWriter { reason: String } => {
        label: "foreign_writer", severity: Error, rank: Rank::Cause, writes: Continue, topic: Backups, explained_by: [],
        message: ("Another writer has used the S3 prefix: {reason}."),
        next_step: (""),
        handbook: "Stop the other cluster, or give it [its own prefix](s3.md#one-owner-per-prefix). The message clears \
            after a day.",
    }
    Gap { since: String, until: String } => {
        label: "gap", severity: Error, rank: Rank::Notice, writes: Continue, topic: Backups, explained_by: [],
        message: (
            "The log in S3 has a gap: point-in-time recovery is not possible between {since} and {until}. Later times \
             are not affected."
        ),
        next_step: (""),
        handbook: "[Outages and gaps](s3.md#outages-and-gaps) lists the causes. The message clears after an hour.",
    }
    Issuer { member: String, name: String, reason: String } => {
        label: "issuer", severity: Error, rank: Rank::Cause, writes: Continue, topic: Access, explained_by: [],
        message: ("New sign-ins with the issuer {name} are failing on {member}: {reason}"),
        next_step: (""),
        handbook: "That member cannot fetch the keys of the [OpenID Connect issuer](users.md#single-sign-on). It \
            retries every ten seconds.",
    }
    /// A write that fails and is repeated looks like one that hangs, so a storage error explains this.
    DiskHangs { member: String } => {
        label: "disk_hangs", severity: Error, rank: Rank::Cause, writes: Continue, topic: Disks,
        explained_by: [Impairment, StorageError],
        message: ("{member} is reachable, but its disk is unresponsive."),
        next_step: ("Repair the disk and restart the daemon."),
        handbook: "A stand-by or spare, if there is one, replaces it as a voter.",
    }
    NotReached { by: String, address: String } => {
        label: "not_reached", severity: Error, rank: Rank::Outage, writes: Stop(Isolation), topic: Members,
        explained_by: [],
        message: ("{by} cannot reach this member at {address}, although it can reach them."),
        next_step: (
            "If this machine's address has changed, run: microctl cluster readdress IP:PORT. Otherwise check its \
             firewall."
        ),
        handbook: "Connections work in one direction only.",
    }
    OneWay { member: String } => {
        label: "one_way", severity: Error, rank: Rank::Cause, writes: Continue, topic: Members, explained_by: [],
        message: ("{member} can reach this member but is unreachable at its own address."),
        next_step: ("Check the address and firewall of {member}. You do not need to remove it."),
        handbook: "Connections work in one direction only.",
    }
    ClosedServer { member: String, name: String, reason: String } => {
        label: "closed_server", severity: Error, rank: Rank::Cause, writes: Continue, topic: Application,
        explained_by: [],
        message: ("The server {name} is not listening on {member}: {reason}"),
        next_step: (""),
        handbook: "The daemon could not start an [additional server](servers.md), and keeps retrying.",
    }
    Clock { member: String } => {
        label: "clock", severity: Error, rank: Rank::Cause, writes: Continue, topic: Members, explained_by: [],
        message: ("The clock of {member} is out of sync."),
        next_step: ("Enable time synchronization (NTP) there. If its clock is right, check those of the others."),
        handbook: "Its clock differs from the others by more than three seconds. Of two members, either can be the \
            wrong one.",
    }
    UnusableCertificate { name: String, reason: String } => {
        label: "unusable_certificate", severity: Error, rank: Rank::Cause, writes: Continue, topic: Access,
        explained_by: [],
        message: ("The certificate {name} cannot be used: {reason}."),
        next_step: ("To replace it, see: microctl certificates --help"),
        handbook: "Clients reject a certificate that is not for servers, or whose CA has expired. If the daemon cannot \
            load the files, the server presents its previous certificate until a restart.",
    }
    PrematureCertificate { name: String, reason: String, member: String } => {
        label: "unusable_certificate", severity: Error, rank: Rank::Cause, writes: Continue, topic: Access,
        explained_by: [],
        message: ("The certificate {name} cannot be used yet: {reason}."),
        next_step: (
            "Check the clock of {member} first, and enable time synchronization (NTP) there. Only if the clock is \
             right, wait or replace the certificate."
        ),
        handbook: "If the member's clock is behind, clients still accept the certificate, and would reject one that it \
            issues now.",
    }
    Incomplete { member: String, what: String, reason: String } => {
        label: INCOMPLETE, severity: Error, rank: Rank::Consequence, writes: Continue, topic: Members, explained_by: [],
        message: ("{member} has not reported {what}: {reason}. Other problems may be hidden."),
        next_step: ("Check its log."),
        handbook: "The member is running, but its [health report](monitoring.md#status) is late or incomplete. It may \
            be overloaded. The part `application` means that handlers or jobs occupy all threads, so the requests of \
            clients wait too.",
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
