//! Bootstrap, joins, removals and their hooks, as automation runs them: concurrently, repeatedly and during faults.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod commands;
mod init_hooks;
mod journal;
mod late_hooks;
mod search;
mod stalls;
