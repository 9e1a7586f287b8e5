//! Passes a request on to the member that has to serve it. `leader_forwarding` and `target_forwarding` choose the
//! member, and `proxy` carries the request there. `doc/request-path.md` has the design.

pub(crate) mod chunk_framing;
pub(crate) mod disconnect_notice;
pub(crate) mod leader_forwarding;
pub(crate) mod origin;
pub(crate) mod proxy;
mod replay;
pub(crate) mod target_forwarding;
