//! The client against a test server and recorded exchanges, and its parsers.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod contract;
mod failover;
mod parsers;
mod progress;
mod requests;
mod server;
