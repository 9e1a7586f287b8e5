//! Calls that inspect and unblock a rolling upgrade.

use http::Method;

use super::Client;
use crate::{Error, Name, UpgradeReport, UpgradeRequest};

const PATH: &str = "/core/1.0/upgrade";

/// # Rolling upgrades
impl Client {
    /// Returns the progress of the cluster's upgrade.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn upgrade_report(&self) -> Result<UpgradeReport, Error> {
        self.query(Method::GET, PATH, ()).await
    }

    /// Lets the current upgrade proceed without the given unresponsive members. They remain members,
    /// and serve requests again once they run the new version.
    ///
    /// # Errors
    /// See [`Error`]; 404 for an unknown member, 409 for a member that is responsive or is not blocking
    /// an upgrade.
    pub async fn upgrade_without(&self, members: &[Name]) -> Result<UpgradeReport, Error> {
        self.query(Method::POST, PATH, UpgradeRequest { without: members.to_vec() }).await
    }
}
