//! Tests whose daemons run inside the test process, on `microcluster::testing::Cluster`.
#![allow(clippy::unwrap_used, clippy::expect_used)]

#[path = "lifecycle/main.rs"]
mod lifecycle;
#[path = "sdk/main.rs"]
mod sdk;
