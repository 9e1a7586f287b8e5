//! Builder methods for unattended bootstrap and join, without `microctl init`.

use std::path::PathBuf;

use super::Builder;

impl Builder {
    /// Registers with the ticket in this file, waits for approval, and joins. Use this to provision machines from one
    /// image; see `doc/fleet.md` in the handbook. A daemon that is already a member ignores this.
    ///
    /// The cluster address is the local IP address from which the machine reaches the cluster, with the given port.
    pub fn register(mut self, ticket: impl Into<PathBuf>, port: u16) -> Self {
        self.product.settings.unattended.register = Some((ticket.into(), port));
        self
    }

    /// Bootstraps a new cluster from this YAML file, which has `name`, `address`, and optionally `owner` (the first
    /// admin's certificate, in PEM), `cert-names` and `config`. Use this only on the first machine. A daemon that has
    /// ever been a member ignores it, so that a removed member does not bootstrap a second cluster.
    pub fn bootstrap(mut self, file: impl Into<PathBuf>) -> Self {
        self.product.settings.unattended.bootstrap = Some(file.into());
        self
    }
}
