//! Diagnoses a cluster's problems, for `microctl status`, the console, the upgrade gate and the metrics.
//!
//! `survey` fetches each member's health record, through routes of the Core API that work without a quorum. So the same
//! code runs in the daemon and in a client. The rules are pure functions of the survey, and each has one author:
//!
//! | rules | exported by |
//! |---|---|
//! | `member::problems` | that member |
//! | `connectivity::of_quorum` | each member that has no leader |
//! | `findings::of_cluster` | the leader |
//!
//! A rule only finds a problem. `problem` declares how each kind is ranked and worded, and which faults explain it.

mod backups;
mod connectivity;
mod declaration;
mod disks;
mod divergence;
mod evidence;
mod expiry;
mod explanations;
mod findings;
mod lost_quorum;
mod member;
mod metric;
mod other_side;
mod probes;
mod problem;
mod rebuilds;
mod shortages;
mod survey;
mod waiting_replay;

pub use declaration::{Outage, Writes};
pub use disks::bytes;
pub use divergence::repair_warnings;
pub(super) use findings::of_contact;
pub use findings::{exported, of, upgrade, warnings};
pub use lost_quorum::RecoveryAdvice;
pub(crate) use metric::ProblemMetric;
pub use other_side::unsafe_to_start;
pub use problem::Problem;
pub(crate) use survey::COLLECTION_TIMEOUT;
pub use survey::{Survey, damage_without_report};
