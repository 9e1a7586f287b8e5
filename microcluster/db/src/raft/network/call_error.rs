//! Why a call to another member failed.

use std::io;
use std::sync::Arc;

use super::NotTrusted;
use crate::entry::NodeId;

/// Why a call got no reply.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum CallError {
    /// The call was not sent, because the peer cannot be reached.
    #[error("cannot reach the member at {address}: {reason}")]
    Unreachable { address: String, reason: Arc<str>, found: AtAddress },
    /// The connection broke after the call was sent. The peer may have run the call.
    #[error("the connection to the member at {address} broke: {reason}")]
    Broken { address: String, reason: Arc<str> },
    /// The peer sends nothing. It may have run the call.
    #[error("the member at {address} is not responding")]
    Unresponsive { address: String },
    /// The call was not sent, because too many calls wait for the peer.
    #[error("too many calls are waiting for the member at {address}")]
    Full { address: String },
}

/// What responds at a peer's address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AtAddress {
    /// No member that this one can talk to.
    NoMember,
    /// A server that does not trust this member, or that this member does not trust.
    Untrusted,
    /// A member with another id.
    OtherNode,
    /// A member whose database stems from another recovery.
    OtherRecovery,
}

/// A member with another id responds.
#[derive(Debug, thiserror::Error)]
#[error("node {found} answers there, not node {wanted}")]
pub(super) struct OtherNode {
    pub found: NodeId,
    pub wanted: NodeId,
}

/// The peer's database is from another recovery. The text says what to do.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct OtherRecovery(pub String);

impl AtAddress {
    /// Reads the response from the error of the connection.
    pub(super) fn of(error: &io::Error) -> AtAddress {
        match error.get_ref() {
            Some(inner) if inner.is::<NotTrusted>() => AtAddress::Untrusted,
            Some(inner) if inner.is::<OtherNode>() => AtAddress::OtherNode,
            Some(inner) if inner.is::<OtherRecovery>() => AtAddress::OtherRecovery,
            _ => AtAddress::NoMember,
        }
    }
}
