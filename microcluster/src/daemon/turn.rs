//! The turns of the member loop. An order, the start or the previous turn says which one comes next.

use std::sync::Arc;

use microcluster_client::{Address, Fingerprint, Name};
use tokio::net::TcpListener;

use crate::db::NodeId;
use crate::error::Fatal;
use crate::membership::join::JoinRecord;
use crate::membership::local::Peers;
use crate::membership::local::dns::Advertised;
use crate::node::Node;
use crate::state::{InitError, InitRequest, InitialRestore, Lifecycle, OrderResult};
use crate::tasks::TaskLost;

/// What the daemon does next. All but a change last until an order ends them.
pub(crate) enum Turn {
    /// Wait for a bootstrap or a join.
    Wait,
    Serve(Arc<Node>),
    /// Wait for the operator to install the cluster's version.
    StayBehind,
    Change(Change),
}

/// Work that takes the daemon from one state to another. The next start finishes or undoes one that is interrupted.
pub(crate) enum Change {
    Initialise(Box<InitRequest>, Option<InitialRestore>),
    /// Continue a join whose record is on the disk.
    Join(Box<JoinRecord>),
    /// The listener is for the new address, unless the member listens there already.
    Move(Arc<Node>, Advertised, Option<TcpListener>),
    /// Continue without the member with this ID.
    Recover(Arc<Node>, NodeId),
    /// The string says what is corrupt.
    Rebuild(Box<MemberContacts>, String),
    /// Forget the cluster. The state directory has the marker of the reset.
    Reset {
        force: bool,
    },
    /// Forget a cluster that has removed this member while it was away.
    Leave,
}

/// Who this member is, and how it reaches the others without its database.
pub(crate) struct MemberContacts {
    pub id: NodeId,
    pub name: Name,
    pub address: Address,
    pub peers: Peers,
    /// The certificate of the cluster.
    pub cluster: Fingerprint,
    pub others: Vec<Address>,
    /// The member's node, if it is running.
    pub node: Option<Arc<Node>>,
}

/// How a change has ended.
pub(crate) struct Outcome {
    pub next: Turn,
    /// For the caller, who gets it once the next turn has begun.
    pub result: OrderResult,
}

/// Why there is no next turn.
pub(crate) enum Halt {
    /// The daemon is stopping.
    Stopping,
    Fatal(Fatal),
}

impl Turn {
    /// The state of the daemon during this turn.
    pub fn lifecycle(&self) -> Lifecycle {
        match self {
            Turn::Wait => Lifecycle::Uninitialised,
            Turn::Serve(_) => Lifecycle::Member,
            Turn::StayBehind => Lifecycle::LeftBehind,
            Turn::Change(Change::Initialise(request, _)) if request.token.is_some() => Lifecycle::Joining,
            Turn::Change(Change::Initialise(_, None)) => Lifecycle::Bootstrapping,
            Turn::Change(Change::Initialise(_, Some(_))) => Lifecycle::Restoring,
            Turn::Change(Change::Join(_)) => Lifecycle::Joining,
            Turn::Change(Change::Move(..)) => Lifecycle::Moving,
            Turn::Change(Change::Recover(..)) => Lifecycle::Recovering,
            Turn::Change(Change::Rebuild(..)) => Lifecycle::Rebuilding,
            Turn::Change(Change::Reset { .. } | Change::Leave) => Lifecycle::Resetting,
        }
    }
}

impl Change {
    /// The name of its task.
    pub fn name(&self) -> &'static str {
        match self {
            Change::Initialise(..) => "initialise",
            Change::Join(_) => "join",
            Change::Move(..) => "readdress",
            Change::Recover(..) => "recovery",
            Change::Rebuild(..) => "rebuild",
            Change::Reset { .. } | Change::Leave => "reset",
        }
    }

    /// Whether its caller waits until it has ended, rather than until it has begun.
    pub fn is_awaited(&self) -> bool {
        matches!(self, Change::Initialise(..) | Change::Move(..) | Change::Recover(..))
    }
}

impl Outcome {
    pub fn done(next: Turn) -> Outcome {
        Outcome { next, result: Ok(Vec::new()) }
    }

    pub fn failed(next: Turn, error: InitError) -> Outcome {
        Outcome { next, result: Err(error) }
    }
}

impl From<Fatal> for Halt {
    fn from(fatal: Fatal) -> Halt {
        Halt::Fatal(fatal)
    }
}

/// A panic in the work that a change has handed to another thread or task counts as a panic of the change.
impl From<TaskLost> for Halt {
    fn from(lost: TaskLost) -> Halt {
        match lost {
            TaskLost::Panicked { .. } => Halt::Fatal(panicked(&lost.to_string())),
            TaskLost::CutOff { .. } => Halt::Stopping,
        }
    }
}

/// The error with which the daemon exits after this panic.
pub(super) fn panicked(panic: &str) -> Fatal {
    Fatal::new(format!("{panic}; start the daemon again, and report this as a bug"))
}
