//! Passes a request on to the member that has to serve it.

pub(super) mod leader_forwarding;
pub(super) mod target_proxy;
