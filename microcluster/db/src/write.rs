//! Takes a write to the leader and into a log entry, and returns its outcome. `doc/design.md` has the design.

mod authorization;
mod disk_reserve;
mod durations;
mod fairness;
mod fencing;
mod forwarder;
mod lock_metrics;
mod repeated_check;
mod request_effects;
mod sequencer;
mod transaction;
mod write_context;

pub use authorization::{Authorization, Denial, Requirement, Review, Revocable};
pub use fencing::Fence;
pub use forwarder::AccessCheck;
pub(crate) use forwarder::{Forwarder, IN_FLIGHT_MAX};
pub use lock_metrics::LockMetrics;
pub use repeated_check::RepeatedCheck;
pub(crate) use repeated_check::Repetition;
pub(crate) use sequencer::Sequencer;
pub use transaction::{
    AsyncPrepared, AsyncSavepoint, AsyncTransaction, OptionalExtension, Prepared, Savepoint, SystemTables, Transaction,
};
pub(crate) use transaction::{Start, Transactions};
pub use write_context::periodic;
pub(crate) use write_context::{WriteContext, client};
