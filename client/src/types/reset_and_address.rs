//! Control socket requests that reset a daemon or change its address.

use serde::{Deserialize, Serialize};

use crate::HostAddress;

/// A request to reset a daemon to the uninitialised state, so that it can join or bootstrap a cluster
/// again. The other members are not consulted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct ResetRequest {
    /// Delete the database instead of keeping it in `database.removed`.
    pub delete_data: bool,
    /// Reset the daemon even if it is a member of a working cluster.
    pub force: bool,
}

impl ResetRequest {
    /// Sets whether to delete the database instead of keeping it in `database.removed`.
    #[must_use]
    pub fn delete_data(mut self, delete_data: bool) -> Self {
        self.delete_data = delete_data;
        self
    }

    /// Sets whether to reset the daemon even if it is a member of a working cluster.
    #[must_use]
    pub fn force(mut self, force: bool) -> Self {
        self.force = force;
        self
    }
}

/// A request to change a member's cluster address.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct AddressRequest {
    /// The new address, at which the other members reach this one, as `IP:PORT` or `HOST:PORT`.
    pub address: HostAddress,
}
