//! Takes a write to the leader and into a log entry, and returns its outcome. `doc/write-path.md` has the design.

mod authorization;
mod caller;
mod disk_reserve;
mod durations;
mod fairness;
mod fencing;
mod forwarder;
mod lock_metrics;
mod order;
mod repeated_check;
mod request_effects;
mod sequencer;
mod transaction;

pub use authorization::{Authorization, Denial, Requirement, Review, Revocable};
pub use caller::periodic;
pub(crate) use caller::{Caller, client};
pub use fencing::Fence;
pub use forwarder::AccessCheck;
pub(crate) use forwarder::{Forwarder, IN_FLIGHT_MAX};
pub use lock_metrics::LockMetrics;
pub use repeated_check::RepeatedCheck;
pub(crate) use sequencer::Sequencer;
pub use transaction::{
    AsyncPrepared, AsyncSavepoint, AsyncTransaction, OptionalExtension, Prepared, Savepoint, SystemTables, Transaction,
};
pub(crate) use transaction::{Start, Transactions};
