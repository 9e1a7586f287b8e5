//! Controls a daemon from another process, such as an application's CLI or its tests.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use microcluster_client::{
    Address, Client, ControlRequest, DaemonConfig, Error, Fingerprint, HostAddress, Identity, InitConfig, KeyPair,
    Member, Name, ResetRequest, Secret, ServerConfig, ServerStatus, ServerTrust, SqlRequest, SqlResults, TokenRecord,
    TokenRequest,
};

use crate::certificates::tls::Certificate;
use crate::db::offline_recovery::salvage::DamageReport;
use crate::repair::recovery::{self, Forgotten, LocalMembers, PreparedRecovery, Readdressed, RecoverError, Recovery};
use crate::repair::recovery_members::RaftMember;
use crate::state_dir::{FileError, kept_database, read_file};
use crate::state_files;
use crate::tasks::blocking;

/// How long a member may take to forget its cluster. It finishes the requests of its clients first.
const RESET_TIMEOUT: Duration = Duration::from_mins(2);

/// A handle to a daemon on this machine. Its methods call the daemon through the control socket in the state directory;
/// some also work on the files of a stopped daemon.
///
/// ```no_run
/// use std::time::Duration;
///
/// use microcluster::App;
///
/// # async fn example() -> Result<(), microcluster::AppError> {
/// let app = App::new("/var/lib/myapp");
/// app.ready(Duration::from_secs(30)).await?;
/// app.bootstrap("n1".parse().unwrap(), "10.0.0.1:8443".parse().unwrap(), Default::default()).await?;
/// let token = app.new_join_token("n2".parse().unwrap(), Some(Duration::from_hours(1))).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct App {
    state_dir: PathBuf,
}

/// The error type of [`App`] methods.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AppError {
    /// The daemon rejected the request or did not respond.
    #[error(transparent)]
    Client(#[from] Error),
    /// The files of a stopped daemon cannot be changed.
    #[error(transparent)]
    Offline(#[from] RecoverError),
    /// A file in the state directory is missing, unreadable or invalid.
    #[error("cannot use {}: {reason}", .path.display())]
    File {
        /// The path of the file.
        path: PathBuf,
        /// The reason why it cannot be used.
        reason: String,
    },
}

impl App {
    /// Creates a handle to the daemon with this state directory. Does not connect yet.
    pub fn new(state_dir: impl Into<PathBuf>) -> App {
        App { state_dir: state_dir.into() }
    }

    /// Returns the daemon's name, address, version and state.
    ///
    /// # Errors
    /// Fails if the daemon does not respond.
    pub async fn status(&self) -> Result<ServerStatus, AppError> {
        Ok(self.local_client().status().await?)
    }

    /// Waits until the daemon has started and, if it is a member, has a quorum.
    ///
    /// # Errors
    /// On timeout, returns the last reason why the daemon was not ready.
    pub async fn ready(&self, timeout: Duration) -> Result<(), AppError> {
        Ok(self.local_client().wait_ready(timeout).await?)
    }

    /// Bootstraps a new cluster with this daemon as its first member. `config` is passed to the application's hooks.
    ///
    /// # Errors
    /// Fails if the daemon rejects the request or the bootstrap fails. The daemon then remains uninitialised.
    pub async fn bootstrap(&self, name: Name, address: Address, config: InitConfig) -> Result<(), AppError> {
        let request = ControlRequest::bootstrap(name, address).with_config(config);
        Ok(self.local_client().control(&request).await?)
    }

    /// Joins the cluster that issued the token. `config` is passed to the application's hooks.
    ///
    /// # Errors
    /// Fails if the daemon or the cluster rejects the request. The daemon then remains uninitialised.
    pub async fn join(&self, name: Name, address: Address, token: Secret, config: InitConfig) -> Result<(), AppError> {
        let request = ControlRequest::join(name, address, token).with_config(config);
        Ok(self.local_client().control(&request).await?)
    }

    /// Creates a join token for a daemon with this name. It expires after `expire_after`, by default 3 hours;
    /// with [`Duration::ZERO`], it never does.
    ///
    /// # Errors
    /// Fails if the daemon rejects the request: 409 if a token or member with this name already exists.
    pub async fn new_join_token(&self, name: Name, expire_after: Option<Duration>) -> Result<Secret, AppError> {
        Ok(self.local_client().add_token(&TokenRequest { name, expire_after }).await?)
    }

    /// Lists the unused join tokens.
    ///
    /// # Errors
    /// Fails if the daemon rejects the request.
    pub async fn list_join_tokens(&self) -> Result<Vec<TokenRecord>, AppError> {
        Ok(self.local_client().tokens().await?)
    }

    /// Revokes the join token for a name.
    ///
    /// # Errors
    /// 404 if there is no token for this name.
    pub async fn revoke_join_token(&self, name: &Name) -> Result<(), AppError> {
        Ok(self.local_client().revoke_token(name).await?)
    }

    /// Lists the cluster members with their live status.
    ///
    /// # Errors
    /// Fails if the daemon rejects the request.
    pub async fn members(&self) -> Result<Vec<Member>, AppError> {
        Ok(self.local_client().cluster_members().await?)
    }

    /// Removes a member, which may be this one or the leader. With `force`, an unreachable member is removed too.
    ///
    /// # Errors
    /// Fails if the daemon rejects the request.
    pub async fn remove_member(&self, name: &Name, force: bool) -> Result<(), AppError> {
        Ok(self.local_client().remove_cluster_member(name, force).await?)
    }

    /// Runs SQL on the replicated database. All statements run in one transaction.
    ///
    /// # Errors
    /// Fails if the daemon rejects the request: 400 for invalid SQL.
    pub async fn sql(&self, sql: &str) -> Result<SqlResults, AppError> {
        Ok(self.local_client().sql(&SqlRequest::new(sql)).await?)
    }

    /// Replaces a certificate. `name` is `cluster`, the name of an additional server, or `server` while the daemon is
    /// not a member.
    ///
    /// # Errors
    /// Fails if the key pair is invalid or the daemon rejects the request.
    pub async fn update_certificate(&self, name: &Name, pair: &KeyPair) -> Result<(), AppError> {
        Ok(self.local_client().set_certificate(name, pair).await?)
    }

    /// Sets the addresses of the additional servers. Omitted servers revert to the application's default addresses.
    ///
    /// # Errors
    /// Fails if an address cannot be used.
    pub async fn update_servers(&self, servers: impl IntoIterator<Item = (Name, Address)>) -> Result<(), AppError> {
        let servers = servers.into_iter().map(|(name, address)| (name, ServerConfig { address })).collect();
        Ok(self.local_client().set_daemon_servers(&servers).await?)
    }

    /// Resets the daemon's cluster state, so that it can join or bootstrap again. Also works on a stopped daemon.
    ///
    /// The cluster is not notified, so also remove the member from it. The database is kept in `database.removed`,
    /// unless the request deletes it. Scheduled backups always stay, and the result names them.
    ///
    /// # Errors
    /// Fails if the files cannot be changed, or if the daemon's cluster still works and the request does not set
    /// `force`.
    pub async fn reset(&self, request: ResetRequest) -> Result<Forgotten, AppError> {
        if !self.is_running().await? {
            return Ok(self.offline(move |path| recovery::reset(path, request)).await?);
        }
        let client = self.local_client();
        let name = client.status().await?.address.and(client.daemon_config().await.ok()).map(|config| config.name);
        let place = kept_database(&self.state_dir);
        client.reset(&request).await?;
        client.wait_ready(RESET_TIMEOUT).await?;
        Ok(self.offline(move |path| Ok(Forgotten::new(path, name, Some(place).filter(|place| place.exists())))).await?)
    }

    /// Reads the whole database of a stopped member, and names the tables that corruption has affected.
    ///
    /// # Errors
    /// Fails if the daemon is running, or if SQLite cannot open the file at all.
    pub async fn inspect_database(&self) -> Result<DamageReport, AppError> {
        Ok(self.offline(recovery::inspect_database).await?)
    }

    /// Makes a stopped member accept its database as it is, including any wrong values. Other members are then rebuilt
    /// from it. Use this only if no member has a sound database, and call [`App::inspect_database`] first.
    ///
    /// The only member of a cluster also replaces a corrupt Raft log. That is a recovery, and loses the writes that the
    /// database lacks.
    ///
    /// # Errors
    /// Fails if the daemon is running or could not start afterwards, or if the files cannot be changed.
    pub async fn salvage_database(&self) -> Result<(), AppError> {
        Ok(self.offline(recovery::salvage_database).await?)
    }

    /// Changes the member's cluster address. With a DNS name, the member follows that name whenever its IP address
    /// changes. A stopped daemon resolves the name and notifies the cluster at its next start.
    ///
    /// # Errors
    /// Fails if the address cannot be used. The member then keeps its old address.
    #[doc(alias = "change_address")]
    pub async fn readdress(&self, address: impl Into<HostAddress>) -> Result<Readdressed, AppError> {
        let address = address.into();
        if !self.is_running().await? {
            return Ok(self.offline(move |path| recovery::readdress(path, address)).await?);
        }
        let client = self.local_client();
        let DaemonConfig { name, address: before, .. } = client.daemon_config().await?;
        client.set_address(address).await?;
        Ok(Readdressed { name, before, is_running: true })
    }

    /// Whether the daemon responds on its control socket.
    async fn is_running(&self) -> Result<bool, AppError> {
        match self.local_client().status().await {
            Ok(_) => Ok(true),
            Err(Error::Unreachable { source, .. }) if source.kind() != ErrorKind::PermissionDenied => Ok(false),
            Err(e) => Err(e.into()),
        }
    }

    /// Returns a client for the daemon's control socket.
    #[must_use]
    pub fn local_client(&self) -> Client {
        Client::unix(self.state_dir.join(state_files::CONTROL_SOCKET))
    }

    /// Returns a client for the member at `address`, which authenticates with this daemon's certificate.
    ///
    /// The client pins the cluster certificate. If the cluster has a CA (`cluster.ca`), it trusts the CA instead, and
    /// so keeps working after the cluster certificate is rotated.
    ///
    /// # Errors
    /// Fails if this daemon is not a member, or the current user cannot read its files.
    pub fn remote_client(&self, address: Address) -> Result<Client, AppError> {
        let identity = Identity { cert_pem: self.file("server.crt")?, key_pem: Secret::new(self.file("server.key")?) };
        let cluster = self.file("cluster.crt")?;
        let path = self.state_dir.join(state_files::CLUSTER_CERTIFICATE);
        let certificate = Certificate::parse(&cluster).map_err(|e| AppError::File { path, reason: e.to_string() })?;
        let authority = read_file(&self.state_dir.join(state_files::CLUSTER_AUTHORITY))?;
        // An authority needs a server name: without it the client would accept any certificate that the authority has
        // signed.
        let trust = match (authority, certificate.server_names().next()) {
            (Some(certificate), Some(name)) => ServerTrust::Authority { certificate, name: name.to_str().into_owned() },
            _ => ServerTrust::Pinned(certificate.fingerprint),
        };
        Ok(Client::tls(address, Some(&identity), &trust)?)
    }

    /// Returns a client for the server at `address` that trusts only the given PEM certificate.
    ///
    /// # Errors
    /// Fails if the certificate or the client identity cannot be used.
    pub fn remote_client_with_certificate(
        &self,
        address: Address,
        identity: Option<&Identity>,
        certificate_pem: &str,
    ) -> Result<Client, AppError> {
        let fingerprint = Fingerprint::of_pem(certificate_pem)
            .map_err(|e| AppError::File { path: self.state_dir.clone(), reason: e.to_string() })?;
        Ok(Client::tls(address, identity, &ServerTrust::Pinned(fingerprint))?)
    }

    /// Reads the member list and the last log position from the local disk. The daemon may be stopped. Pass the list to
    /// [`App::recover_from_quorum_loss`].
    ///
    /// # Errors
    /// Fails with [`RecoverError::NotMember`], or if the files cannot be read.
    pub async fn local_members(&self) -> Result<LocalMembers, RecoverError> {
        self.offline(recovery::local).await
    }

    /// Recovers a cluster that has permanently lost a majority of its voters. The cluster continues with the given
    /// members and the data on this disk.
    ///
    /// Stop the daemons of all members first. Run this on the member with the newest log ([`App::local_members`]),
    /// because writes missing from its log are lost. `members` must list all current members, at least one of them as a
    /// voter; only roles and addresses may change. The old database is kept in a backup.
    ///
    /// Then copy [`Recovery::archive`] into the state directories of the other surviving members, and start them. It is
    /// safe to call this again after a crash.
    ///
    /// # Errors
    /// Fails with [`RecoverError::Held`] while the daemon is running. See [`RecoverError`] for the other cases.
    #[doc(alias = "disaster_recovery")]
    pub async fn recover_from_quorum_loss(&self, members: Vec<RaftMember>) -> Result<Recovery, RecoverError> {
        self.offline(move |path| PreparedRecovery::new(path, &[])?.commit_blocking(members)).await
    }

    /// Prepares a recovery for an operator to review. [`PreparedRecovery::commit`] applies it.
    ///
    /// # Errors
    /// Same as [`App::recover_from_quorum_loss`].
    pub async fn prepare_recovery(&self) -> Result<PreparedRecovery, RecoverError> {
        self.prepare_recovery_skipping([]).await
    }

    /// Like [`App::prepare_recovery`], for a log with writes that this binary cannot repeat. Drops those within
    /// `entries`, each as a whole, although they may have been acknowledged.
    ///
    /// # Errors
    /// Same as [`App::recover_from_quorum_loss`].
    pub async fn prepare_recovery_skipping(
        &self,
        entries: impl IntoIterator<Item = crate::db::LogEntries>,
    ) -> Result<PreparedRecovery, RecoverError> {
        let entries = Vec::from_iter(entries);
        self.offline(move |path| PreparedRecovery::new(path, &entries)).await
    }

    async fn offline<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Path) -> Result<T, RecoverError> + Send + 'static,
    ) -> Result<T, RecoverError> {
        let path = self.state_dir.clone();
        blocking("recovery", move || work(&path).map_err(|error| error.or_permission_denied(&path))).await?
    }

    fn file(&self, name: &str) -> Result<String, AppError> {
        let path = self.state_dir.join(name);
        let missing =
            || AppError::File { path: path.clone(), reason: "the file is missing; is this daemon a member?".into() };
        read_file(&path)?.ok_or_else(missing)
    }
}

impl From<FileError> for AppError {
    fn from(FileError { path, source, .. }: FileError) -> Self {
        AppError::File { path, reason: source.to_string() }
    }
}
