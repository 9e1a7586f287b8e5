//! Calls that reset a daemon, change its address, or inspect and move its additional servers.

use std::collections::BTreeMap;

use http::Method;

use super::Client;
use crate::{AddressRequest, Error, HostAddress, Name, ResetRequest, ServerConfig, ServerReport};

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

/// # Additional servers
impl Client {
    /// Returns the additional servers that have an address, with the certificates that they present.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn server_reports(&self) -> Result<BTreeMap<Name, ServerReport>, Error> {
        self.query(Method::GET, "/core/1.0/daemon/servers/status", ()).await
    }

    /// Returns the names of all additional servers, including those that have no address.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn server_names(&self) -> Result<Vec<Name>, Error> {
        self.query(Method::GET, "/core/1.0/daemon/servers/names", ()).await
    }

    /// Moves these servers, and leaves the others alone. `None` restores the application's default address.
    ///
    /// # Errors
    /// See [`Error`]; 400 for an unknown server, 409 if an address cannot be used.
    pub async fn move_servers(&self, moves: &BTreeMap<Name, Option<ServerConfig>>) -> Result<(), Error> {
        self.with_hook_timeout().empty(Method::PATCH, "/core/1.0/daemon/servers", moves).await
    }
}
