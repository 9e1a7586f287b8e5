//! The condition of a replica, and the one definition of what a member in that condition may do.
//!
//! Each layer adds the [`Fact`]s that it knows, and then asks about a [`Duty`]. No other code combines facts to decide
//! whether a member is fit.
//!
//! With a separate test for each duty, each test could miss a fault, and a voter that is about to be rebuilt could
//! count towards the quorum of a restart.

use std::collections::BTreeMap;
use std::fmt;

/// Everything that is wrong with a member's replica at one moment. Empty for a healthy member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Condition(BTreeMap<Fact, String>);

/// One thing that is wrong. If several facts forbid a duty, the first one is reported, so causes precede symptoms.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fact {
    /// The disk has no space for log entries.
    DiskFull,
    /// The files must not be used any more, because the member's rebuild has started.
    Condemned,
    /// A file of the log or the state was deleted or replaced.
    LostFile,
    /// A page of the state file is corrupt or unreadable.
    CorruptState,
    /// The Raft log is corrupt, but the state is intact.
    CorruptLog,
    /// The rows are wrong, and a voter with correct rows can serve and supply the rebuild.
    Diverged,
    /// All voters have diverged by failed writes. Another one has failed later in the log, and can serve. No rebuild is
    /// due.
    DivergedEarlier,
    /// The rows are wrong, but no better voter can serve. No rebuild is due.
    DivergedWithoutSubstitute,
    /// Writes to the Raft log fail and are repeated, as on a read-only file system.
    UnwritableLog,
    /// The member lacks the disk space or memory for a committed entry, or meets an I/O error when it applies one.
    Shortage,
    /// The disk has space for log entries, but not for the writes of clients.
    DiskReserveOnly,
    /// A write to the disk has made no progress for several seconds.
    Stalled,
    /// The member cannot serve the application until the cluster is upgraded.
    WaitsForUpgrade,
    /// It waits for an upgrade while another member serves, or has not compared its versions yet.
    YieldsLeadership,
    /// The member does not catch up with the leader in time for a linearizable read.
    Lagging,
    /// The member's report says that it does not keep up with the log. The detail says why.
    Slow,
}

/// Something that only a fit member does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Duty {
    /// Become a candidate at all, if there are other voters.
    Campaign,
    /// Be chosen as a leader's successor, and start an election without a delay.
    Lead,
    /// Stay the leader although another voter could take over.
    KeepLeadership,
    /// Be part of a quorum now, which needs storing log entries.
    Vote,
    /// Count towards the fault tolerance, and be preferred for a vote. Unlike [`Duty::Vote`], this excludes a member
    /// whose rebuild can take its vote at any moment.
    CountTowardsTolerance,
    /// Send a snapshot, or make a backup of the cluster.
    SupplyCopy,
    /// Receive the requests of clients: pass `/readyz`.
    Serve,
    /// Report `ready` in its status, which has a separate field for an upgrade.
    ReportReady,
    /// Pass `/core/1.0/ready`, which ends `waitready`. As in all releases, it passes during a shortage.
    FinishStart,
}

/// The fact that keeps a member from a duty. It is displayed as the member's own error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Impairment {
    /// What is wrong.
    pub fact: Fact,
    /// The evidence; may be empty.
    pub detail: String,
}

impl Fact {
    fn forbidden_duties(self) -> &'static [Duty] {
        use Duty::{Campaign, FinishStart, KeepLeadership, Lead, ReportReady, Serve, SupplyCopy, Vote};
        const COUNT: Duty = Duty::CountTowardsTolerance;
        match self {
            Fact::Condemned => {
                &[Campaign, Lead, KeepLeadership, Vote, COUNT, SupplyCopy, Serve, ReportReady, FinishStart]
            }
            Fact::LostFile => &[Lead, KeepLeadership, Vote, COUNT, SupplyCopy, Serve, ReportReady, FinishStart],
            // Only the requests that meet the corruption fail.
            Fact::CorruptState => &[Lead, KeepLeadership, COUNT, SupplyCopy],
            Fact::CorruptLog => &[Lead, KeepLeadership, COUNT],
            Fact::Diverged => &[Lead, KeepLeadership, COUNT, SupplyCopy, Serve, ReportReady, FinishStart],
            Fact::DivergedEarlier => &[Lead, KeepLeadership, SupplyCopy, Serve, ReportReady, FinishStart],
            // Writes run on the leader first, so this member must be able to take over from one that has withdrawn.
            Fact::DivergedWithoutSubstitute => &[],
            // Such a member serves until it lags.
            Fact::DiskFull | Fact::UnwritableLog => &[Lead, KeepLeadership, Vote, COUNT],
            Fact::Shortage => &[Lead, KeepLeadership, Vote, COUNT, Serve, ReportReady],
            Fact::DiskReserveOnly => &[Lead, KeepLeadership],
            // All disks may be slow, so a successor is chosen by comparing speeds.
            Fact::Stalled => &[KeepLeadership, Vote, COUNT],
            Fact::WaitsForUpgrade => &[Serve, FinishStart],
            // The upgrade chooses the successor, because only it knows which members serve.
            Fact::YieldsLeadership => &[Lead],
            Fact::Lagging => &[Serve, ReportReady, FinishStart],
            // All members may be slow, so only a comparison of their reports has consequences.
            Fact::Slow => &[],
        }
    }

    /// Whether the fact also causes failed writes, storage errors and lag, which then need no report of their own.
    fn explains_symptoms(self) -> bool {
        match self {
            Fact::DiskFull
            | Fact::DiskReserveOnly
            | Fact::Condemned
            | Fact::LostFile
            | Fact::CorruptState
            | Fact::CorruptLog
            | Fact::Shortage => true,
            Fact::Diverged
            | Fact::DivergedEarlier
            | Fact::DivergedWithoutSubstitute
            | Fact::UnwritableLog
            | Fact::Stalled
            | Fact::WaitsForUpgrade
            | Fact::YieldsLeadership
            | Fact::Lagging
            | Fact::Slow => false,
        }
    }
}

impl Condition {
    /// Adds `fact` if there is `evidence` for it.
    #[must_use]
    pub fn with(mut self, fact: Fact, evidence: Option<String>) -> Condition {
        self.0.extend(evidence.map(|detail| (fact, detail)));
        self
    }

    /// Adds a fact that needs no evidence, if it `holds`.
    #[must_use]
    pub fn with_flag(self, fact: Fact, holds: bool) -> Condition {
        self.with(fact, holds.then(String::new))
    }

    /// The evidence for `fact`, if it holds.
    pub fn detail(&self, fact: Fact) -> Option<String> {
        self.0.get(&fact).cloned()
    }

    /// Whether no fact forbids `duty`.
    pub fn may(&self, duty: Duty) -> bool {
        self.check(duty).is_ok()
    }

    /// Fails with the first fact that forbids `duty`.
    pub fn check(&self, duty: Duty) -> Result<(), Impairment> {
        match self.0.iter().find(|(fact, _)| fact.forbidden_duties().contains(&duty)) {
            Some((fact, detail)) => Err(Impairment { fact: *fact, detail: detail.clone() }),
            None => Ok(()),
        }
    }

    /// Whether a fact explains the member's failed writes, storage errors and lag.
    pub fn explains_symptoms(&self) -> bool {
        self.0.keys().any(|fact| fact.explains_symptoms())
    }
}

impl Impairment {
    /// The rest of a sentence that starts with the member's name.
    pub fn predicate(&self) -> String {
        let predicate = match self.fact {
            Fact::DiskFull => "has a full disk",
            Fact::DiskReserveOnly => "has a nearly full disk",
            Fact::Condemned | Fact::LostFile => "has a missing or corrupt database",
            Fact::CorruptState | Fact::CorruptLog => "has a corrupt database and waits for its rebuild",
            Fact::Diverged => "has diverged and waits for its rebuild",
            Fact::DivergedEarlier | Fact::DivergedWithoutSubstitute => "has diverged",
            Fact::UnwritableLog => return format!("cannot write its Raft log: {}", self.detail),
            Fact::Shortage => "cannot apply a committed write",
            Fact::Stalled => "has a stalled disk",
            Fact::WaitsForUpgrade | Fact::YieldsLeadership => "waits for an upgrade",
            Fact::Lagging | Fact::Slow => &self.detail,
        };
        predicate.to_owned()
    }
}

impl fmt::Display for Impairment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let detail = &self.detail;
        match self.fact {
            Fact::Condemned | Fact::LostFile | Fact::CorruptState | Fact::CorruptLog => {
                write!(f, "the database is missing or corrupt: {detail}")
            }
            Fact::Diverged | Fact::DivergedEarlier | Fact::DivergedWithoutSubstitute => {
                write!(f, "the data of this member has diverged: {detail}")
            }
            Fact::Shortage => write!(f, "this member {}: {detail}", self.predicate()),
            Fact::WaitsForUpgrade => f.write_str(detail),
            Fact::DiskFull
            | Fact::DiskReserveOnly
            | Fact::UnwritableLog
            | Fact::Stalled
            | Fact::YieldsLeadership
            | Fact::Lagging
            | Fact::Slow => write!(f, "this member {}", self.predicate()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DUTIES: [Duty; 9] = [
        Duty::Campaign,
        Duty::Lead,
        Duty::KeepLeadership,
        Duty::Vote,
        Duty::CountTowardsTolerance,
        Duty::SupplyCopy,
        Duty::Serve,
        Duty::ReportReady,
        Duty::FinishStart,
    ];

    /// A letter for each permitted duty, in the order of [`DUTIES`]. The last three are released checks.
    const TRUTH_TABLE: [(Fact, &str); 16] = [
        (Fact::DiskFull, "c....psrf"),
        (Fact::Condemned, "........."),
        (Fact::LostFile, "c........"),
        (Fact::CorruptState, "c..v..srf"),
        (Fact::CorruptLog, "c..v.psrf"),
        (Fact::Diverged, "c..v....."),
        (Fact::DivergedEarlier, "c..vt...."),
        (Fact::DivergedWithoutSubstitute, "clkvtpsrf"),
        (Fact::UnwritableLog, "c....psrf"),
        (Fact::Shortage, "c....p..f"),
        (Fact::DiskReserveOnly, "c..vtpsrf"),
        (Fact::Stalled, "cl...psrf"),
        (Fact::WaitsForUpgrade, "clkvtp.r."),
        (Fact::YieldsLeadership, "c.kvtpsrf"),
        (Fact::Lagging, "clkvtp..."),
        (Fact::Slow, "clkvtpsrf"),
    ];

    fn permitted(facts: &[Fact]) -> String {
        let condition = facts.iter().fold(Condition::default(), |condition, fact| condition.with_flag(*fact, true));
        DUTIES.iter().zip("clkvtpsrf".chars()).map(|(duty, it)| if condition.may(*duty) { it } else { '.' }).collect()
    }

    #[test]
    fn a_duty_needs_the_permission_of_every_fact() {
        assert_eq!(permitted(&[]), "clkvtpsrf");
        for (one, row) in TRUTH_TABLE {
            for (other, other_row) in TRUTH_TABLE {
                let both: String = row.chars().zip(other_row.chars()).map(|(a, b)| a.min(b)).collect();
                assert_eq!(permitted(&[one, other]), both, "{one:?} and {other:?}");
            }
        }
    }

    #[test]
    fn the_cause_is_reported_instead_of_its_symptom() {
        let read_only = Condition::default()
            .with_flag(Fact::Stalled, true)
            .with(Fact::UnwritableLog, Some("Read-only file system".to_owned()));
        let impairment = read_only.check(Duty::Vote).unwrap_err();
        assert_eq!(impairment.to_string(), "this member cannot write its Raft log: Read-only file system");
    }
}
