//! Membership changes: which members exist, their addresses and their roles. Only the leader makes
//! these changes.

mod announce;
mod deletions;
mod readdress;
mod reconcile;
mod removal;
pub mod roles;

use std::collections::{BTreeSet, HashSet};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;

pub(crate) use self::announce::{NotTold, keep_address};
pub(crate) use self::readdress::{DUPLICATE, Move, MoveError, Moved, already_running};
pub(crate) use self::reconcile::keep_reconciled;
pub(crate) use self::removal::{Removal, RemoveError};
use super::node::Node;
use crate::config::RoleFlags;
use crate::db::{self, NodeId};

/// What the changes of a leader need.
pub struct MembershipChanges {
    /// Held during a change. Only the leader makes changes, so a lock in the process is enough.
    pub turn: tokio::sync::Mutex<()>,
    /// Joiners that are catching up. The reconciler does not touch them.
    pub confirming: Mutex<HashSet<NodeId>>,
    /// Wakes the reconciler.
    due: Notify,
    /// How long an admitted joiner may take to ask for its confirmation while this member leads.
    pending_timeout: Duration,
    /// The wanted numbers of voters and stand-bys, if this daemon's flags give them.
    pub role_flags: RoleFlags,
}

impl MembershipChanges {
    pub fn new(pending_timeout: Duration, role_flags: RoleFlags) -> MembershipChanges {
        MembershipChanges {
            turn: tokio::sync::Mutex::new(()),
            confirming: Mutex::default(),
            due: Notify::new(),
            pending_timeout,
            role_flags,
        }
    }
}

impl Node {
    /// Wakes the reconciler, because the membership may need a change.
    pub fn nudge(&self) {
        self.changes.due.notify_one();
    }

    /// Makes these nodes the voters, and finishes an interrupted change.
    pub async fn ensure_voters(&self, voters: BTreeSet<NodeId>) -> Result<(), db::Error> {
        let status = self.db.status();
        if status.voters == voters && !status.is_joint {
            return Ok(());
        }
        self.db.set_voters(voters).await
    }
}
