//! Repairs a member or a cluster.
//!
//! - A **rebuild** replaces a corrupt or diverged replica. The cluster finds it, grants a permit and readmits the
//!   member, and `rebuild` is the side of that member. `doc/corruption.md` draws the states.
//! - A **recovery** continues a cluster that has permanently lost its quorum. `recovery` works on a stopped member.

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
