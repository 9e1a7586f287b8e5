//! The properties that each kind of problem declares, and the macro that turns the declarations into `Problem`.

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Severity {
    /// Fails `status --check`, and counts in the metric that the alerts use.
    Error,
    /// Appears only in `status`, and fails no check or gate.
    Warning,
}

/// The order in which `status` lists problems.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rank {
    /// Two clusters accept writes, so any other advice may be for the wrong one.
    Split,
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

/// What a problem does to the writes through the contacted member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Writes {
    /// The problem does not stop them by itself.
    Continue,
    /// They wait for a slow write.
    Wait,
    /// They fail.
    Stop(Outage),
}

/// Why writes fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outage {
    /// Too few voters run with their data.
    Voters,
    /// Enough voters run, but too few of them can write to their disks.
    Disks,
    /// The only replica is unusable.
    OnlyDatabase,
    /// The contacted member has no quorum, but the others may have one.
    Isolation,
    /// Too many disks are full.
    DiskSpace,
    /// No leader can apply the next write.
    Apply,
    /// All reachable members wait for an upgrade.
    Upgrade,
    /// The test writes fail for another reason.
    Other,
}

/// The sections of `doc/problems.md`, in their order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Topic {
    Quorum,
    Members,
    Recovery,
    Slowness,
    Disks,
    Replicas,
    Upgrades,
    Access,
    /// The console's Backups page also shows these.
    Backups,
    Application,
}

/// A fault that is reported instead of the problems that it causes. `explanations.rs` finds those that apply.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Explanation {
    /// Any problem that stops writes.
    Outage,
    /// Two clusters accept writes, or this side of a recovery has to stop.
    Split,
    /// The outage that full disks cause.
    TooManyFullDisks,
    /// The outage while voters wait before an entry. It also stops membership changes.
    WaitingReplay,
    // The others are faults of the member that has the problem.
    NoQuorum,
    /// The member's database is missing or corrupt.
    Corruption,
    Divergence,
    Shortage,
    /// A full disk, a shortage or a corrupt replica.
    Impairment,
    StorageError,
    HungDisk,
    SlowWrite,
    Lag,
    /// The member serves no requests until an upgrade completes.
    Upgrade,
}

pub(super) struct Declaration {
    pub label: &'static str,
    pub severity: Severity,
    pub rank: Rank,
    pub writes: Writes,
    pub topic: Topic,
    pub explained_by: &'static [Explanation],
}

/// Defines the enum `Problem`, its `declaration` and its text. No property has a default, so a kind that omits one does
/// not compile. `rank`, `message` and `next_step` can use the fields, and the last two are arguments of `format!`.
/// `handbook` is the Markdown that follows the message in `doc/problems.md`.
macro_rules! declare_problems {
    ($(
        $(#[$doc:meta])*
        $kind:ident $({ $($field:ident: $type:ty),+ })? => {
            label: $label:expr, severity: $severity:ident, rank: $rank:expr,
            writes: $writes:ident $(($outage:ident))?, topic: $topic:ident, explained_by: [$($explanation:ident),*],
            message: ($($message:tt)+),
            next_step: ($($next_step:tt)+),
            handbook: $handbook:literal,
        }
    )+) => {
        /// Something that needs attention. Its text says what is wrong, and what to do.
        #[derive(Debug, Clone, PartialEq, Eq)]
        pub enum Problem {
            $($(#[$doc])* $kind $({ $($field: $type),+ })?,)+
        }

        // Each match binds all fields, and most declarations use only some.
        #[allow(unused_variables)]
        impl Problem {
            #[cfg(test)]
            const KINDS: &[&str] = &[$(stringify!($kind)),+];

            #[cfg(test)]
            fn handbook(&self) -> &'static str {
                match self {
                    $(Problem::$kind { .. } => $handbook,)+
                }
            }

            fn declaration(&self) -> Declaration {
                match self {
                    $(Problem::$kind $({ $($field),+ })? => Declaration {
                        label: $label,
                        severity: Severity::$severity,
                        rank: $rank,
                        writes: Writes::$writes $((Outage::$outage))?,
                        topic: Topic::$topic,
                        explained_by: &[$(Explanation::$explanation),*],
                    },)+
                }
            }

            /// The message and the next step.
            fn sentences(&self) -> (String, String) {
                match self {
                    $(Problem::$kind $({ $($field),+ })? => (format!($($message)+), format!($($next_step)+)),)+
                }
            }
        }

        impl std::fmt::Display for Problem {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                let (message, next_step) = self.sentences();
                if next_step.is_empty() { f.write_str(&message) } else { write!(f, "{message} {next_step}") }
            }
        }

        impl std::error::Error for Problem {}
    };
}

pub(super) use declare_problems;
