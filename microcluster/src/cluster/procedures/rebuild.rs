//! The cluster's side of a rebuild: finding wrong replicas, granting permits, and readmitting a member.
//!
//! `daemon/rebuild.rs` is the side of the member that is rebuilt. `doc/corruption.md` draws the states.

pub mod divergence_check;
pub mod divergence_recovery;
pub mod divergence_repair;
mod divergence_report;
pub mod permits;
pub mod readmission;
pub mod source_check;
