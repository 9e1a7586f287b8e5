//! Wire types and async HTTP client for microcluster daemons.
//!
//! A [`Client`] connects to a daemon over its Unix socket or over mutual TLS (mTLS). It has typed
//! methods for the Core API, and [`Client::query`] for the routes that an application adds.
//!
//! ```no_run
//! use microcluster_client::{Client, SqlRequest};
//!
//! # async fn example() -> Result<(), microcluster_client::Error> {
//! let client = Client::unix("/var/lib/microcluster/control.socket");
//! for member in client.cluster_members().await? {
//!     println!("{} {} {}", member.name, member.address, member.status);
//! }
//! let results = client.sql(&SqlRequest::new("SELECT 1 AS one")).await?;
//! assert_eq!(results.into_iter().next().and_then(|r| r.columns), Some(vec!["one".into()]));
//! # Ok(())
//! # }
//! ```
//!
//! To connect from another machine, present the certificate of a member or of a trusted client. This
//! client accepts only a server whose certificate has the pinned [`Fingerprint`]:
//!
//! ```no_run
//! use microcluster_client::{Client, Identity, ServerTrust};
//!
//! # async fn example(cert: String, key: String, cluster_crt: &str) -> Result<(), Box<dyn std::error::Error>> {
//! let identity = Identity::new(cert, key);
//! let trust = ServerTrust::pinned_pem(cluster_crt)?;
//! let client = Client::tls("10.0.0.1:9000".parse()?, Some(&identity), &trust)?;
//! println!("{:?}", client.status().await?);
//! # Ok(())
//! # }
//! ```
//!
//! The types in this crate define the wire format. [`Name`], [`Address`] and [`Fingerprint`] are
//! validated when they are parsed, so every value of these types is valid.

// The program in the README, as a test.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;

mod activity;
mod backoff;
mod call_scope;
mod client;
mod error;
mod invitation;
mod key_headers;
mod names;
mod outcome;
#[doc(hidden)]
pub mod pem;
mod query_string;
#[cfg(feature = "schema")]
mod schema;
mod secret;
pub mod sql;
pub mod text;
mod ticket;
mod tls;
mod types;
#[cfg(feature = "worker")]
mod worker;

/// For the other crates of this project. Not a stable API.
#[doc(hidden)]
pub mod internal {
    pub use crate::activity::{
        Activity, FEED_KEEPALIVE, PING_INTERVAL, PING_TIMEOUT, STREAMS_PER_CONNECTION, WINDOW_MAX, Watched,
        configure_tcp,
    };
    pub use crate::call_scope::{CallScope, Effect};
    pub use crate::client::UNKNOWN_ROUTE;
    pub use crate::client::call_chain::PeerCall;
    #[cfg(feature = "worker")]
    pub use crate::client::known_cluster::{
        KnownCluster, MEMBER_SERVER_NAME, RESPONSE_TIMEOUT, accept, generate_identity,
    };
    pub use crate::client::target::REQUIRE_TARGET;
    pub use crate::query_string::QueryString;

    /// The headers of requests with idempotency keys.
    pub mod key_headers {
        pub use crate::key_headers::*;
    }
}

#[doc(hidden)]
pub use backoff::Backoff;
pub use client::target::path_segment;
pub use client::{
    BackupStream, Client, Follow, NOTIFICATION_USER_AGENT, OnceRequest, OnceResponse, RawResponse, SqlDumpStream,
    SqlResponse, SqlRowStream, TIMEOUT_DEFAULT, TIMEOUT_INIT,
};
#[cfg(feature = "websocket")]
pub use client::{Message, WebSocket};
pub use error::{Error, NOT_INITIALIZED, Server};
pub use invitation::{Invitation, InvitationError};
pub use names::{
    Address, AddressError, CertificateName, CertificateNameError, ClusterName, ClusterNameError, Fingerprint,
    FingerprintError, HostAddress, HostAddressError, LabelError, LabelText, Name, NameError, TablePattern,
    TablePatternError,
};
pub use outcome::Outcome;
pub use secret::Secret;
pub use ticket::{Ticket, TicketError};
#[doc(hidden)]
pub use tls::{BUILT_IN_CA_NAME, as_version_3, verify_client_certificate};
pub use tls::{
    Identity, PinnedVerifier, ServerTrust, TlsError, client_config, client_config_with_verifier, crypto_provider,
    install_crypto_provider, verify_server_certificate,
};
pub use types::{
    AddressRequest, Approval, BackupDescription, BackupGap, BackupIncident, BackupRange, BackupStatus,
    BootstrapOptions, BucketSettings, BucketStatus, CertificateExpiry, CertificateKind, CertificateMismatch,
    CertificateRenewal, Change, ChangeKind, ClosedServer, ClusterAuthority, ClusterEvent, ClusterSettings,
    ClusterSettingsUpdate, ClusterTrust, Consistency, ControlRequest, CredentialKind, CredentialRecord, DaemonConfig,
    DaemonConfigUpdate, DaemonStatus, DatabaseStatus, DeclarationDifference, DiskStatus, DivergenceReport, Empty,
    Envelope, EnvelopeType, EventKind, FaultTolerance, HeartbeatInfo, Hook, InitConfig, InitConfigError,
    InvitationRequest, Issuer, JobStatus, JoinRequest, JoinResponse, KeyPair, Labels, Leader, LogLevels, Member,
    MemberLocal, MemberProbe, MemberStatus, MemberUpdate, MemberVerdict, NewMemberHook, OperationList,
    OperationProgress, OperationRecord, OperationState, OtherSideMember, ProbeResult, RegistrationRecord,
    RegistrationState, RemovalHook, RenewedCertificate, RepairProgress, ReplacedReplica, ResetRequest, RestoreOptions,
    RestoreReport, Role, RoleWish, RunningRequest, RunningStatement, ServerConfig, ServerReport, ServerStatus,
    ShutdownReport, ShutdownRequest, SignedIn, SkippedWrite, SqlBatch, SqlDump, SqlGrant, SqlPermissions, SqlRequest,
    SqlResult, SqlResultType, SqlResults, SqlStatement, StatementKind, StepProgress, TaskStatus, TicketRecord,
    TicketRequest, Timestamp, TimestampError, TokenRecord, TokenRequest, UntrustedPeer, UpgradeMember, UpgradeReport,
    UpgradeRequest, UpgradeStatus, UserRecord, UserRemoval, UserRequest, Verdict, Verification, WhoAmI,
};
pub use types::{CaMode, CaUpdate};
#[cfg(feature = "worker")]
pub use worker::{Worker, WorkerError};
