//! `core_cluster_migrations`: the record of the migrations that have run on the application's tables. A migration is
//! known by its number, so one that has moved in a release's list would run twice, and the one in its place never.
//!
//! An upgrade records what it runs in its own log entry, and a restore brings the record of its backup. Nothing else
//! changes a row. Other texts that releases have had at an applied number are added as not run, so that their moves are
//! recognised too.

mod comparison;
mod edits;
mod lists;
mod record;
#[cfg(test)]
mod tests;

pub use comparison::{Comparison, Conflict};
pub use lists::MigrationLists;
pub use record::{MigrationRecord, TABLE};
