//! Runs SQL on a connection, with the same checks and the same result on every member.

pub(crate) mod authorizer;
pub(crate) mod determinism;
pub(super) mod executor;
pub(crate) mod replay;
pub(super) mod schema_copy;
pub(super) mod spooling;
pub(crate) mod statement_cache;
pub(super) mod written_tables;
