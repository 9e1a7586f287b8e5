//! The outcomes of writes: stored for retries, and delivered to the callers that wait for them.

pub(super) mod deduplication;
pub(super) mod idempotency;
pub(super) mod waiters;
