//! The cluster test harness: starts and kills real daemons, and drives them through their public interfaces.
//!
//! A test creates a [`TestCluster`] or individual [`Daemon`]s, acts, and waits for conditions with [`eventually`].
//! Dropping them kills the processes and removes the directories. A failing test prints the tail of each daemon's log.

// The harness panics, because that is how a test fails.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::missing_panics_doc)]

mod binaries;
mod breakpoints;
mod cluster;
mod daemon;
mod distance;
#[cfg(doctest)]
mod handbook;
mod identity;
mod ledger;
mod microctl;
mod network;
mod no_retry_clients;
pub mod notes;
pub mod pgbench;
pub mod preload;
mod raw_http;
mod retry;
mod rolling;
mod seed;
mod status_invariant;
mod wait;
mod writers;

pub use binaries::binary;
pub use breakpoints::until_held;
pub use cluster::TestCluster;
pub use daemon::Daemon;
pub use distance::Distance;
pub use identity::{Authority, self_signed, stranger};
pub use ledger::Ledger;
pub use microcluster::testing::{address_free, eventually};
pub use microctl::{Finished, finished, microctl, microctl_command, microctl_with, status_says};
pub use network::Network;
pub use no_retry_clients::{Requests, Tally, Unretried};
pub use raw_http::{Answer, Caller, Payload, Protocol, Target};
pub use rolling::RollingUpgrade;
pub use seed::Seed;
pub use wait::{DEADLINE, until};
pub use writers::Writers;
