//! The request and response types of the Core API. Field names match the wire format.

mod availability;
mod backup;
mod built_in_ca;
mod certificates;
mod change;
mod cluster;
mod control;
mod daemon;
mod divergence;
mod envelope;
mod event;
mod hook;
mod init_config;
mod jobs;
mod labels;
mod lenient;
mod log;
mod oidc;
mod operations;
mod probe;
mod registrations;
mod servers;
mod settings;
mod sql;
mod sql_permissions;
mod status_report;
mod tickets;
mod timestamp;
mod upgrade;
mod users;

pub use availability::{FaultTolerance, ShutdownReport, ShutdownRequest};
pub use backup::{
    BackupDescription, BackupGap, BackupIncident, BackupRange, BucketSettings, BucketStatus, RestoreOptions,
    RestoreReport,
};
pub use built_in_ca::{CaMode, CaUpdate, ClusterTrust};
pub use certificates::{BootstrapOptions, CertificateRenewal, ClusterAuthority, RenewedCertificate};
pub use change::{Change, ChangeKind};
pub use cluster::{HeartbeatInfo, JoinRequest, JoinResponse, Member, MemberLocal, MemberStatus, Role};
pub use control::{AddressRequest, ControlRequest, ResetRequest, TokenRecord, TokenRequest};
pub use daemon::{
    CertificateExpiry, DaemonConfig, DaemonConfigUpdate, DatabaseStatus, KeyPair, Leader, MemberVerdict,
    RepairProgress, ServerConfig, ServerStatus, Verdict, Verification,
};
pub use divergence::{DivergenceReport, ReplacedReplica, SkippedWrite};
pub use envelope::{Empty, Envelope, EnvelopeType};
pub use event::{ClusterEvent, EventKind};
pub use hook::{Hook, NewMemberHook, RemovalHook};
pub use init_config::{InitConfig, InitConfigError};
pub use jobs::{JobStatus, TaskStatus};
pub use labels::{Labels, MemberUpdate, RoleWish};
pub use log::LogLevels;
pub use oidc::{Issuer, WhoAmI};
pub use operations::{OperationList, OperationProgress, OperationRecord, OperationState, RunningRequest};
pub use probe::{DiskStatus, MemberProbe, ProbeResult, StepProgress};
pub use registrations::{Approval, RegistrationRecord, RegistrationState};
pub use servers::{CertificateKind, CertificateMismatch, ServerReport};
pub use settings::{ClusterSettings, ClusterSettingsUpdate};
pub use sql::{
    Consistency, RunningStatement, SqlBatch, SqlDump, SqlRequest, SqlResult, SqlResultType, SqlResults, SqlStatement,
    StatementKind,
};
pub use sql_permissions::{SqlGrant, SqlPermissions};
pub use status_report::{BackupStatus, ClosedServer, DaemonStatus, OtherSideMember, UntrustedPeer, UpgradeStatus};
pub use tickets::{TicketRecord, TicketRequest};
pub use timestamp::{Timestamp, TimestampError};
pub use upgrade::{DeclarationDifference, UpgradeMember, UpgradeReport, UpgradeRequest};
pub use users::{CredentialKind, CredentialRecord, InvitationRequest, SignedIn, UserRecord, UserRemoval, UserRequest};
