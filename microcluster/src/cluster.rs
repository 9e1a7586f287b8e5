//! A member's view of its cluster and the operations on it: member rows, Raft membership and trust.
//!
//! - **Joining.** Once the joiner has written `joining.json`, its next start resumes an interrupted join. Before that,
//!   the leader drops the pending row after a timeout. `daemon/join/resume_or_undo.rs` explains each step. A machine
//!   with a ticket gets a join token on approval, and joins the same way.
//! - **Roles.** `cluster/membership/role_assignment.rs` chooses the voters, and the reconciler changes one at a time.
//! - **Removal** is reserved in the database before `pre_remove`, and commits when the member's row is marked. Any
//!   leader can continue from either point. A member that missed its removal learns of it from its peers
//!   (`cluster/trust/removal_detection.rs`).
//! - **Late hooks.** A member is identified by its join ID, which survives a rebuild. `hooks/reconciler.rs` compares
//!   the member table with `known_members.json`; the leader's calls go through the same record.
//! - **Addresses.** A member is identified by its certificate. Recording a new address needs a quorum, which may depend
//!   on that address, so members also remember where they have found each other (`cluster/trust/peer_discovery.rs`).
//! - **Unresponsive members.** Calls reuse the results of the leader's heartbeats instead of waiting for their own
//!   timeouts (`db/raft/network/peer_timeout.rs`).
//! - **Certificates.** Members request the TLS server name `member.microcluster`, and receive the peer's own
//!   certificate. Other clients receive the cluster certificate, which can therefore be rotated while members are down.
//!   A shared key pair is replaced through one `NAME.pair` file, so a crash cannot leave a mismatched key.

pub(crate) mod certificates;
pub(crate) mod departures;
pub(crate) mod divergence_check;
pub(crate) mod dns;
mod events;
pub(crate) mod fan_out;
pub(crate) mod fleet;
mod hook_calls;
pub(crate) mod join;
pub(crate) mod known_members;
mod leader_preference;
mod liveness;
mod local;
pub(crate) mod member_config;
pub(crate) mod members;
mod membership;
mod metrics;
mod node;
mod recovery_counters;
pub(crate) mod recovery_members;
pub(crate) mod schema;
pub(crate) mod settings;
mod trust;
mod upgrade;
mod users;
mod vacuum;

pub(crate) use certificates::{InstallError, RenewalError, keep_certificates, keep_own_certificate};
pub(crate) use events::keep_events;
pub(crate) use fleet::{MarkError, RegisterError, TicketError, keep_fleet};
pub use hook_calls::RoleStatus;
pub(crate) use hook_calls::{Confirmation, HookError, HookRejection, NodeHooks, RoleChanges};
pub(crate) use join::{AdmitError, ConfirmError, JoinerState};
pub use known_members::Departure;
pub(crate) use leader_preference::{LeaderError, make_leader};
pub(crate) use liveness::{HeartbeatError, keep_heartbeat, keep_time};
pub(crate) use local::LocalMember;
pub(crate) use member_config::{ConfigError, keep_own_row};
pub(crate) use membership::{
    DUPLICATE, Move, MoveError, Moved, Removal, RemoveError, already_running, keep_address, keep_reconciled,
};
pub(crate) use metrics::{measure, measure_certificate};
pub(crate) use node::{Node, NodeParts};
pub(crate) use recovery_counters::{jump_ahead, keep_counters};
pub use recovery_members::{MembersError, RaftMember};
pub(crate) use trust::{Membership, Peers, keep_searching, keep_trust, removal_found, was_removed};
pub(crate) use upgrade::{
    LeaveOutError, Standing, TooOld, Versions, WaitsForUpgrade, keep_feeds, keep_upgraded, serves_since,
};
pub use users::User;
pub(crate) use users::{
    Credential, GrantError, ModuleTables, Owner, Revoked, SESSION_TIME, TOKEN_PREFIX, UserError, includes, keep_users,
};
pub(crate) use vacuum::keep_small;
