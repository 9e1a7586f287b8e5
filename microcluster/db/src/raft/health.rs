//! The health of the members: one probe, one report, one judge.
//!
//! A member answers a probe with its [`Report`], from memory. Each result goes into the prober's `PeerTable`, whichever
//! task has sent the probe, and `PeerTable::verdicts` judges that table. Leader placement, roles, the member list and
//! the metrics read those verdicts.
//!
//! | sender | probes | when |
//! |---|---|---|
//! | each voter | the other voters | every second |
//! | each learner | the leader | every second |
//! | the leader | all members | at each heartbeat |
//! | any member | the members concerned | before a change of the voters or the leader, and for `status` |
//!
//! A member judges itself by its `Condition`, which includes its [`Lag`]. Its report, `status` and `/readyz` read that.
//!
//! Elections keep their own timers. The transport decides only how long a single call waits (`network/peer_timeout`),
//! and tells the table for how long each peer has been unresponsive.

mod clocks;
mod lag;
mod probe;
mod report;
mod table;

pub use clocks::{ClockDifference, ClockOffset};
pub(super) use lag::CommitDelay;
pub use lag::Lag;
pub use probe::{Heartbeat, ProbeError};
pub use report::{Report, Response};
pub(super) use table::PeerTable;
pub use table::PeerVerdict;
