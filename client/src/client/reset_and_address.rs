//! Calls that reset a daemon or change its address.

use http::Method;

use super::Client;
use crate::{AddressRequest, Error, HostAddress, ResetRequest};

/// # Reset and address changes
impl Client {
    /// Resets the daemon to the uninitialised state. The daemon responds first; [`Client::wait_ready`]
    /// returns once it can be initialised again. Unix socket only.
    ///
    /// # Errors
    /// See [`Error`]; 409 for a member of a working cluster, unless `force` is set.
    pub async fn reset(&self, request: &ResetRequest) -> Result<(), Error> {
        self.empty(Method::POST, "/core/control/reset", request).await
    }

    /// Changes the member's cluster address, and returns once the cluster has recorded it. The default
    /// timeout is [`TIMEOUT_INIT`](crate::TIMEOUT_INIT). Unix socket only.
    ///
    /// With a DNS name, the member follows that name whenever its IP address changes.
    ///
    /// # Errors
    /// See [`Error`]; 400 if a name does not resolve to an address that the member can use. On failure the member keeps
    /// its address.
    pub async fn set_address(&self, address: impl Into<HostAddress>) -> Result<(), Error> {
        let address = address.into();
        self.with_hook_timeout().empty(Method::POST, "/core/control/address", AddressRequest { address }).await
    }
}
