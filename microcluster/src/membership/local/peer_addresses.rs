//! Tracks the members that are not at their recorded addresses.
//!
//! The cluster can record a new address only with a quorum, and the quorum may depend on that address. So each member
//! keeps in memory where it has found the others. `peer_discovery` fills this in, and so do the announcements of moved
//! members.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use microcluster_client::{Address, Name};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use crate::membership::trust_store::TrustSet;

/// The maximum number of unverified addresses that are kept for one member.
const HINTS_MAX: usize = 8;

/// The members to search for, each with the addresses at which it may be.
pub type Suspects = BTreeMap<Name, BTreeSet<Address>>;

/// Where the other members were found, and which of them may have moved.
#[derive(Debug, Default)]
pub(crate) struct Locations {
    /// The member's certificate was verified at each of these addresses.
    found: watch::Sender<HashMap<Name, Address>>,
    suspects: Mutex<Suspects>,
    suspected: Notify,
}

impl Locations {
    /// Where to connect to a member that has this recorded address.
    pub fn address(&self, member: &Name, recorded: Address) -> Address {
        self.found.borrow().get(member).copied().unwrap_or(recorded)
    }

    /// Connects to a member at this address from now on. The caller has verified that it is there.
    pub fn found_at(&self, member: &Name, address: Address) {
        self.found.send_if_modified(|found| found.insert(member.clone(), address) != Some(address));
    }

    /// Changes whenever a member is found at another address.
    pub fn watch(&self) -> watch::Receiver<HashMap<Name, Address>> {
        self.found.subscribe()
    }

    /// Requests a search for a member that may have moved, possibly to `hint`.
    pub fn suspect(&self, member: &Name, hint: Option<Address>) {
        let mut suspects = self.suspects.lock();
        let hints = suspects.entry(member.clone()).or_default();
        if hints.len() < HINTS_MAX {
            hints.extend(hint);
        }
        self.suspected.notify_one();
    }

    /// Waits for requests for a search, and takes them.
    pub async fn next_suspects(&self) -> Suspects {
        self.suspected.notified().await;
        std::mem::take(&mut *self.suspects.lock())
    }

    /// Forgets former members. A member whose row has another address may have moved again since it was found.
    pub fn retain(&self, members: &TrustSet) {
        self.found.send_if_modified(|found| {
            found.retain(|name, _| members.named(name).is_some());
            false
        });
        for member in members.iter().filter(|member| self.address(&member.name, member.address) != member.address) {
            self.suspect(&member.name, None);
        }
    }
}
