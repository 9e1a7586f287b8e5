//! The SDK from outside: in-process daemons, their additional servers, SQL splitting, and the layers of the source.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod daemon;
mod layers;
mod servers;
mod sql_text;

use std::panic::{RefUnwindSafe, UnwindSafe};

/// Programs may use these in `catch_unwind`.
#[test]
fn types_with_a_lock_may_cross_a_panic() {
    fn crosses<T: UnwindSafe + RefUnwindSafe>() {}
    crosses::<microcluster::Metrics>();
    crosses::<microcluster::db::Watch>();
    crosses::<microcluster::PreparedRecovery>();
}
