//! Calls that reset a daemon or change its address.

use http::Method;

use super::Client;
use crate::{Address, AddressRequest, Error, HostAddress, HostRequest, ResetRequest};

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
    /// # Errors
    /// See [`Error`]. On failure the member keeps its address.
    pub async fn set_address(&self, address: Address) -> Result<(), Error> {
        self.with_hook_timeout().empty(Method::POST, "/core/control/address", AddressRequest { address }).await
    }

    /// Like [`Client::set_address`], but also accepts a DNS name. The member then follows that name whenever its IP
    /// address changes.
    ///
    /// # Errors
    /// As for [`Client::set_address`]; 400 if the name does not resolve to an address that the member can use.
    pub async fn set_host(&self, address: HostAddress) -> Result<(), Error> {
        self.with_hook_timeout().empty(Method::POST, "/core/control/address", HostRequest { address }).await
    }
}
