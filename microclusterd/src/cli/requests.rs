//! The commands that send a request to any route, and manage the records of tracked requests.

pub(super) mod operations;
pub(super) mod query;
