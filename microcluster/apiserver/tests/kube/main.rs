//! Programs with the `kube` crate: clients and controllers in the process and over the network, rules of the product,
//! and rights.

#![allow(clippy::expect_used, clippy::unwrap_used)]

mod admission;
mod apply;
mod client;
mod controller;
mod host;
mod rights;
mod serve;
mod test_server;
mod versions;
