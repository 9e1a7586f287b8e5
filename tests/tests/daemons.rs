//! Tests that start daemons as processes, and the checks of the handbook.
#![allow(clippy::unwrap_used, clippy::expect_used)]

#[path = "api/main.rs"]
mod api;
#[path = "book/main.rs"]
mod book;
#[path = "cluster/main.rs"]
mod cluster;
#[path = "histories/main.rs"]
mod histories;
#[path = "released/main.rs"]
mod released;
#[path = "upgrade/main.rs"]
mod upgrade;
#[path = "ways_out/main.rs"]
mod ways_out;
