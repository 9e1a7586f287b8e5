//! The simulated machines, their network and their clients.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use rand::seq::IndexedRandom;
use tokio_util::task::AbortOnDropHandle;

use super::Tally;
use super::clients::{Client, SCHEMA};
use super::history::History;
use super::operator::Operator;
use super::steps;
use crate::harness::simulated_network::{Blocked, Links};
use crate::harness::{Cluster, peer, script};
use crate::state::disk::condemnation::LOG_DIVERGENCE_NOTE;
use crate::support::client_key::ClientKey;
use crate::support::internal_handle::AsInternal;
use crate::tests::power_loss::Machine;
use crate::tests::virtual_time::{self, LOG, WRITER};
use crate::write::Requester;
use crate::{NodeId, WriteTimeouts};

const CLIENTS_PER_MEMBER: usize = 2;
/// The share of packets that a lossy link loses.
const LOSS: f64 = 0.05;

pub(super) struct World {
    pub cluster: Cluster,
    pub members: BTreeMap<NodeId, Member>,
    pub operator: Operator,
    pub history: Arc<History>,
    pub tally: Tally,
    pub links: Arc<Links>,
    pub blocked: Blocked,
    pub lossy: BTreeSet<(NodeId, NodeId)>,
    /// That of the [`steps`].
    pub schema: String,
    round_trip: Duration,
    pause_max: Duration,
}

pub(super) struct Member {
    pub machine: Machine,
    pub clients: Vec<AbortOnDropHandle<()>>,
}

impl World {
    /// A healthy cluster of a random size and extent, with one learner.
    pub async fn start() -> World {
        let pick = |values: &[u64]| *values.choose(&mut rand::rng()).unwrap();
        let (voters, round_trip) = (pick(&[3, 3, 3, 5]), Duration::from_millis(pick(&[0, 2, 2, 20, 120])));
        let pause_max = Duration::from_secs(pick(&[3, 8, 25]));
        tracing::info!(voters, ?round_trip, ?pause_max, "the simulation begins");
        let links = Links::new(rand::random());
        let cluster = Cluster::without_members(&links);
        let mut world = World {
            operator: Operator::new(cluster.running(), (1..=voters).collect(), (1..=voters + 1).collect()),
            cluster,
            members: BTreeMap::new(),
            history: Arc::default(),
            tally: Tally::new(),
            links,
            blocked: Blocked::NOTHING,
            lossy: BTreeSet::new(),
            schema: steps::schema(rand::random_ratio(1, 3)),
            round_trip,
            pause_max,
        };
        for _ in 0..=voters {
            world.add_machine().await;
        }
        let db = world.cluster.db(1);
        db.internal().initialise(peer(1)).await.unwrap();
        script(&db, &format!("{SCHEMA}; {}", world.schema)).await.unwrap();
        for id in 2..=voters + 1 {
            db.internal().add_learner(id, peer(id)).await.unwrap();
        }
        db.internal().set_voters((1..=voters).collect()).await.unwrap();
        world
    }

    /// Starts a daemon on a new machine. It is no member yet.
    pub async fn add_machine(&mut self) -> NodeId {
        let id = self.members.last_key_value().map_or(1, |(id, _)| id + 1);
        let machine = Machine::in_dir(self.cluster.add_dir(id));
        self.members.insert(id, Member { machine, clients: Vec::new() });
        self.shape_network();
        self.heal(id).await;
        id
    }

    /// Ends all faults of a machine, and starts its daemon if that is down.
    pub async fn heal(&mut self, id: NodeId) {
        virtual_time::set_latency(id, LOG, Duration::ZERO..=Duration::from_millis(4));
        virtual_time::set_latency(id, WRITER, Duration::ZERO..=Duration::from_millis(2));
        self.set_free_bytes(id, 1 << 40);
        self.links.silence(id, false);
        virtual_time::freeze(id, false);
        if !self.is_up(id) {
            if self.operator.members().contains(&id) && !self.members[&id].machine.log.names().is_empty() {
                // The harness then checks that the log and the state are complete.
                std::fs::create_dir_all(self.cluster.dir(id).join("log")).unwrap();
            }
            self.cluster.try_start(id).await.unwrap_or_else(|error| panic!("member {id} cannot start: {error}"));
            let db = self.cluster.db(id);
            let (last, applied) = (db.inner.log.ends().1, *db.applied_index_watch().borrow());
            self.count("starts with several unapplied entries", last.is_some_and(|it| it.index > applied + 1).into());
        }
    }

    pub fn set_free_bytes(&self, id: NodeId, bytes: u64) {
        std::fs::write(self.cluster.dir(id).join("free-bytes"), bytes.to_string()).unwrap();
        self.members[&id].machine.set_full(bytes == 0);
    }

    pub fn shape_network(&self) {
        let loss = |from, to| if self.lossy.contains(&(from, to)) { LOSS } else { 0.0 };
        let size = self.members.keys().copied().max().unwrap_or_default();
        self.links.shape(size, |from, to| (self.round_trip, loss(from, to)));
        self.links.block(self.blocked.clone());
    }

    pub fn is_up(&self, id: NodeId) -> bool {
        self.cluster.running().get(id).is_some()
    }

    pub fn are_connected(&self, one: NodeId, other: NodeId) -> bool {
        let is_online = |id| self.is_up(id) && !self.links.is_silent(id);
        is_online(one) && is_online(other) && self.blocked.connects(one, other) && self.blocked.connects(other, one)
    }

    pub fn client(&self, member: NodeId, is_erratic: bool) -> Client {
        let db = self.cluster.db(member).with_timeouts(WriteTimeouts::default());
        let (history, disk) = (Arc::clone(&self.history), self.members[&member].machine.log.clone());
        Client { member, db, history, disk, is_erratic, may_defer: true }
    }

    /// Starts the clients of the members that have just come up, and checks that no daemon would have exited, started
    /// a rebuild or reported a rollback.
    pub fn supervise(&mut self) {
        for id in self.members.keys() {
            let note = self.cluster.dir(*id).join(LOG_DIVERGENCE_NOTE);
            assert!(!note.exists(), "member {id} reports a rollback: {:?}", std::fs::read_to_string(note));
        }
        for id in self.operator.members().into_iter().filter(|id| self.is_up(*id)).collect::<Vec<_>>() {
            let db = self.cluster.db(id);
            assert!(!db.status().is_shut_down(), "Raft has stopped on member {id}: {}", db.internal().stop_reason());
            assert_eq!(
                db.internal().condemnation().borrow().clone().or(db.internal().corruption().reason()),
                None,
                "member {id} takes its state for corrupt"
            );
            assert_eq!(
                db.internal().stats().result_mismatches,
                0,
                "member {id} has committed something else than a client saw"
            );
            if self.members[&id].clients.is_empty() {
                // Each user has a client on every member.
                let start = |user| {
                    let calls = self.client(id, true).call_repeatedly(self.pause_max);
                    let calls =
                        virtual_time::as_task_of(id, Requester::with_key(Some(ClientKey::of(user))).scope(calls));
                    AbortOnDropHandle::new(tokio::spawn(calls))
                };
                self.members.get_mut(&id).unwrap().clients = (0..CLIENTS_PER_MEMBER).map(start).collect();
            }
        }
    }

    pub fn count(&mut self, event: &str, times: u64) {
        if times > 0 {
            *self.tally.entry(event.to_owned()).or_default() += times;
        }
    }

    /// One line for each machine, for the report of a failure.
    pub fn describe(&self) -> String {
        let line = |id: &NodeId| match self.cluster.running().get(*id).map(|db| db.status()) {
            None => format!("{id}: down\n"),
            Some(now) => format!(
                "{id}: {:?} in term {}, leader {:?}, voters {:?}, applied {} of {}\n",
                now.state, now.term, now.leader, now.voters, now.applied_index, now.last_log_index
            ),
        };
        format!("{}blocked: {:?}", self.members.keys().map(line).collect::<String>(), self.blocked)
    }
}
