//! Route handlers, one file per resource. A handler parses the request, makes one call into `cluster` or `db`, and maps
//! the result.

pub(super) mod activity;
pub(super) mod backup;
pub(super) mod bench;
pub(super) mod certificates;
pub(super) mod cluster;
pub(super) mod control;
pub(super) mod control_sql;
pub(super) mod daemon;
pub(super) mod database;
pub(super) mod diagnostics;
pub(super) mod events;
pub(super) mod go_joiner;
pub(super) mod health;
mod health_record;
pub(super) mod internal;
pub(super) mod log_levels;
pub(super) mod metrics;
pub(super) mod operations;
pub(super) mod other_side;
pub(super) mod rebuild;
pub(super) mod registrations;
pub(super) mod reset_and_address;
pub(super) mod sql;
pub(super) mod sql_grants;
pub(super) mod tickets;
pub(super) mod tokens;
pub(super) mod users;
