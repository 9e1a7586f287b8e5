//! What this member observes of its peers: whether they respond, where they are, and which of them it trusts.

pub mod fan_out;
pub mod liveness;
pub mod peer_rotation;
pub mod shared_read;
pub mod trust;
