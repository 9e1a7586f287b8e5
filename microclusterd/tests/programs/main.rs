//! Runs the binaries `microclusterd` and `microctl`.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod demo;
mod first_hour;
mod go_daemon;
mod usage;
