//! The faults. Each lasts until its machine or the network is healed.

use std::collections::BTreeSet;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{SeedableRng, random_bool, random_range, random_ratio};
use tokio::time::{sleep, timeout};

use super::world::World;
use crate::NodeId;
use crate::harness::simulated_network::Blocked;
use crate::support::internal_handle::AsInternal;
use crate::tests::virtual_time::{self, LOG, WRITER};

/// Longer than any run.
const HANG: Duration = Duration::from_hours(24);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    /// The process dies, and its connections close.
    Crash,
    /// The machine goes silent, and loses any part of what it has not synced.
    PowerLoss,
    Shutdown,
    /// The machine sends and receives nothing.
    Silence,
    /// The machine's process stands still, as after SIGSTOP.
    Freeze,
    /// Some of the machine's links are blocked or lose packets.
    BadLinks,
    SlowSyncs,
    SlowApplying,
    FullDisk,
    // The others end by themselves.
    /// The machine's wall clock is wrong by up to two days.
    ClockJump,
    /// All machines stand still, and then all their timers are due at once.
    Pause,
    /// One machine stands still for about as long as a lease or an election takes.
    ShortFreeze,
    BrokenConnections,
    LeadershipTransfer,
    /// The machine drops its log, so that a member that is behind needs a snapshot.
    Compaction,
    NewVoters,
    NewLearner,
    Recovery,
}

use Fault::*;

/// What can keep one machine sick.
pub(super) const SICKNESSES: &[Fault] =
    &[Crash, PowerLoss, Shutdown, Silence, Freeze, BadLinks, BadLinks, SlowSyncs, SlowApplying, FullDisk];
pub(super) const EVENTS: &[Fault] = &[
    ClockJump,
    Pause,
    ShortFreeze,
    ShortFreeze,
    BrokenConnections,
    LeadershipTransfer,
    Compaction,
    Compaction,
    NewVoters,
    NewLearner,
    Recovery,
    Recovery,
    Recovery,
    Recovery,
];

impl World {
    pub async fn inject(&mut self, fault: Fault, id: NodeId) {
        let Some(db) = self.cluster.running().get(id) else {
            tracing::info!(id, "a machine starts again");
            return self.heal(id).await;
        };
        tracing::info!(id, ?fault, "a fault begins");
        self.count(&format!("faults: {fault:?}"), 1);
        match fault {
            Crash | PowerLoss | Shutdown => self.stop(id, fault).await,
            Silence => self.links.silence(id, true),
            Freeze | ShortFreeze => {
                let was_silent = self.links.is_silent(id);
                self.links.silence(id, true);
                virtual_time::freeze(id, true);
                if fault == ShortFreeze {
                    sleep(Duration::from_millis(random_range(200..2_500))).await;
                    self.links.silence(id, was_silent);
                    virtual_time::freeze(id, false);
                }
            }
            BadLinks => self.spoil_links(id),
            SlowSyncs | SlowApplying => {
                let latency = *[0.05, 0.3, 1.5, 6.0].map(Duration::from_secs_f64).choose(&mut rand::rng()).unwrap();
                let latency = if random_ratio(1, 5) { HANG..=HANG } else { latency / 2..=latency };
                tracing::info!(id, ?latency, "each job takes longer");
                virtual_time::set_latency(id, if fault == SlowSyncs { LOG } else { WRITER }, latency);
            }
            FullDisk => {
                let free = *[0, 8 << 20, 40 << 20].choose(&mut rand::rng()).unwrap();
                tracing::info!(id, free, "the disk fills up");
                self.set_free_bytes(id, free);
                if free == 0 && random_ratio(1, 2) {
                    // The log has used up what it had allocated, and waits for space.
                    virtual_time::set_latency(id, LOG, HANG..=HANG);
                }
            }
            ClockJump => _ = db.inner.shared.clock.correct(random_range(-2..=2) * 86_400_000),
            Pause => tokio::time::advance(Duration::from_millis(random_range(200..8_000))).await,
            BrokenConnections => self.cluster.cut_pipes(),
            LeadershipTransfer => {
                let leader = self.cluster.running().leader().unwrap_or(db);
                tokio::spawn(async move { leader.internal().make_leader(id).await });
            }
            Compaction => drop(tokio::spawn(async move {
                let applied = *db.applied_index_watch().borrow();
                let purge = crate::raft::purge(db.inner.consensus.openraft(), &db.inner.log, applied);
                timeout(Duration::from_secs(10), purge).await
            })),
            NewVoters if self.operator.is_idle() => {
                self.count("changes of the voters", 1);
                self.operator.change_voters();
            }
            NewLearner if self.operator.is_idle() => self.replace_learner().await,
            NewVoters | NewLearner => {}
            Recovery => {
                self.heal(id).await;
                self.mend_links(|from, to| from == id || to == id);
            }
        }
    }

    /// Ends the faults of the selected links.
    pub fn mend_links(&mut self, selected: impl Fn(NodeId, NodeId) -> bool) {
        let (Blocked::Connections(links) | Blocked::Packets(links)) = &mut self.blocked;
        [links, &mut self.lossy].into_iter().for_each(|links| links.retain(|(from, to)| !selected(*from, *to)));
        self.shape_network();
    }

    fn spoil_links(&mut self, id: NodeId) {
        let others = self.members.keys().copied().filter(|other| *other != id);
        let (own, share) = (others.flat_map(|other| [(id, other), (other, id)]), random_range(0.2..0.9));
        let (Blocked::Connections(links) | Blocked::Packets(links)) = &self.blocked;
        let links: BTreeSet<_> = own.clone().filter(|_| random_bool(share)).chain(links.iter().copied()).collect();
        self.blocked = if random_ratio(1, 2) { Blocked::Connections(links) } else { Blocked::Packets(links) };
        self.lossy.extend(own.filter(|_| random_ratio(1, 5)));
        tracing::info!(blocked = ?self.blocked, lossy = ?self.lossy, "the network changes");
        self.shape_network();
    }

    /// A killed daemon shuts down too, but without clients, network or disk.
    pub async fn stop(&mut self, id: NodeId, how: Fault) {
        let member = self.members.get_mut(&id).unwrap();
        virtual_time::freeze(id, false);
        if how != Shutdown {
            // Perhaps in the middle of a write.
            member.machine.power_for(random_range(0..12));
            for _ in 0..random_range(0..100) {
                if !member.machine.is_dark() {
                    sleep(Duration::from_millis(1)).await;
                }
            }
            member.machine.go_dark();
            member.clients.clear();
            if how == PowerLoss {
                self.links.silence(id, true);
            }
        }
        for thread in [LOG, WRITER] {
            virtual_time::set_latency(id, thread, Duration::ZERO..=Duration::ZERO);
        }
        let stopped = timeout(Duration::from_mins(1), self.cluster.kill(id)).await;
        stopped.unwrap_or_else(|_| panic!("member {id} does not shut down"));
        // The clients get their errors, and blocking work ends.
        sleep(Duration::from_millis(5)).await;
        member.clients.clear();
        match how {
            PowerLoss => member.machine.lose_power(&mut StdRng::seed_from_u64(rand::random())),
            _ => member.machine.restart_process(),
        }
    }

    async fn replace_learner(&mut self) {
        let Some(old) = self.operator.learner() else { return };
        if self.is_up(old) {
            self.stop(old, Crash).await;
        }
        let new = self.add_machine().await;
        self.members.remove(&old);
        self.count("members replaced", 1);
        self.operator.replace(old, new);
    }
}
