//! The options for opening a database.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use super::network::PeerConnector;
use crate::entry::NodeId;
use crate::state::Budgets;
use crate::support::supervisor::Supervisor;
use crate::timeouts::Timings;

/// The options for opening a database.
#[derive(Clone)]
#[allow(missing_docs)]
pub struct Options {
    /// The directory of the Raft log and the state file. Created if it does not exist.
    pub dir: PathBuf,
    /// This member's Raft node id. It must never change for this directory, or have been used by another member.
    pub node_id: NodeId,
    /// Whether the node is already a cluster member. If so, the directory must contain its complete log and state.
    pub is_member: bool,
    /// Opens connections to other members.
    pub connector: Arc<dyn PeerConnector>,
    /// The migrations of the cluster's internal tables: an append-only list of SQL scripts, applied at bootstrap.
    pub internal_schema: Vec<&'static str>,
    /// The tables whose rows no dump has.
    pub credential_tables: Vec<String>,
    /// The tables in which drivers record migrations, in lower case.
    pub journals: BTreeSet<String>,
    /// Whether the application's calls that need a quorum wait for the first `correct_time`.
    pub compares_clocks: bool,
    pub timings: Timings,
    pub budgets: Budgets,
    /// The runtime for Raft and its connections.
    pub runtime: tokio::runtime::Handle,
    /// Supervises the background tasks. Raft stops if any of its critical tasks panics.
    pub supervisor: Supervisor,
}
