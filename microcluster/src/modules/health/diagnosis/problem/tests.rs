//! Checks the declarations of the problems against each other.

mod reference;

use super::*;

/// Each problem, with an ellipsis where names and numbers stand. Examples of one kind are adjacent.
fn all() -> Vec<Problem> {
    let text = || "…".to_owned();
    vec![
        Problem::TwoClusters { recovered: text(), recovery: text(), old: text(), stop: text() },
        Problem::Superseded { others: text(), recovery: text(), members: text() },
        Problem::MissedRecovery { others: text(), recovery: text() },
        Problem::StrayMember { member: text() },
        Problem::StoppedStray { member: text() },
        Problem::VotersLackArchive { members: text() },
        Problem::PrematureCertificate { name: text(), reason: text(), member: text() },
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
        Problem::RejectedSetting { member: text(), reason: text() },
        Problem::LogDiverged { member: text() },
        Problem::WrongRows { member: text(), reason: text(), obstacle: text() },
        Problem::ReplicasDiffer { members: text() },
        Problem::Renewal { member: text(), reason: text() },
        Problem::TooManyFullDisks { full: text() },
        Problem::NoneApplies,
        Problem::AllWaitForRelease { members: text(), reason: text(), absent: text() },
        Problem::WaitsForRelease { member: text(), reason: text() },
        Problem::Shortage { member: text(), reason: text() },
        Problem::Snapshot { member: text(), reason: text() },
        Problem::Joining { member: text() },
        Problem::MembershipChange { member: text(), procedure: text() },
        Problem::LargeWal { member: text(), what: text() },
        Problem::NoneServes,
        Problem::SlowWrite { what: text(), id: text() },
        Problem::SlowApply { what: text() },
        Problem::Waits { member: text() },
        Problem::NotStarted { member: text() },
        Problem::Unresponsive { member: text() },
        Problem::LeftBehind { member: text() },
        Problem::UnresponsiveAfterRecovery { member: text() },
        Problem::JoinerAfterRecovery { member: text() },
        Problem::UnresponsiveInUpgrade { member: text() },
        Problem::NotTrusted { member: text() },
        Problem::NotTrustedInOutage { member: text() },
        Problem::OtherDaemon { member: text() },
        Problem::DiskFull { member: text() },
        Problem::DiskNearlyFull { member: text(), free: text() },
        Problem::FewInodes { member: text(), free: 12 },
        Problem::Upgrade { waits: "waits for …".to_owned() },
        Problem::FewVoters { voters: 1 },
        Problem::AbsentMachines { names: text() },
        Problem::Behind { member: text(), entries: 20_000 },
        Problem::Lagging { member: text(), lag: "is busy applying a long write".to_owned() },
        Problem::Check { member: text(), name: text(), reason: text() },
        Problem::Job { name: text(), reason: text() },
        Problem::Task { member: text(), name: text(), reason: text() },
        Problem::TaskWarning { member: text(), name: text(), reason: text() },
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
fn the_examples_cover_every_kind() {
    let examples: Vec<String> = all().iter().map(|problem| format!("{problem:?}")).collect();
    for kind in Problem::KINDS {
        assert!(examples.iter().any(|example| example.split(' ').next() == Some(kind)), "{kind}");
    }
}

/// `status` takes its headline from the first problem, and an explanation must not hide the outage itself.
#[test]
fn an_outage_is_an_error_that_comes_first_and_is_never_hidden() {
    for problem in all().into_iter().filter(Problem::stops_writes) {
        let Declaration { severity, rank, explained_by, .. } = problem.declaration();
        assert!(severity == Severity::Error && rank == Rank::Outage && explained_by.is_empty(), "{problem:?}");
    }
}
