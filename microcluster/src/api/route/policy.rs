//! A route's policy. Each decision is made once, when the route is built, and the stages only match on it.
//!
//! With plain flags instead, several stages would derive the same decision, and would do so again for each request.

use std::time::Duration;

use super::Forwarder;

/// The maximum body size in bytes, unless a route overrides it.
pub(crate) const BODY_MAX: usize = 1 << 20;

/// Which member runs the handler. The other members forward the request to it.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Placement {
    /// The member that received the request.
    Here,
    /// The member that `?target=NAME` names, or else the one that received the request.
    Target,
    /// The leader. A request with its own rules for retries has its own forwarder.
    Leader(Option<Forwarder>),
}

impl Placement {
    pub fn is_leader(self) -> bool {
        matches!(self, Placement::Leader(_))
    }

    pub fn is_target(self) -> bool {
        matches!(self, Placement::Target)
    }

    pub fn may_forward(self) -> bool {
        !matches!(self, Placement::Here)
    }
}

/// What happens to the handler when its client disconnects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OnDisconnect {
    /// The handler is dropped.
    Cancel,
    /// An application's handler continues. A revocation of its caller's access still stops its writes.
    Continue,
    /// A change of the cluster runs to completion, with its hooks, even if it revokes its own caller.
    Complete,
}

/// When the caller's access is confirmed against the cluster's newest state, because the member that has admitted the
/// request may have missed a revocation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Confirmation {
    /// With each read and write of the handler.
    WithData,
    /// As `WithData`, but only for users. Members diagnose each other with these reads, even while their member tables
    /// differ.
    WithDataOfUsers,
    /// As `WithData`, and also in the background if the request was forwarded. Once the access is confirmed, the
    /// handler may remove the member that forwarded the request.
    AlsoIfForwarded,
    /// Before the handler, because a change of the cluster has effects before its first write.
    First,
    /// As `First`, but only if the cluster responds promptly, because operators need the route during an outage.
    FirstIfQuorum,
}

/// Which of the member's limits apply to the route's requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Capacity {
    /// Each client has a share of the request slots and of the memory budget.
    Shared,
    /// The requests need no slot, because members and operators keep an overloaded cluster running with them.
    Exempt,
    /// As `Exempt`, and served on the control runtime and in reserve connection slots: to members and the control
    /// socket, or to all clients if the route is open. The handler must be quick and must not run application code.
    Reserved,
}

/// Where the route's requests appear, in addition to the metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Visibility {
    /// Nowhere, because the route has a high rate.
    Hidden,
    /// Each request has a span in the log, and a shutdown reports those that it drops.
    Logged,
    /// As `Logged`, and `status` lists the mutating requests that are running.
    Listed,
}

/// How a request's body is limited and counted.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BodyRules {
    pub bytes_max: usize,
    /// `None` for the listener's default.
    pub timeout: Option<Duration>,
    /// The handler may collect the body with code that has no timeout, such as axum's extractors.
    pub may_be_collected: bool,
    /// The objects of a JSON body become structs, not maps, so the body needs less of the memory budget.
    pub is_typed: bool,
}

impl Default for BodyRules {
    fn default() -> Self {
        BodyRules { bytes_max: BODY_MAX, timeout: None, may_be_collected: false, is_typed: false }
    }
}
