//! The calls of the Core API, one method each.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use http::Method;

use super::{Client, TIMEOUT_DEFAULT, TIMEOUT_INIT};
use crate::{
    ClusterSettings, ClusterSettingsUpdate, ControlRequest, DaemonConfig, DaemonConfigUpdate, DaemonReport,
    DaemonStatus, Empty, Error, Hook, KeyPair, Member, MemberReport, Name, Secret, Server, ServerConfig, ServerStatus,
    SqlDump, SqlRequest, SqlResults, TokenRecord, TokenRequest, Verification,
};

/// The limit for a dump, which holds the whole database in one answer.
pub(super) const DUMP_BYTES_MAX: usize = 1 << 30;
/// The pause of [`Client::wait_ready`] between two tries doubles from the first value to the second.
const READY_INTERVAL_MIN: Duration = Duration::from_millis(2);
const READY_INTERVAL_MAX: Duration = Duration::from_millis(50);

/// The Core API. Every call fails with [`Error::Status`] when the daemon refuses, and with another
/// [`Error`] when no valid answer arrives.
impl Client {
    /// The public status of the daemon.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn status(&self) -> Result<ServerStatus, Error> {
        self.query(Method::GET, "/core/1.0", ()).await
    }

    /// Succeeds when the daemon has started, and fails with code 503 before that.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn ready(&self) -> Result<(), Error> {
        self.empty(Method::GET, "/core/1.0/ready", ()).await
    }

    /// Waits until the daemon has started. An error that a retry cannot resolve ends the wait.
    ///
    /// # Errors
    /// The error of the last try.
    pub async fn wait_ready(&self, timeout: Duration) -> Result<(), Error> {
        let deadline = Instant::now() + timeout;
        let mut interval = READY_INTERVAL_MIN;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            let attempt = self.timeout(left.clamp(READY_INTERVAL_MAX, TIMEOUT_DEFAULT)).ready().await;
            let Err(error) = attempt else { return Ok(()) };
            let starting = match &error {
                Error::Unreachable { source, .. } => source.kind() != std::io::ErrorKind::PermissionDenied,
                Error::Interrupted { .. } | Error::Timeout { .. } => true,
                error => error.code() == Some(503),
            };
            if !starting || Instant::now() + interval >= deadline {
                return Err(error);
            }
            tokio::time::sleep(interval).await;
            interval = (interval * 2).min(READY_INTERVAL_MAX);
        }
    }

    /// The state of the daemon as a member: role, leader, quorum, database, certificates.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn daemon_status(&self) -> Result<DaemonStatus, Error> {
        self.query(Method::GET, "/core/1.0/daemon/status", ()).await
    }

    /// [`Client::daemon_status`] with the fields of later versions: the upgrade that the daemon waits for, its version
    /// of SQLite, and additional servers that are closed.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn daemon_report(&self) -> Result<DaemonReport, Error> {
        self.query(Method::GET, "/core/1.0/daemon/status", ()).await
    }

    /// The additional servers with their addresses.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn daemon_servers(&self) -> Result<BTreeMap<Name, ServerConfig>, Error> {
        self.query(Method::GET, "/core/1.0/daemon/servers", ()).await
    }

    /// Sets the addresses of the additional servers. A server that is left out returns to the product's own address.
    /// The product's hooks run, so the default timeout is [`TIMEOUT_INIT`].
    ///
    /// # Errors
    /// See [`Error`]; 404 for a server that the daemon does not have.
    pub async fn set_daemon_servers(&self, servers: &BTreeMap<Name, ServerConfig>) -> Result<(), Error> {
        self.with_hook_timeout().empty(Method::PUT, "/core/1.0/daemon/servers", servers).await
    }

    /// The configuration of the daemon.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn daemon_config(&self) -> Result<DaemonConfig, Error> {
        self.query(Method::GET, "/core/1.0/daemon/config", ()).await
    }

    /// Replaces the configuration of the daemon: `None` clears a field.
    /// The product's hooks run, so the default timeout is [`TIMEOUT_INIT`].
    ///
    /// # Errors
    /// See [`Error`]; 409 for another name or address.
    pub async fn replace_daemon_config(&self, config: &DaemonConfigUpdate) -> Result<(), Error> {
        self.with_hook_timeout().empty(Method::PUT, "/core/1.0/daemon/config", config).await
    }

    /// Changes the configuration of the daemon: `None` keeps a field.
    /// The product's hooks run, so the default timeout is [`TIMEOUT_INIT`].
    ///
    /// # Errors
    /// See [`Error`]; 409 for another name or address.
    pub async fn change_daemon_config(&self, change: &DaemonConfigUpdate) -> Result<(), Error> {
        self.with_hook_timeout().empty(Method::PATCH, "/core/1.0/daemon/config", change).await
    }

    /// Bootstraps or joins a cluster. Returns when the product's hooks are done, so the default timeout
    /// is [`TIMEOUT_INIT`]. Unix socket only.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn control(&self, request: &ControlRequest) -> Result<(), Error> {
        self.with_hook_timeout().empty(Method::POST, "/core/control", request).await
    }

    /// Stops the daemon, which answers before it stops. Unix socket only.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn shutdown(&self) -> Result<(), Error> {
        self.empty(Method::POST, "/core/control/shutdown", ()).await
    }

    /// The members of the cluster, each with its live status.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn cluster_members(&self) -> Result<Vec<Member>, Error> {
        self.query(Method::GET, "/core/1.0/cluster", ()).await
    }

    /// [`Client::cluster_members`] with further findings about each member, such as a wrong clock.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn cluster_report(&self) -> Result<Vec<MemberReport>, Error> {
        self.query(Method::GET, "/core/1.0/cluster", ()).await
    }

    /// One member of the cluster.
    ///
    /// # Errors
    /// See [`Error`]; 404 when no member has this name.
    pub async fn cluster_member(&self, name: &Name) -> Result<Member, Error> {
        self.query(Method::GET, &format!("/core/1.0/cluster/{name}"), ()).await
    }

    /// [`Client::cluster_member`] with further findings, such as a wrong clock.
    ///
    /// # Errors
    /// See [`Error`]; 404 when no member has this name.
    pub async fn cluster_member_report(&self, name: &Name) -> Result<MemberReport, Error> {
        self.query(Method::GET, &format!("/core/1.0/cluster/{name}"), ()).await
    }

    /// Removes a member, which keeps its data in the folder `database.removed`. `force` also removes a member that does
    /// not answer. The product's hooks run, so the default timeout is [`TIMEOUT_INIT`].
    ///
    /// # Errors
    /// See [`Error`]; 404 when no member has this name.
    pub async fn remove_cluster_member(&self, name: &Name, force: bool) -> Result<(), Error> {
        let force = if force { "?force=1" } else { "" };
        self.with_hook_timeout().empty(Method::DELETE, &format!("/core/1.0/cluster/{name}{force}"), ()).await
    }

    /// [Removes a member](Client::remove_cluster_member) and deletes its data. A member that cannot be reached keeps
    /// its data.
    ///
    /// # Errors
    /// See [`Error`]; 404 when no member has this name.
    pub async fn remove_cluster_member_and_data(&self, name: &Name, force: bool) -> Result<(), Error> {
        let path = format!("/core/1.0/cluster/{name}?force={}&delete-data=1", u8::from(force));
        self.with_hook_timeout().empty(Method::DELETE, &path, ()).await
    }

    /// The settings that all members share.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn cluster_settings(&self) -> Result<ClusterSettings, Error> {
        self.query(Method::GET, "/core/1.0/settings", ()).await
    }

    /// Changes the settings of the cluster, and returns the new ones.
    ///
    /// # Errors
    /// See [`Error`]; 400 for an even number of voters, 503 while some members have an earlier version.
    pub async fn change_cluster_settings(&self, update: &ClusterSettingsUpdate) -> Result<ClusterSettings, Error> {
        self.query(Method::PATCH, "/core/1.0/settings", update).await
    }

    /// Runs a hook of the product on the member `target`, or on the called member for `None`.
    ///
    /// # Errors
    /// See [`Error`]; the hook's own error when the hook fails.
    pub async fn run_hook(&self, hook: &Hook, target: Option<&Name>) -> Result<(), Error> {
        let target = target.map(|name| format!("?target={name}")).unwrap_or_default();
        self.empty(Method::POST, &format!("/core/internal/hooks/{}{target}", hook.name()), hook).await
    }

    /// Replaces a certificate: `server` on the daemon that answers, `cluster` and those of additional servers on all
    /// members.
    ///
    /// # Errors
    /// See [`Error`]; 400 for an invalid pair, 409 for a `server` without the name of the member.
    pub async fn set_certificate(&self, name: &Name, pair: &KeyPair) -> Result<(), Error> {
        self.empty(Method::PUT, &format!("/core/1.0/cluster/certificates/{name}"), pair).await
    }

    /// Compares the databases of all members at one log index.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn verify_database(&self) -> Result<Verification, Error> {
        self.query(Method::POST, "/core/1.0/database/verify", ()).await
    }

    /// The join tokens that have not been used.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn tokens(&self) -> Result<Vec<TokenRecord>, Error> {
        self.query(Method::GET, self.tokens_path(), ()).await
    }

    /// Makes a join token.
    ///
    /// # Errors
    /// See [`Error`]; 409 when this name already has a token.
    pub async fn add_token(&self, request: &TokenRequest) -> Result<Secret, Error> {
        self.query(Method::POST, self.tokens_path(), request).await
    }

    /// Revokes a join token.
    ///
    /// # Errors
    /// See [`Error`]; 404 when this name has no token.
    pub async fn revoke_token(&self, name: &Name) -> Result<(), Error> {
        self.empty(Method::DELETE, &format!("/core/1.0/tokens/{name}"), ()).await
    }

    /// Runs statements as one atomic transaction.
    ///
    /// # Errors
    /// See [`Error`]; 400 for bad SQL, 409 for a broken unique constraint.
    pub async fn sql(&self, request: &SqlRequest) -> Result<SqlResults, Error> {
        self.query(Method::POST, "/core/internal/sql", request).await
    }

    /// The database as SQL that restores it, or its schema alone; at most 1 GiB.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn sql_dump(&self, schema_only: bool) -> Result<SqlDump, Error> {
        let schema = if schema_only { "?schema=1" } else { "" };
        self.response_limit(DUMP_BYTES_MAX).query(Method::GET, &format!("/core/internal/sql{schema}"), ()).await
    }

    /// Version 0.1.0 serves the tokens on the control socket alone.
    fn tokens_path(&self) -> &'static str {
        match self.server() {
            Server::Unix(_) => "/core/control/tokens",
            Server::Tls(_) => "/core/1.0/tokens",
        }
    }

    /// The client for calls that run the product's hooks: its own timeout, or [`TIMEOUT_INIT`].
    pub(super) fn with_hook_timeout(&self) -> Client {
        self.timeout(self.timeout.unwrap_or(TIMEOUT_INIT))
    }

    pub(super) async fn empty(&self, method: Method, path: &str, body: impl serde::Serialize) -> Result<(), Error> {
        self.query::<Empty>(method, path, body).await.map(|_| ())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_clients_own_timeout_holds_for_hooks() {
        let client = Client::unix("control.socket");
        assert_eq!(client.with_hook_timeout().timeout, Some(TIMEOUT_INIT));
        // A timeout that equals the default of other calls counts as the client's own.
        for own in [Duration::from_secs(5), TIMEOUT_DEFAULT] {
            assert_eq!(client.timeout(own).with_hook_timeout().timeout, Some(own));
        }
    }
}
