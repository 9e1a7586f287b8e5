//! This member's view of the others: the database's verdicts on their health, the leader's heartbeats, and what their
//! own requests reveal.

mod clock_skew;
mod heartbeat;
mod heartbeat_record;
mod member_status;
mod other_side;
mod unknown_leader;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use microcluster_client::Name;
use parking_lot::Mutex;
use tokio::sync::Notify;

pub(crate) use self::clock_skew::correct_clock_skew;
pub(crate) use self::heartbeat::RoleChanges;
pub use self::heartbeat::RoleStatus;
use self::heartbeat::Rounds;
pub(crate) use self::heartbeat_record::Round;
use self::other_side::OtherSide;
pub(crate) use self::other_side::{Contact, Introduction};
pub(crate) use self::unknown_leader::MEMBERSHIP_PATH;
use self::unknown_leader::{Hint, Receipt};
use crate::db::{AsInternal, Database, NodeId, PeerVerdict, ResponseTimeout};
use crate::membership::local::LocalMember;
use crate::membership::tables::members::MemberRow;
use crate::supervisor::Task;

/// How long a member's last request counts as evidence that it can reach this member, or that it needs a rebuild.
const CONTACT_LIFETIME: Duration = Duration::from_secs(30);
/// The longest time between two probes of a member's disk.
const DISK_PROBE_INTERVAL_MAX: Duration = Duration::from_secs(10);

/// This member's observations of the other members.
pub(crate) struct Liveness {
    local: Arc<LocalMember>,
    system_db: Database,
    /// What this leader remembers of its heartbeat rounds.
    rounds: Mutex<Rounds>,
    /// When each member last checked its membership here, which proves that it can reach this member.
    heard_from: Mutex<HashMap<NodeId, Instant>>,
    /// When each member last asked this one for a rebuild.
    rebuild_requests: Mutex<HashMap<Name, Instant>>,
    /// The members that respond to this member but cannot connect to it.
    not_reached_by: Mutex<Vec<Name>>,
    /// Only for 0.2.0: the most recent call from a leader that this member does not trust.
    unknown_leader: Mutex<Option<Receipt>>,
    /// What the daemons that reject this member, or that it rejects, have said about themselves. The newest first.
    hints: Mutex<Vec<Hint>>,
    /// The daemons on the other side of a recovery.
    other_side: OtherSide,
    /// Wakes the tasks that compare timestamps after cluster time was corrected.
    pub time_changed: Notify,
}

impl Liveness {
    pub fn new(local: Arc<LocalMember>) -> Liveness {
        Liveness {
            system_db: local.system_db.clone(),
            local,
            rounds: Mutex::default(),
            heard_from: Mutex::default(),
            rebuild_requests: Mutex::default(),
            not_reached_by: Mutex::default(),
            unknown_leader: Mutex::default(),
            hints: Mutex::default(),
            other_side: OtherSide::new(),
            time_changed: Notify::new(),
        }
    }

    /// The members whose verdicts satisfy `condition`.
    pub fn members_with(&self, condition: impl Fn(&PeerVerdict) -> bool) -> BTreeSet<NodeId> {
        let verdicts = self.system_db.internal().verdicts();
        verdicts.into_iter().filter(|(_, verdict)| condition(verdict)).map(|(id, _)| id).collect()
    }

    /// The members that have missed several heartbeats while this member leads.
    pub fn unreachable(&self) -> BTreeSet<NodeId> {
        self.members_with(|verdict| verdict.is_unreachable)
    }

    /// The members that respond to this leader but persist no entries.
    pub fn stalled(&self) -> BTreeSet<NodeId> {
        self.members_with(|verdict| verdict.is_stalled)
    }

    /// Records that a member has connected to this one.
    pub fn record_contact(&self, id: NodeId) {
        let mut heard_from = self.heard_from.lock();
        heard_from.retain(|_, heard_at| heard_at.elapsed() < CONTACT_LIFETIME);
        heard_from.insert(id, Instant::now());
    }

    /// Records that a member has asked to be rebuilt. The member repeats the request until a leader agrees.
    pub fn record_rebuild_request(&self, name: Name) {
        let mut rebuild_requests = self.rebuild_requests.lock();
        rebuild_requests.retain(|_, asked_at| asked_at.elapsed() < CONTACT_LIFETIME);
        rebuild_requests.insert(name, Instant::now());
    }

    fn awaits_rebuild(&self, name: &Name) -> bool {
        self.rebuild_requests.lock().get(name).is_some_and(|asked_at| asked_at.elapsed() < CONTACT_LIFETIME)
    }

    fn has_heard_from(&self, id: NodeId) -> bool {
        self.heard_from.lock().get(&id).is_some_and(|heard| heard.elapsed() < CONTACT_LIFETIME)
    }

    /// The members that respond to this member but cannot connect to its cluster address.
    pub fn not_reached_by(&self) -> Vec<Name> {
        self.not_reached_by.lock().clone()
    }

    /// Records which members cannot connect to this one, and logs a change.
    pub fn set_not_reached_by(&self, members: Vec<Name>) {
        let before = std::mem::replace(&mut *self.not_reached_by.lock(), members.clone());
        if !members.is_empty() && members != before {
            let names = members.iter().map(Name::as_str).collect::<Vec<_>>().join(", ");
            tracing::warn!(
                "{names} cannot reach this member at {}, although it reaches them: if this machine's address has \
                 changed, run `microctl cluster readdress IP:PORT`; otherwise a firewall is dropping new \
                 connections to it",
                self.local.address
            );
        }
    }

    /// Whether a member responds now. Sends no probe if the member is known to be unresponsive, so that the steps of a
    /// change do not each wait for it.
    pub async fn is_alive(&self, row: &MemberRow) -> bool {
        let limit = self.local.lengthened(ResponseTimeout::LIVENESS).silence;
        !self.members_with(|verdict| verdict.is_down(limit)).contains(&row.id) && self.local.responds(row).await
    }
}

/// Probes this member's disk periodically, because an idle cluster has no write that would reveal a fault.
pub(crate) async fn probe_disk(db: &Database, heartbeat_interval: Duration, task: &Task) {
    task.every(heartbeat_interval.min(DISK_PROBE_INTERVAL_MAX), || db.internal().probe_disk()).await;
}
