//! Orders to the member loop: bootstrap, join, reset, address change, and what the member's tasks have noticed.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::time::Duration;

use microcluster_client::{
    Address, CertificateName, ClusterName, HostAddress, InitConfig, Name, RestoreReport, ServerConfig, TlsError,
};
use tokio::sync::oneshot;
use tracing::Span;

use super::State;
use super::lifecycle::{Lifecycle, LifecycleError, Need};
use crate::certificates::tls::{DateError, KeyPairError};
use crate::db::progress::{done_bytes, unless_stalled};
use crate::db::{self, AsInternal, Consistency, NodeId};
use crate::error::{Error, Fatal, relayed};
use crate::membership::changes::QUEUE_TIMEOUT;
use crate::membership::hooks::calls::HookError;
use crate::membership::join::token_encoding::JoinToken;
use crate::membership::local::dns::Advertised;
use crate::membership::tables::members;
use crate::membership::upgrade::{Replica, TooOld};
use crate::state_dir::FileError;
use crate::tasks::TaskLost;
use crate::users::FirstAdminCredential;

/// How long the caller waits for a join without progress, plus the time for hooks. The join continues after that.
const RESPONSE_TIMEOUT: Duration = Duration::from_mins(2);
/// How many hooks a join runs one after the other.
const HOOKS_MAX: u32 = 6;
/// The HTTP status when a member keeps its old address.
const CONFLICT: u16 = 409;

/// An order on its way to the member loop.
pub(crate) struct Command {
    pub order: Order,
    /// The span of the HTTP request.
    pub span: Span,
    /// `None` if no caller waits.
    pub responder: Option<Responder>,
}

/// The result of an order, with warnings for the operator.
pub(crate) type OrderResult = Result<Vec<String>, InitError>;
pub(crate) type Responder = oneshot::Sender<OrderResult>;

/// A reason for the daemon to change its state.
pub(crate) enum Order {
    /// Bootstrap or join. A bootstrap also restores the given file.
    Initialise(Box<InitRequest>, Option<InitialRestore>),
    /// Replace the addresses that an operator has given to additional servers, before initialisation.
    SetServers(BTreeMap<Name, ServerConfig>),
    /// Forget the cluster; `force` is for the hooks. Acknowledged at the start, because the connection of the response
    /// is closed too.
    Reset { force: bool },
    /// Forget the cluster that has removed the member with this ID, if the daemon is still that member.
    Leave(NodeId),
    /// Restart the member at another address.
    Move(Advertised),
    /// Recover the cluster without this one of its two voters.
    ContinueWithout(NodeId),
    /// The member's files are corrupt; the string is the reason.
    Rebuild(String),
    /// The cluster was upgraded past the version of this daemon.
    StayBehind(TooOld),
    /// An error has stopped the database; the string describes it.
    DatabaseStopped(String),
    /// Exit with this error.
    Fail(Fatal),
}

/// What the member loop does with an order.
pub(crate) enum Reaction {
    Accept(Order),
    Reject(LifecycleError),
    Exit(Fatal),
}

impl Order {
    /// Only a daemon at rest accepts orders, so one change runs at a time.
    pub fn reaction(self, now: Lifecycle) -> Reaction {
        let need = match self {
            Order::Initialise(..) | Order::SetServers(_) => Need::NoCluster,
            Order::Reset { .. } | Order::Leave(_) | Order::Move(_) | Order::ContinueWithout(_) | Order::Rebuild(_) => {
                Need::Member(Replica::Open)
            }
            Order::StayBehind(TooOld { is_left_behind: true, .. }) if now == Lifecycle::Member => {
                Need::Member(Replica::Open)
            }
            Order::StayBehind(too_old) => {
                return Reaction::Exit(Fatal::new("the daemon cannot be a member").caused_by(too_old));
            }
            // The rebuild replaces that database.
            Order::DatabaseStopped(_) if now == Lifecycle::Rebuilding => return Reaction::Reject(now.rejection()),
            Order::DatabaseStopped(reason) => {
                return Reaction::Exit(Fatal::new(format!("the database stopped: {reason}")));
            }
            Order::Fail(fatal) => return Reaction::Exit(fatal),
        };
        match now.allows(need) {
            Ok(()) => Reaction::Accept(self),
            Err(reason) => Reaction::Reject(reason),
        }
    }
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
    /// Sends an order, and waits for its result.
    pub(crate) async fn order(&self, order: Order) -> OrderResult {
        let (responder, result) = oneshot::channel();
        let command = Command { order, span: Span::current(), responder: Some(responder) };
        self.0.commands.send(command).await.map_err(|_| LifecycleError::ShuttingDown)?;
        // The daemon drops the responder only when it stops.
        result.await.unwrap_or(Err(InitError::Interrupted))
    }

    /// Sends an order from a background task, which needs no result.
    pub(crate) async fn report(&self, order: Order) {
        // This fails only if the daemon is stopping.
        self.0.commands.send(Command { order, span: Span::none(), responder: None }).await.ok();
    }

    /// Bootstraps or joins. Gives up waiting for a join that makes no progress.
    pub(crate) async fn initialise(
        &self,
        request: InitRequest,
        restore: Option<InitialRestore>,
    ) -> Result<(), InitError> {
        let hooks = self.settings().hook_timeout.saturating_mul(HOOKS_MAX);
        // A bootstrap that restores a file has no deadline, like any other restore.
        let limit =
            if restore.is_some() { Duration::MAX } else { RESPONSE_TIMEOUT.saturating_add(hooks.max(QUEUE_TIMEOUT)) };
        let initialised = Box::pin(self.order(Order::Initialise(Box::new(request), restore)));
        let result = unless_stalled(limit, || self.join_progress(), initialised).await;
        match (result.unwrap_or(Err(InitError::StillJoining)), self.member()) {
            (Err(InitError::NotNow(LifecycleError::Initialising)), Ok(node)) => {
                Err(InitError::AlreadyInitialised { name: node.name.clone(), address: node.address })
            }
            (result, _) => result.map(drop),
        }
    }

    /// Begins to stop.
    pub(crate) async fn shut_down(&self) -> Result<(), LifecycleError> {
        // Before the response, after which the caller may start the next daemon.
        super::incident_metrics::record_stop(self).await;
        if self.stopping().is_cancelled() {
            return Err(LifecycleError::ShuttingDown);
        }
        self.stop_request().cancel();
        Ok(())
    }

    /// Grows with the snapshot bytes received, and with the joins that finish ahead of this one.
    async fn join_progress(&self) -> u64 {
        let Ok(node) = self.joined_node() else { return 0 };
        let rows = node.system_db.read(Consistency::Local, members::all).await.unwrap_or_default();
        done_bytes(&node.system_db.internal().steps().list())
            + rows.iter().filter(|row| row.role.is_full()).count() as u64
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
         On another member, run `microctl cluster remove {name} --force --keep-rows` and `microctl tokens add \
         {name}`; then join with `microctl init`"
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

impl InitError {
    /// The result of a move that was reverted.
    pub fn address_kept(before: Address, address: Address, reason: &str) -> InitError {
        let message = format!("the member keeps its address {before} and cannot move to {address}: {reason}");
        InitError::Rejected { code: CONFLICT, message, retry_after: None }
    }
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
