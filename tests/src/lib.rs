//! The cluster test harness: starts and kills real daemons, and drives them through their public interfaces.
//!
//! A test creates a [`TestCluster`] or individual [`Daemon`]s, acts, and waits for conditions with [`eventually`].
//! Dropping them kills the processes and removes the directories. A failing test prints the tail of each daemon's log.
//!
//! `TestCluster`'s joins, `Daemon::token` and `Daemon::sql` retry after a 429 or 503, and after a 504 or a timeout
//! where that cannot repeat a write. To see the first error, call `Daemon::join` or `Daemon::try_sql`. A 429 or 503
//! fails the test unless an injected fault, an election or `Daemon::expect_waits` explains it.
//!
//! [`Fixtures`] adds users and runs SQL, for these daemons and for members that run inside the test.
//!
//! Once a test kills, suspends or partitions a member of a `TestCluster`, the harness writes through every member each
//! second. The test fails if `microctl status` says "healthy" although a member's writes have failed for ten seconds.
//! For other kinds of fault, call `Daemon::expect_faults`. To test the CPU profiler, build with `--features
//! microclusterd/profiler` and run the `debug::` tests with the same flag.

// The harness panics, because that is how a test fails.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::missing_panics_doc)]

mod binaries;
mod breakpoints;
mod cluster;
mod daemon;
mod distance;
pub mod evolving;
mod fixtures;
#[cfg(doctest)]
mod handbook;
mod identity;
pub mod keyed_orders;
mod ledger;
pub mod machine;
mod microctl;
mod network;
mod no_retry_clients;
pub mod notes;
pub mod orders;
pub mod pgbench;
mod port;
pub mod preload;
mod raw_http;
mod report;
mod retry;
mod rolling;
pub mod s3_server;
mod seed;
mod status_invariant;
mod wait;
mod writers;

pub use binaries::{binary, build_directory};
pub use breakpoints::until_held;
pub use cluster::TestCluster;
pub use daemon::Daemon;
pub use distance::Distance;
pub use fixtures::{Fixtures, rows};
pub use identity::{Authority, self_signed, untrusted};
pub use ledger::Ledger;
pub use microcluster::testing::{address_free, eventually};
pub use microctl::{
    Finished, finished, microctl, microctl_command, microctl_with, on_terminal, on_terminal_answering, status_finds,
    status_says,
};
pub use network::Network;
pub use no_retry_clients::{Requests, Tally, Unretried};
pub use port::reserved_port;
pub use raw_http::{Answer, Caller, Payload, Protocol, Target};
pub use report::report_skipped;
pub use rolling::RollingUpgrade;
pub use seed::Seed;
pub use wait::{DEADLINE, until};
pub use writers::Writers;
