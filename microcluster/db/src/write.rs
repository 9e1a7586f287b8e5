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
mod task_scope;
mod transaction;
mod write_context;

pub use authorization::{Authorization, Denial, RepeatedCheck, Requirement, Review, Revocable};
pub use fencing::Fence;
pub use forwarder::AccessCheck;
pub(crate) use forwarder::{Forwarder, IN_FLIGHT_MAX};
pub use lock_metrics::LockMetrics;
pub(crate) use sequencer::Sequencer;
pub(crate) use task_scope::Repetition;
pub use task_scope::{Requester, periodic};
pub use transaction::{
    AsyncPrepared, AsyncSavepoint, AsyncTransaction, OptionalExtension, Prepared, Savepoint, SystemTables, Transaction,
};
pub(crate) use transaction::{Start, Transactions};
pub(crate) use write_context::{WriteContext, client};
