//! Changes the membership as the cluster layer does: through the leader, one change at a time.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rand::seq::SliceRandom;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use crate::harness::{Running, peer};
use crate::raft::is_majority;
use crate::support::internal_handle::AsInternal;
use crate::{Database, Error, NodeId};

const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Operator {
    running: Running,
    known: Arc<Mutex<Known>>,
    change: Option<JoinHandle<()>>,
}

struct Known {
    /// The sets of voters that may be in effect: that of the last successful change, and those of later attempts.
    voters: Vec<BTreeSet<NodeId>>,
    /// The members that have joined.
    members: BTreeSet<NodeId>,
}

impl Operator {
    pub fn new(running: Running, voters: BTreeSet<NodeId>, members: BTreeSet<NodeId>) -> Operator {
        Operator { running, known: Arc::new(Mutex::new(Known { voters: vec![voters], members })), change: None }
    }

    pub fn members(&self) -> BTreeSet<NodeId> {
        self.known.lock().members.clone()
    }

    pub fn is_idle(&self) -> bool {
        self.change.as_ref().is_none_or(JoinHandle::is_finished)
    }

    /// A member that certainly does not vote.
    pub fn learner(&self) -> Option<NodeId> {
        let Known { voters, members } = &*self.known.lock();
        members.iter().copied().find(|id| !voters.iter().any(|set| set.contains(id)))
    }

    /// A random majority of whichever voters are in effect. It avoids `unwanted` if it can.
    pub fn majority(&self, unwanted: Option<NodeId>) -> BTreeSet<NodeId> {
        let Known { voters, members } = &*self.known.lock();
        let (mut majority, mut order) = (members.clone(), Vec::from_iter(members.clone()));
        order.shuffle(&mut rand::rng());
        for id in unwanted.into_iter().chain(order) {
            if majority.remove(&id) && !is_majority(voters, &majority) {
                majority.insert(id);
            }
        }
        majority
    }

    /// Makes one attempt to leave out a random member, and to make all others voters.
    pub fn change_voters(&mut self) {
        let (mut order, running, known) = (Vec::from_iter(self.members()), self.running.clone(), self.known.clone());
        order.shuffle(&mut rand::rng());
        let voters = BTreeSet::from_iter(order.split_off(1));
        tracing::info!(?voters, "the operator changes the voters");
        known.lock().voters.push(voters.clone());
        self.change = Some(tokio::spawn(async move {
            if attempt(&running, async |leader| leader.internal().set_voters(voters.clone()).await).await {
                known.lock().voters = vec![voters];
            }
        }));
    }

    /// Removes a learner and adds another, however long that takes.
    pub fn replace(&mut self, old: NodeId, new: NodeId) {
        tracing::info!(old, new, "the operator replaces a learner");
        let (running, known) = (self.running.clone(), self.known.clone());
        known.lock().members.remove(&old);
        self.change = Some(tokio::spawn(async move {
            while !attempt(&running, async move |leader| leader.internal().remove_node(old).await).await {}
            while !attempt(&running, async move |leader| leader.internal().add_learner(new, peer(new)).await).await {}
            known.lock().members.insert(new);
        }));
    }
}

async fn attempt(running: &Running, change: impl AsyncFnOnce(Database) -> Result<(), Error>) -> bool {
    let is_done = match running.leader() {
        Some(leader) => matches!(timeout(ATTEMPT_TIMEOUT, change(leader)).await, Ok(Ok(()))),
        None => false,
    };
    if !is_done {
        sleep(Duration::from_millis(200)).await;
    }
    is_done
}
