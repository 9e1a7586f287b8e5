//! A member's view of its cluster and the procedures on it: member rows, Raft membership and trust.
//!
//! Each layer uses only those before it. `doc/membership-design.md` describes the protocols.
//!
//! 1. `tables`: the stored rows.
//! 2. `local`: this member's identity, replica and connections.
//! 3. `observation`: which peers respond and are trusted.
//! 4. `hooks`: hook calls across the cluster.
//! 5. `procedures`: joins, removals, roles, upgrades, certificates and users.
//! 6. `node` creates all components, and `metrics` reads them.
//!
//! The exports below are for the rest of the crate. The layers name each other by their full paths.

mod hooks;
mod local;
mod metrics;
mod node;
mod observation;
pub(crate) mod procedures;
pub(crate) mod tables;

pub(crate) use hooks::calls::{Confirmation, HookError, HookRejection, NodeHooks};
pub(crate) use hooks::heartbeat::send_heartbeats;
pub(crate) use hooks::known_members;
pub use hooks::known_members::Departure;
pub(crate) use local::{LocalMember, Peers, dns, phase, proxy_pool};
pub(crate) use metrics::{measure, measure_certificate};
pub(crate) use node::{Node, NodeParts};
pub(crate) use observation::fan_out;
pub use observation::liveness::RoleStatus;
pub(crate) use observation::liveness::{Introduction, RoleChanges, correct_clock_skew, probe_disk};
pub(crate) use observation::trust::{Membership, discover_peers, refresh_trust_store, removal_found, was_removed};
pub(crate) use procedures::certificates::{
    InstallError, RenewalError, install_certificates, rotate_member_certificate,
};
pub(crate) use procedures::events::run_event_log;
pub(crate) use procedures::fleet::{expire_registrations, track_registrations};
pub(crate) use procedures::join::{ConfirmError, JoinerState};
pub(crate) use procedures::leader_preference::make_leader;
pub(crate) use procedures::member_config::publish_failure_domain;
pub(crate) use procedures::membership::{
    Candidacy, DUPLICATE, Move, Moved, QUEUE_TIMEOUT, Removal, RemoveError, StopIntent, Votes, already_running,
    announce_address, reconcile_membership,
};
pub(crate) use procedures::recovery_counters::{jump_ahead, record_recovery_counters};
pub use procedures::recovery_members::{MembersError, RaftMember};
pub(crate) use procedures::upgrade::{
    Standing, TooOld, WaitsForUpgrade, coordinate_upgrades, maintain_feeds, serves_since,
};
pub use procedures::users::User;
pub(crate) use procedures::users::{
    AddUserError, Credential, FirstAdminCredential, GrantTable, ModuleTables, Revoked, SESSION_LIFETIME, TOKEN_PREFIX,
    includes, not_renewable, refresh_users,
};
pub(crate) use procedures::vacuum::vacuum_when_due;
pub(crate) use procedures::{certificates, fleet, join, member_config, rebuild, recovery_members};
pub(crate) use tables::versions::Versions;
pub(crate) use tables::{
    departures, marks, members, migrations, pending_jumps, request_records, schema, settings, skipped_writes, tokens,
};
