//! Passes a request on to the member that has to serve it. `leader_forwarding` and `target_forwarding` choose the
//! member, and `proxy` carries the request there. `doc/request-path.md` has the design.

pub(super) mod chunk_framing;
pub(super) mod disconnect_notice;
pub(super) mod leader_forwarding;
pub(super) mod origin;
pub(super) mod proxy;
mod replay;
pub(super) mod target_forwarding;
mod tunnel;
