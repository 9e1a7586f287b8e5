//! Daemons of an application in the test process: hooks, additional servers and upgrades.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod daemon;
mod servers;

use std::panic::{RefUnwindSafe, UnwindSafe};

/// Programs may use these in `catch_unwind`.
#[test]
fn types_with_a_lock_may_cross_a_panic() {
    fn crosses<T: UnwindSafe + RefUnwindSafe>() {}
    crosses::<microcluster::Metrics>();
    crosses::<microcluster::db::Watch>();
    crosses::<microcluster::PreparedRecovery>();
}
