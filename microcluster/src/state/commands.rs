//! Commands that change the daemon's lifecycle: bootstrap, join, reset, address change and shutdown.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::time::Duration;

use microcluster_client::{
    Address, CertificateName, ClusterName, HostAddress, InitConfig, Name, RestoreReport, ServerConfig, TlsError,
};
use tokio::sync::oneshot;
use tracing::Span;

use super::{LifecycleError, State};
use crate::certificates::tls::{DateError, KeyPairError};
use crate::db::{self, NodeId};
use crate::error::{Error, relayed};
use crate::membership::hooks::calls::HookError;
use crate::membership::join::token_encoding::JoinToken;
use crate::membership::local::dns::Advertised;
use crate::state_dir::FileError;
use crate::tasks::TaskLost;
use crate::users::FirstAdminCredential;

/// Commands to the main task of the daemon, which runs one at a time.
pub(crate) enum Command {
    Initialise {
        request: Box<InitRequest>,
        restore: Option<InitialRestore>,
        /// The span of the HTTP request.
        span: Span,
        responder: oneshot::Sender<Result<(), InitError>>,
    },
    /// Leave the cluster. Acknowledged at the start, because the connection of the response is closed too.
    Reset {
        /// For the hooks.
        force: bool,
        /// The span of the HTTP request.
        span: Span,
        responder: oneshot::Sender<Result<(), LifecycleError>>,
    },
    /// Forget the cluster that has removed the member with this ID, if the daemon is still that member.
    Leave { id: NodeId, responder: oneshot::Sender<Result<(), LifecycleError>> },
    /// Change the address of this member.
    SetAddress {
        to: Advertised,
        on_rejection: OnRejection,
        /// The span of the HTTP request.
        span: Span,
        responder: oneshot::Sender<Result<(), InitError>>,
    },
    /// Recover the cluster without the other one of its two voters.
    ContinueAlone {
        lost: NodeId,
        /// The span of the HTTP request.
        span: Span,
        /// Receives the warnings for the operator.
        responder: oneshot::Sender<Result<Vec<String>, InitError>>,
    },
    /// Replace the addresses that an operator has given to additional servers, before initialisation.
    SetServers { servers: BTreeMap<Name, ServerConfig>, responder: oneshot::Sender<Result<(), InitError>> },
    /// Stop. Acknowledged at the start.
    Shutdown,
}

/// What a member does if the cluster does not record its new address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OnRejection {
    /// It goes back to the old one, because an operator may have mistyped.
    Revert,
    /// It keeps announcing the new one, because its DNS name has changed.
    Retry,
}

/// A complete request for a bootstrap or a join.
#[derive(Clone, Debug)]
pub(crate) struct InitRequest {
    pub name: Name,
    pub address: Address,
    /// The DNS name that `address` was resolved from.
    pub host: Option<HostAddress>,
    pub config: InitConfig,
    /// `None` for a bootstrap.
    pub token: Option<JoinToken>,
    /// The names that clients use for the members, for the certificate of the new cluster.
    pub certificate_names: Vec<CertificateName>,
    /// Whether the request itself asks for the built-in CA, rather than the application.
    pub has_built_in_ca: bool,
    /// The display name of the new cluster.
    pub cluster_name: Option<ClusterName>,
    /// The first admin of the new cluster.
    pub owner: Option<FirstAdminCredential>,
    /// The failure domain of the new member, if it is not the one that the application gives.
    pub failure_domain: Option<u64>,
    /// Whether the new member may vote and lead.
    pub role: Option<microcluster_client::RoleWish>,
    /// The request comes from a bootstrap file, so no operator has decided that a new cluster is needed now.
    pub is_unattended: bool,
}

/// A file that a bootstrap restores before it completes.
pub(crate) struct InitialRestore {
    pub source: Box<dyn io::Read + Send + Sync>,
    pub options: microcluster_client::RestoreOptions,
    /// Receives the report, which counts only if the bootstrap succeeds.
    pub report: oneshot::Sender<RestoreReport>,
}

/// What a daemon is about to be, as its hooks see it before a bootstrap or a join.
#[derive(Clone, Debug)]
pub(crate) struct NewIdentity {
    pub name: Name,
    pub address: Address,
}

impl State {
    /// Bootstraps or joins.
    pub(crate) async fn initialise(&self, request: InitRequest) -> Result<(), InitError> {
        self.initialise_from(request, None).await
    }

    /// As [`State::initialise`]. A bootstrap also restores the given file.
    pub(crate) async fn initialise_from(
        &self,
        request: InitRequest,
        restore: Option<InitialRestore>,
    ) -> Result<(), InitError> {
        let request = Box::new(request);
        self.send_resumable(|responder| Command::Initialise { request, restore, span: Span::current(), responder })
            .await
    }

    /// Begins to leave the cluster.
    pub(crate) async fn reset(&self, force: bool) -> Result<(), LifecycleError> {
        self.send_and_wait(|responder| Command::Reset { force, span: Span::current(), responder }).await
    }

    /// Begins to forget a cluster that has removed the member `id` without telling it.
    pub(crate) async fn leave(&self, id: NodeId) -> Result<(), LifecycleError> {
        self.send_and_wait(|responder| Command::Leave { id, responder }).await
    }

    /// Changes the address of this member.
    pub(crate) async fn set_address(&self, to: Advertised, on_rejection: OnRejection) -> Result<(), InitError> {
        self.send_resumable(|responder| Command::SetAddress { to, on_rejection, span: Span::current(), responder })
            .await
    }

    /// Recovers the cluster without the other one of its two voters. Afterwards this member is the only voter.
    pub(crate) async fn continue_alone(&self, lost: NodeId) -> Result<Vec<String>, InitError> {
        self.send_and_wait(|responder| Command::ContinueAlone { lost, span: Span::current(), responder }).await
    }

    /// Replaces the addresses of the additional servers, before initialisation.
    pub(crate) async fn set_pre_init_servers(&self, servers: BTreeMap<Name, ServerConfig>) -> Result<(), InitError> {
        self.send_and_wait(|responder| Command::SetServers { servers, responder }).await
    }

    /// Begins to stop.
    pub(crate) async fn shut_down(&self) -> Result<(), LifecycleError> {
        // Before the response, after which the caller may start the next daemon.
        super::incident_metrics::record_stop(self).await;
        self.send(Command::Shutdown).await
    }

    /// As [`State::send_and_wait`], for a change that the next start may complete if a shutdown interrupts it.
    async fn send_resumable(
        &self,
        command: impl FnOnce(oneshot::Sender<Result<(), InitError>>) -> Command,
    ) -> Result<(), InitError> {
        let (response, wait) = oneshot::channel();
        self.send(command(response)).await?;
        wait.await.unwrap_or(Err(InitError::Interrupted))
    }

    /// Sends a command, and waits for its result.
    async fn send_and_wait<T, E: From<LifecycleError>>(
        &self,
        command: impl FnOnce(oneshot::Sender<Result<T, E>>) -> Command,
    ) -> Result<T, E> {
        let (response, wait) = oneshot::channel();
        self.send(command(response)).await?;
        // The daemon drops the response only when it stops.
        wait.await.unwrap_or(Err(LifecycleError::ShuttingDown.into()))
    }

    async fn send(&self, command: Command) -> Result<(), LifecycleError> {
        self.0.commands.send(command).await.map_err(|_| LifecycleError::ShuttingDown)
    }
}

/// Why a bootstrap or a join failed. Nothing of it is left, unless the message says otherwise.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InitError {
    #[error("the daemon is already running as the member {name} at {address}")]
    AlreadyInitialised { name: Name, address: Address },
    #[error(transparent)]
    NotNow(#[from] LifecycleError),
    #[error("{0}")]
    Token(String),
    #[error(transparent)]
    Address(#[from] microcluster_client::AddressError),
    #[error("{0}")]
    Host(String),
    #[error(
        "a member at {caller} is calling this address, so this machine belongs to a cluster and has lost its state. \
         On another member, run `microctl cluster remove {name} --force` and `microctl tokens add {name}`; then join \
         with `microctl init`"
    )]
    PreviousCluster { name: Name, caller: IpAddr },
    #[error("cannot listen on {address}: {source}{}", listen_hint(source))]
    Listen { address: Address, source: io::Error },
    #[error("the cluster address cannot be {address}: {taken}")]
    AddressTaken { address: Address, taken: String },
    #[error(
        "the certificate in {path} is for {names}, not for {name}; replace it with one that has this name, or remove \
         it and its key so that the daemon generates one"
    )]
    CertificateName { path: String, name: Name, names: String },
    #[error(
        "the certificate in {path} cannot be used: {reason}; replace it, or remove it and its key so that the daemon \
         generates one"
    )]
    CertificateDates { path: String, reason: DateError },
    #[error("cannot load this daemon's key pair: {reason}")]
    CertificateFiles { reason: String },
    #[error("{0}")]
    Config(#[source] Error),
    #[error("cannot generate or read a certificate: {0}")]
    KeyPair(#[from] KeyPairError),
    #[error("{0}")]
    File(#[from] FileError),
    #[error("cannot set up TLS: {0}")]
    Tls(#[from] TlsError),
    #[error("{reason}")]
    Server { is_taken: bool, reason: String },
    #[error(
        "the server at {address} does not belong to the cluster that issued the join token: its certificate is not \
         the one in the token. Nothing was sent to it. Check the token; if the cluster certificate was replaced after \
         the token was created, get the token again from `microctl tokens list`"
    )]
    OtherCluster { address: Address },
    #[error("no member of the cluster can be reached; tried {}", .tried.join("; "))]
    Unreachable { tried: Vec<String> },
    /// The response of the cluster, with its HTTP status.
    #[error("{message}")]
    Rejected { code: u16, message: String, retry_after: Option<Duration> },
    #[error("invalid response from the cluster: {reason}")]
    BadResponse { reason: String },
    #[error("{0}")]
    Hook(HookError),
    #[error(
        "this daemon has not finished leaving its previous cluster: {0}. That call has no database; fix the cause, or \
         delete post_remove.pending in the state directory to skip it"
    )]
    EarlierRemoval(HookError),
    /// A hook has failed on another member.
    #[error("the cluster did not admit this daemon: {message}")]
    NotTakenIn { code: u16, message: String },
    #[error("the join failed: the cluster has no pending join for this daemon; try again")]
    Gone,
    #[error(
        "the join failed: the cluster was recovered from quorum loss meanwhile; repeat `microctl init` with the token \
         from `microctl tokens list`, or with a new one"
    )]
    Recovered,
    #[error("cannot enable the built-in CA: {0}")]
    BuiltInCa(Error),
    #[error("cannot import {path}: {reason}")]
    Import { path: String, reason: String },
    #[error(
        "cannot import {path}: the file does not exist. To recover a lost cluster, run `microctl init NAME ADDRESS \
         --bootstrap --restore BACKUP`. Otherwise mount the file's volume or correct the path, and try again; an \
         empty cluster needs a start without Builder::import"
    )]
    NoImportFile { path: String },
    #[error("{0}")]
    Restore(Error),
    #[error("this daemon's migrations differ from the cluster's: {reason}")]
    Migration { reason: String },
    #[error(transparent)]
    Role(Error),
    #[error("the join is still in progress; see `microctl status`")]
    StillJoining,
    #[error(
        "{}: the outcome is unknown, because its next start may complete the change; then repeat the command",
        LifecycleError::ShuttingDown
    )]
    Interrupted,
    #[error("cannot open the database: {0}")]
    Open(#[from] db::OpenError),
    #[error(transparent)]
    Database(#[from] db::Error),
    #[error(transparent)]
    Lost(#[from] TaskLost),
}

/// The remedy if the machine does not have the address.
fn listen_hint(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::AddrNotAvailable => {
            "; this machine does not have that address. If the other members connect through NAT or a published port, \
             start the daemon with --listen and an address of this machine, such as 0.0.0.0:9000"
        }
        _ => "",
    }
}

impl From<InitError> for Error {
    fn from(error: InitError) -> Error {
        let message = error.to_string();
        match error {
            InitError::AlreadyInitialised { .. }
            | InitError::AddressTaken { .. }
            | InitError::PreviousCluster { .. }
            | InitError::Recovered
            | InitError::Gone => Error::conflict(message),
            InitError::NotNow(reason) => reason.into(),
            InitError::Server { is_taken: true, .. } => Error::conflict(message),
            InitError::Server { is_taken: false, .. } => Error::internal(message),
            InitError::Listen { ref source, .. } if source.kind() == io::ErrorKind::AddrInUse => {
                Error::conflict(message)
            }
            InitError::Token(_)
            | InitError::Address(_)
            | InitError::Host(_)
            | InitError::Listen { .. }
            | InitError::Import { .. }
            | InitError::NoImportFile { .. }
            | InitError::Migration { .. }
            | InitError::Role(_)
            | InitError::CertificateFiles { .. }
            | InitError::CertificateName { .. }
            | InitError::CertificateDates { .. } => Error::bad_request(message),
            InitError::OtherCluster { .. } => Error::forbidden(message),
            InitError::Unreachable { .. } | InitError::Interrupted => Error::unavailable(message),
            InitError::Rejected { code, retry_after, .. } => relayed(code, message, retry_after),
            InitError::StillJoining => Error::timeout(message),
            InitError::Database(source) => source.into(),
            InitError::Hook(hook) => hook.into(),
            InitError::BuiltInCa(error) | InitError::Restore(error) => {
                error.of("the bootstrap was rolled back, so repeat `microctl init` once this is fixed")
            }
            InitError::EarlierRemoval(hook) => Error::new(hook.status(), message),
            InitError::NotTakenIn { code, .. } => relayed(code, message, None),
            InitError::Open(_) | InitError::File(_) => Error::of_file(&error),
            InitError::Config(_)
            | InitError::KeyPair(_)
            | InitError::Tls(_)
            | InitError::BadResponse { .. }
            | InitError::Lost(_) => Error::internal(message).caused_by(error),
        }
    }
}
