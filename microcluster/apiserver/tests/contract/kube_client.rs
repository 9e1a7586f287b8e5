//! Tests with the `kube` crate: in-process and remote clients, controllers, admission rules and RBAC.

mod admission;
mod apply;
mod client;
mod computed_kinds;
mod controller;
mod host;
mod host_cluster;
mod rbac;
mod roles;
mod test_server;
mod versions;
