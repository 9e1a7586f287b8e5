//! Calls that inspect and move additional servers, also before bootstrap or join.

use std::collections::BTreeMap;

use http::Method;

use super::Client;
use crate::{Error, Name, ServerConfig, ServerReport};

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
