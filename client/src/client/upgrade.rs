//! The calls about an upgrade of the cluster.

use http::Method;

use super::Client;
use crate::{Error, Name, UpgradeReport, UpgradeRequest};

const PATH: &str = "/core/1.0/upgrade";

impl Client {
    /// Where the upgrade of the cluster stands.
    ///
    /// # Errors
    /// See [`Error`]; 404 from a daemon of an earlier version.
    pub async fn upgrade_report(&self) -> Result<UpgradeReport, Error> {
        self.query(Method::GET, PATH, ()).await
    }

    /// Lets the present upgrade go on without members that do not answer. They stay members, and serve again once they
    /// have the new version.
    ///
    /// # Errors
    /// See [`Error`]; 404 for an unknown member, 409 for a member that answers or that no upgrade waits for.
    pub async fn upgrade_without(&self, members: &[Name]) -> Result<UpgradeReport, Error> {
        self.query(Method::POST, PATH, UpgradeRequest { without: members.to_vec() }).await
    }
}
