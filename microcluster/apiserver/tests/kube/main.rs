//! Tests with the `kube` crate: in-process and remote clients, controllers, admission rules and RBAC.

#![allow(clippy::expect_used, clippy::unwrap_used)]

mod admission;
mod apply;
mod client;
mod controller;
mod host;
mod rights;
mod roles;
mod serve;
mod test_server;
mod versions;
