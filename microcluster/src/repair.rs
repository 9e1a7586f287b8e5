//! Repairs a member or a cluster.
//!
//! - A **rebuild** replaces a corrupt or diverged replica. The cluster finds it, grants a permit and readmits the
//!   member, and `rebuild` is the side of that member.
//! - A **recovery** continues a cluster that has permanently lost its quorum. `recovery` works on a stopped member.
//!
//! In a rebuild, a corrupt member and a diverged one pass through the same states:
//!
//! | state | entered when | the member | after a restart |
//! |---|---|---|---|
//! | flagged | a fault is found | votes, but is outside the fault tolerance | asks for a permit again |
//! | condemned | the leader grants a permit | serves nothing, and gives up its vote | asks to be readmitted again |
//! | rebuilding | the leader readmits it | has set its files aside, and joins under a new Raft ID | resumes the join |
//!
//! It is healthy again once it has installed a snapshot. A flagged member also becomes healthy if the fault disappears,
//! or if an operator accepts or replaces its data. It does not stop at once, because the others may need its vote to
//! keep their quorum, and so to rebuild it.
//!
//! Before the member stops serving, the fault must still be there, its disk must accept writes, no other member may be
//! in a rebuild, and the other voters must have a majority.

pub(crate) mod divergence_check;
pub(crate) mod divergence_recovery;
pub(crate) mod divergence_repair;
mod divergence_report;
pub(crate) mod pending_rebuild;
pub(crate) mod permits;
pub(crate) mod readmission;
pub(crate) mod rebuild;
pub(crate) mod recovery;
pub(crate) mod recovery_counters;
pub(crate) mod recovery_members;
pub(crate) mod routes;
pub(crate) mod source_check;
pub(crate) mod storage_probe;
mod two_member_recovery;
