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
//! Elections keep their own timers, and the transport decides how long a single call waits (`network/peer_timeout`).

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
