//! The identity of a request, which it keeps when it is sent again.

use serde::{Deserialize, Serialize};

/// Identifies a request. `origin` is a new random number each time that a member opens its database, and `sequence`
/// counts from 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RequestId {
    pub origin: u64,
    pub sequence: u64,
}
