//! The system tables: their schema, rows and SQL statements. Nothing here uses the network or holds a lock.

pub mod abandoned_joins;
pub mod columns;
pub mod comparison;
pub mod data_deletion;
pub mod departures;
pub mod empty_schema;
pub mod events;
pub mod machines;
pub mod marks;
pub mod members;
pub mod migrations;
pub mod pending_jumps;
pub mod registrations;
pub mod request_records;
pub mod schema;
pub mod settings;
pub mod skipped_writes;
pub mod tokens;
pub mod versions;
