//! Failure detection: which members are unresponsive, have a stalled disk, cannot reach each other, or
//! have clock skew.

mod clock_skew;
mod failure_detector;
mod heartbeat;
mod heartbeat_record;
mod member_status;
mod other_side;
mod stalled_disk;
mod unknown_leader;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use microcluster_client::{Name, Role, UntrustedPeer};
use parking_lot::Mutex;
use tokio::sync::Notify;

pub(crate) use self::clock_skew::{ClockDifference, correct_clock_skew};
use self::failure_detector::FailureDetector;
pub(crate) use self::heartbeat::RoleChanges;
pub use self::heartbeat::RoleStatus;
pub(crate) use self::heartbeat_record::Round;
use self::other_side::OtherSide;
pub(crate) use self::other_side::{Contact, Introduction};
pub(crate) use self::stalled_disk::probe_disk;
use self::stalled_disk::{LogProgress, StalledDisks};
pub(crate) use self::unknown_leader::MEMBERSHIP_PATH;
use crate::db::{AsInternal, Database, NodeId, ResponseTimeout};
use crate::membership::local::LocalMember;
use crate::membership::tables::members::MemberRow;

/// How long a member's last request counts as evidence that it can reach this member, or that it needs a rebuild.
const CONTACT_LIFETIME: Duration = Duration::from_secs(30);

/// This member's observations of the other members.
pub(crate) struct Liveness {
    local: Arc<LocalMember>,
    system_db: Database,
    /// Which members respond to the heartbeats while this member leads.
    unresponsive: Mutex<FailureDetector>,
    /// The members that respond to heartbeats but persist no entries.
    stalled: Mutex<StalledDisks>,
    /// The members that do not keep up with the log.
    lagging: Mutex<BTreeSet<NodeId>>,
    /// When each member last checked its membership here, which proves that it can reach this member.
    heard_from: Mutex<HashMap<NodeId, Instant>>,
    /// When each member last asked this one for a rebuild.
    rebuild_requests: Mutex<HashMap<Name, Instant>>,
    /// The members that respond to this member but cannot connect to it.
    not_reached_by: Mutex<Vec<Name>>,
    /// The members whose clock skew this leader has already logged.
    wrong_clocks: Mutex<BTreeSet<NodeId>>,
    /// The roles in this leader's last heartbeat round.
    last_roles: Mutex<BTreeMap<Name, Role>>,
    /// The last term in which this leader has excluded an outage from the members' absences.
    recorded_term: Mutex<u64>,
    /// The term and the unfit members of the last heartbeat round that this leader has logged.
    logged_round: Mutex<(u64, BTreeSet<NodeId>)>,
    /// This member's last log index, and the time, at the most recent call from a leader that it does not trust.
    unknown_leader: Mutex<Option<(u64, Instant)>>,
    /// What the daemons that reject this member, or that it rejects, have said about themselves, and when.
    untrusted_peers: Mutex<BTreeMap<Name, (UntrustedPeer, Instant)>>,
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
            unresponsive: Mutex::default(),
            stalled: Mutex::default(),
            lagging: Mutex::default(),
            heard_from: Mutex::default(),
            rebuild_requests: Mutex::default(),
            not_reached_by: Mutex::default(),
            wrong_clocks: Mutex::default(),
            last_roles: Mutex::default(),
            recorded_term: Mutex::default(),
            logged_round: Mutex::default(),
            unknown_leader: Mutex::default(),
            untrusted_peers: Mutex::default(),
            other_side: OtherSide::new(),
            time_changed: Notify::new(),
        }
    }

    /// Records which members have responded to a heartbeat. The reconciler may replace members that stay unresponsive.
    pub fn record_pings(&self, pinged: &[NodeId], alive: &[NodeId]) {
        let term = self.system_db.status().term;
        if self.unresponsive.lock().note(term, pinged, alive, Instant::now()) {
            tracing::info!(unreachable = ?self.unreachable(), "the set of unreachable members has changed");
            self.local.wake_reconciler();
        }
    }

    /// Counts a member as unreachable immediately, without further heartbeats.
    pub fn mark_unreachable(&self, id: NodeId) {
        let term = self.system_db.status().term;
        self.unresponsive.lock().note_unresponsive(term, id, Instant::now());
    }

    /// The members that have missed several heartbeats while this member leads.
    pub fn unreachable(&self) -> BTreeSet<NodeId> {
        self.unresponsive.lock().unreachable(self.system_db.status().term)
    }

    /// Records the log progress of the members that have responded to a heartbeat.
    pub fn record_progress(&self, last: u64, responses: &BTreeMap<NodeId, LogProgress>) {
        let (term, before) = (self.system_db.status().term, self.stalled());
        self.stalled.lock().note(term, last, responses, Instant::now());
        let now = self.stalled();
        if now != before {
            tracing::warn!(members = ?now, "the set of members with stalled disks has changed");
            self.local.wake_reconciler();
        }
    }

    /// The members that respond but persist no entries.
    pub fn stalled(&self) -> BTreeSet<NodeId> {
        self.stalled.lock().members(self.system_db.status().term)
    }

    /// The [stalled](Self::stalled) members that have stored no entry since the last heartbeat either.
    pub fn still_stalled(&self) -> BTreeSet<NodeId> {
        let (term, stored) = (self.system_db.status().term, self.system_db.internal().stored().unwrap_or_default());
        self.stalled.lock().members_without_progress(term, &stored)
    }

    /// Members that were slow or behind at this leader's last heartbeat.
    pub fn lagging(&self) -> BTreeSet<NodeId> {
        self.lagging.lock().clone()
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

    /// Whether a member responds now. Sends no ping if the member is known to be unresponsive, so that the steps of a
    /// change do not each wait for it.
    pub async fn is_alive(&self, row: &MemberRow) -> bool {
        let (address, silence) =
            (row.identity.address.to_string(), self.local.lengthened(ResponseTimeout::LIVENESS).silence);
        // It has missed several heartbeats, and all of Raft's requests since.
        if self.unreachable().contains(&row.id) && self.system_db.internal().is_unresponsive(row.id, &address, silence)
        {
            return false;
        }
        self.local.responds(row).await
    }
}
