//! The calls of the Core API, one method each.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use http::Method;

use super::{Client, TIMEOUT_DEFAULT, TIMEOUT_INIT};
use crate::{
    Backoff, ClusterSettings, ClusterSettingsUpdate, ControlRequest, DaemonConfig, DaemonConfigUpdate, DaemonStatus,
    Empty, Error, Hook, Member, Name, RepairProgress, Secret, Server, ServerConfig, ServerStatus, ShutdownReport,
    ShutdownRequest, SqlDump, SqlRequest, SqlResponse, SqlResults, TokenRecord, TokenRequest, UpgradeReport,
    UpgradeRequest, Verification,
};

/// The size limit of a dump, which holds the whole database in one response.
const DUMP_BYTES_MAX: usize = 1 << 30;
/// Bounds of the exponential backoff in [`Client::wait_ready`].
const READY_INTERVAL_MIN: Duration = Duration::from_millis(2);
const READY_INTERVAL_MAX: Duration = Duration::from_millis(50);

/// # Daemon status
impl Client {
    /// Returns the daemon's public status.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn status(&self) -> Result<ServerStatus, Error> {
        self.query(Method::GET, "/core/1.0", ()).await
    }

    /// Succeeds if the daemon has started, and fails with status 503 until then.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn ready(&self) -> Result<(), Error> {
        self.empty(Method::GET, "/core/1.0/ready", ()).await
    }

    /// Waits until the daemon has started. Returns early on an error that is not retryable.
    ///
    /// # Errors
    /// The error of the last attempt.
    pub async fn wait_ready(&self, timeout: Duration) -> Result<(), Error> {
        let deadline = Instant::now() + timeout;
        let mut backoff = Backoff::new(READY_INTERVAL_MIN, READY_INTERVAL_MAX);
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            let attempt = self.timeout(left.clamp(READY_INTERVAL_MAX, TIMEOUT_DEFAULT)).ready().await;
            let Err(error) = attempt else { return Ok(()) };
            let starting = match &error {
                Error::Unreachable { source, .. } => source.kind() != std::io::ErrorKind::PermissionDenied,
                Error::Interrupted { .. } | Error::Timeout { .. } => true,
                error => error.code() == Some(503),
            };
            if !starting || Instant::now() + backoff.limit() >= deadline {
                return Err(error);
            }
            backoff.wait().await;
        }
    }

    /// Returns the member's status: role, leader, quorum, database, certificates, pending upgrade and more.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn daemon_status(&self) -> Result<DaemonStatus, Error> {
        self.query(Method::GET, "/core/1.0/daemon/status", ()).await
    }
}

/// # Daemon configuration
impl Client {
    /// Returns the additional servers and their addresses.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn daemon_servers(&self) -> Result<BTreeMap<Name, ServerConfig>, Error> {
        self.query(Method::GET, "/core/1.0/daemon/servers", ()).await
    }

    /// Sets the addresses of the additional servers. An omitted server reverts to the address that the
    /// application defines. This runs the application's hooks, so the default timeout is
    /// [`TIMEOUT_INIT`].
    ///
    /// # Errors
    /// See [`Error`]; 404 for an unknown server.
    pub async fn set_daemon_servers(&self, servers: &BTreeMap<Name, ServerConfig>) -> Result<(), Error> {
        self.with_hook_timeout().empty(Method::PUT, "/core/1.0/daemon/servers", servers).await
    }

    /// Returns the daemon's configuration.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn daemon_config(&self) -> Result<DaemonConfig, Error> {
        self.query(Method::GET, "/core/1.0/daemon/config", ()).await
    }

    /// Replaces the daemon's configuration; `None` clears a field. This runs the application's hooks,
    /// so the default timeout is [`TIMEOUT_INIT`].
    ///
    /// # Errors
    /// See [`Error`]; 409 if the name or address differs from the member's.
    pub async fn replace_daemon_config(&self, config: &DaemonConfigUpdate) -> Result<(), Error> {
        self.with_hook_timeout().empty(Method::PUT, "/core/1.0/daemon/config", config).await
    }

    /// Updates the daemon's configuration; `None` leaves a field unchanged. This runs the application's
    /// hooks, so the default timeout is [`TIMEOUT_INIT`].
    ///
    /// # Errors
    /// See [`Error`]; 409 if the name or address differs from the member's.
    pub async fn change_daemon_config(&self, change: &DaemonConfigUpdate) -> Result<(), Error> {
        self.with_hook_timeout().empty(Method::PATCH, "/core/1.0/daemon/config", change).await
    }
}

/// # Bootstrap, join and shutdown
impl Client {
    /// Bootstraps or joins a cluster. Returns once the application's hooks have finished, so the
    /// default timeout is [`TIMEOUT_INIT`]. Unix socket only.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn control(&self, request: &ControlRequest) -> Result<(), Error> {
        self.long_post::<Empty>("/core/control", request).await.map(drop)
    }

    /// Shuts the daemon down. It responds before it exits. Unix socket only.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn shutdown(&self) -> Result<(), Error> {
        self.empty(Method::POST, "/core/control/shutdown", ()).await
    }

    /// Like [`Client::shutdown`], but with options. The daemon responds once it has passed its vote on or kept it.
    ///
    /// # Errors
    /// See [`Error`]; 409 if a required quorum would not remain. The daemon then keeps running.
    pub async fn shutdown_with(&self, request: &ShutdownRequest) -> Result<ShutdownReport, Error> {
        self.with_hook_timeout().query(Method::POST, "/core/control/stop", request).await
    }
}

/// # Members and cluster settings
impl Client {
    /// Lists the cluster's members with their live status, and with diagnostics such as clock skew.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn cluster_members(&self) -> Result<Vec<Member>, Error> {
        self.query(Method::GET, "/core/1.0/cluster", ()).await
    }

    /// Returns one member.
    ///
    /// # Errors
    /// See [`Error`]; 404 when no member has this name.
    pub async fn cluster_member(&self, name: &Name) -> Result<Member, Error> {
        self.query(Method::GET, &format!("/core/1.0/cluster/{name}"), ()).await
    }

    /// Removes a member, which keeps its data in the directory `database.removed`. With `force`, an
    /// unresponsive member is removed too. This runs the application's hooks, so the default timeout is
    /// [`TIMEOUT_INIT`].
    ///
    /// # Errors
    /// See [`Error`]; 404 when no member has this name.
    pub async fn remove_cluster_member(&self, name: &Name, force: bool) -> Result<(), Error> {
        self.remove_cluster_member_with_warnings(name, force, false).await.map(drop)
    }

    /// [Removes a member](Client::remove_cluster_member), and returns a warning for each of the application's requests
    /// that has outlasted the member's drain timeout. A forced removal does not wait for them, and warns if the hook
    /// `pre_remove` has not succeeded. With `delete_data`, the member deletes its data, unless it is unreachable.
    ///
    /// # Errors
    /// See [`Error`]; 404 when no member has this name.
    pub async fn remove_cluster_member_with_warnings(
        &self,
        name: &Name,
        force: bool,
        delete_data: bool,
    ) -> Result<Vec<String>, Error> {
        self.remove_member(name, [("force=1", force), ("delete-data=1", delete_data), ("keep-rows=1", false)]).await
    }

    /// Like [`Client::remove_cluster_member_with_warnings`], but keeps the machine's row in `core_machines`, and the
    /// rows that refer to it. A daemon that joins under this name gets them back.
    ///
    /// # Errors
    /// See [`Error`]; 404 when no member has this name.
    pub async fn remove_cluster_member_keeping_rows(
        &self,
        name: &Name,
        force: bool,
        delete_data: bool,
    ) -> Result<Vec<String>, Error> {
        self.remove_member(name, [("force=1", force), ("delete-data=1", delete_data), ("keep-rows=1", true)]).await
    }

    async fn remove_member(&self, name: &Name, flags: [(&str, bool); 3]) -> Result<Vec<String>, Error> {
        #[derive(serde::Deserialize)]
        struct Warned {
            warnings: Vec<String>,
        }
        let query: Vec<&str> = flags.into_iter().filter_map(|(flag, is_set)| is_set.then_some(flag)).collect();
        let path = format!("/core/1.0/cluster/{name}?{}", query.join("&")).trim_end_matches('?').to_owned();
        crate::call_scope::CallScope::note_removal();
        let client = self.with_hook_timeout();
        let body = client.within_timeout(client.answer(Method::DELETE, &path, bytes::Bytes::new())).await?;
        client.metadata::<serde::de::IgnoredAny>(&path, &body)?;
        Ok(serde_json::from_slice(&body).map(|Warned { warnings }| warnings).unwrap_or_default())
    }

    /// Transfers leadership to the voter `name`, and returns when it leads.
    ///
    /// # Errors
    /// See [`Error`]; 404 when no member has this name, 409 when it is not a voter or is outside the preferred failure
    /// domain, 503 when it cannot lead now.
    pub async fn transfer_leadership(&self, name: &Name) -> Result<(), Error> {
        self.empty(Method::PUT, &format!("/core/1.0/leader/{name}"), ()).await
    }

    /// Returns the cluster-wide settings.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn cluster_settings(&self) -> Result<ClusterSettings, Error> {
        self.query(Method::GET, "/core/1.0/settings", ()).await
    }

    /// Updates the cluster-wide settings and returns the result.
    ///
    /// # Errors
    /// See [`Error`]; 400 for an even number of voters.
    pub async fn change_cluster_settings(&self, update: &ClusterSettingsUpdate) -> Result<ClusterSettings, Error> {
        self.query(Method::PATCH, "/core/1.0/settings", update).await
    }

    /// Runs an application hook on the member `target`, or on the connected member if `target` is `None`.
    ///
    /// # Errors
    /// See [`Error`]; the hook's own error when the hook fails.
    pub async fn run_hook(&self, hook: &Hook, target: Option<&Name>) -> Result<(), Error> {
        let target = target.map(|name| format!("?target={name}")).unwrap_or_default();
        self.empty(Method::POST, &format!("/core/internal/hooks/{}{target}", hook.name()), hook).await
    }
}

/// # Replica verification
impl Client {
    /// Compares the databases of all members at one log index. The default timeout is [`TIMEOUT_INIT`].
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn verify_database(&self) -> Result<Verification, Error> {
        self.long_post("/core/1.0/database/verify", ()).await
    }

    /// Takes one step to give all members the data of `source`. Use this if the cluster does not repair diverged
    /// replicas by itself, and call it until the repair is complete. Each rebuilt member keeps its old database in
    /// `database.damaged`.
    ///
    /// # Errors
    /// See [`Error`]; 409 if `source` is corrupt, may never vote or is outvoted by a majority, and 503 while a member
    /// cannot be compared.
    pub async fn repair_database(&self, source: &Name) -> Result<RepairProgress, Error> {
        self.long_post(&format!("/core/1.0/database/repair/{source}"), ()).await
    }

    /// Dismisses the warnings about skipped writes, and about members that were rebuilt because their rows differed.
    /// The old databases stay.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn dismiss_repair_warnings(&self) -> Result<(), Error> {
        self.empty(Method::DELETE, "/core/1.0/database/repair-warnings", ()).await
    }
}

/// # Join tokens
impl Client {
    /// Lists the unused join tokens.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn tokens(&self) -> Result<Vec<TokenRecord>, Error> {
        self.query(Method::GET, self.tokens_path(), ()).await
    }

    /// Creates a join token.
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
}

/// # SQL
impl Client {
    /// Runs statements as one atomic transaction.
    ///
    /// # Errors
    /// See [`Error`]; 400 for invalid SQL, 409 for a unique constraint violation, and 413 for a result of more than
    /// 16 MiB, which [`Client::sql_stream`] can read.
    pub async fn sql(&self, request: &SqlRequest) -> Result<SqlResults, Error> {
        const TOO_LARGE: &str = "the result is over the limit of 16 MiB; `microctl sql -f csv` with the query as its \
                                 argument streams any number of rows, and so does Client::sql_stream";
        match self.sql_stream(request).await? {
            SqlResponse::Whole(results) => Ok(results),
            SqlResponse::Streamed(_) => Err(Error::status(413, TOO_LARGE)),
        }
    }

    /// Dumps the application's tables, or only the schema of all tables, as an SQL script of at most 256 MiB. The
    /// cluster's keys and tokens are only in a [backup](Client::backup).
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn sql_dump(&self, schema_only: bool) -> Result<SqlDump, Error> {
        let schema = if schema_only { "?schema=1" } else { "" };
        self.response_limit(DUMP_BYTES_MAX).query(Method::GET, &format!("/core/internal/sql{schema}"), ()).await
    }

    fn tokens_path(&self) -> &'static str {
        match self.server() {
            Server::Unix(_) => "/core/control/tokens",
            Server::Tls(_) => "/core/1.0/tokens",
        }
    }

    /// The client for calls that run the application's hooks: its own timeout, or [`TIMEOUT_INIT`].
    pub(super) fn with_hook_timeout(&self) -> Client {
        self.timeout(self.timeout.unwrap_or(TIMEOUT_INIT))
    }

    pub(super) async fn empty(&self, method: Method, path: &str, body: impl serde::Serialize) -> Result<(), Error> {
        self.query::<Empty>(method, path, body).await.map(|_| ())
    }
}

const UPGRADE_PATH: &str = "/core/1.0/upgrade";

/// # Rolling upgrades
impl Client {
    /// Returns the progress of the cluster's upgrade.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn upgrade_report(&self) -> Result<UpgradeReport, Error> {
        self.query(Method::GET, UPGRADE_PATH, ()).await
    }

    /// Lets the current upgrade proceed without the given unresponsive members. They remain members,
    /// and serve requests again once they run the new version.
    ///
    /// # Errors
    /// See [`Error`]; 404 for an unknown member, 409 for a member that is responsive or is not blocking
    /// an upgrade.
    pub async fn upgrade_without(&self, members: &[Name]) -> Result<UpgradeReport, Error> {
        self.query(Method::POST, UPGRADE_PATH, UpgradeRequest { without: members.to_vec() }).await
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
