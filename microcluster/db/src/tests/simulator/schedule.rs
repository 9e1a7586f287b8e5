//! One run: storms of faults, each followed by a check of progress, and at the end the checks of safety.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use futures_util::future::join_all;
use rand::seq::{IndexedRandom, IteratorRandom};
use rand::{random_range, random_ratio};
use tokio::time::{Instant, sleep, timeout_at};

use super::clients::{Client, KINDS};
use super::faults::{EVENTS, SICKNESSES};
use super::history::Effect;
use super::steps::{Observed, values};
use super::world::World;
use super::{Tally, replay};
use crate::harness::{number, until};
use crate::state::state_file;
use crate::{Consistency, NodeId};

/// Within this time, a client of a healthy majority completes a call of any kind.
const PROGRESS_BOUND: Duration = Duration::from_secs(32);

pub(super) async fn run(duration: Duration) -> Tally {
    let (mut world, started) = (World::start().await, Instant::now());
    while started.elapsed() < duration {
        if random_ratio(2, 3) {
            world.storm().await;
        } else {
            world.heal_all().await;
            world.check_progress(world.operator.members()).await;
        }
        // The others stay as they are, or get worse. The leader is often among them.
        let leader = world.cluster.running().leader().map(|leader| leader.status().node_id);
        let majority = world.operator.majority(leader.filter(|_| random_ratio(2, 3)));
        for id in Vec::from_iter(world.members.keys().copied()) {
            if majority.contains(&id) {
                world.heal(id).await;
            } else if world.is_up(id) && random_ratio(3, 4) {
                world.inject(*SICKNESSES.choose(&mut rand::rng()).unwrap(), id).await;
            }
        }
        world.mend_links(|from, to| majority.contains(&from) && majority.contains(&to));
        world.check_progress(majority).await;
        if random_ratio(2, 3) {
            world.heal_all().await;
        }
    }
    world.check_safety().await;
    world.count("simulated seconds", started.elapsed().as_secs());
    std::mem::take(&mut world.tally)
}

impl World {
    async fn storm(&mut self) {
        for _ in 0..random_range(2..16) {
            self.supervise();
            let pause_max_ms = *[5, 300, 3_000].choose(&mut rand::rng()).unwrap();
            sleep(Duration::from_millis(random_range(0..pause_max_ms))).await;
            let leader = self.cluster.running().leader().map(|leader| leader.status().node_id);
            let id = leader.filter(|_| random_ratio(1, 3)).or(self.members.keys().copied().choose(&mut rand::rng()));
            let fault = *SICKNESSES.iter().chain(EVENTS).choose(&mut rand::rng()).unwrap();
            self.inject(fault, id.unwrap()).await;
        }
    }

    async fn heal_all(&mut self) {
        tracing::info!("all faults end");
        self.mend_links(|_, _| true);
        for id in Vec::from_iter(self.members.keys().copied()) {
            self.heal(id).await;
        }
    }

    /// Checks twice, so that one lucky moment does not count.
    async fn check_progress(&mut self, healthy: BTreeSet<NodeId>) {
        tracing::info!(?healthy, "these members must make progress");
        self.count("checks of progress", 1);
        for _ in 0..2 {
            self.supervise();
            let waits = join_all(healthy.iter().map(|id| call_each_kind(self.client(*id, false)))).await;
            let stuck =
                Vec::from_iter(healthy.iter().zip(&waits).filter(|(_, wait)| wait.is_none()).map(|(id, _)| *id));
            if !stuck.is_empty() {
                let is_excused = stuck.iter().all(|id| self.is_outside_the_best_majority(*id, &healthy));
                assert!(is_excused, "no progress on {stuck:?} of {healthy:?}\n{}", self.describe());
                return self.count("checks in which another connected majority was served", 1);
            }
            let longest = self.tally.entry("longest wait for progress, in ms".to_owned()).or_default();
            *longest = waits.iter().flatten().map(|wait| wait.as_millis() as u64).fold(*longest, u64::max);
            sleep(Duration::from_millis(random_range(0..2_000))).await;
        }
    }

    /// Members do not relay for each other, so with overlapping majorities, every leader may leave a member out. That
    /// is acceptable only if no healthy voter would reach more voters.
    fn is_outside_the_best_majority(&self, id: NodeId, healthy: &BTreeSet<NodeId>) -> bool {
        let Some(leader) = self.cluster.running().leader().map(|leader| leader.status()) else { return false };
        let reached = |from: NodeId| leader.voters.iter().filter(|to| self.are_connected(from, **to)).count();
        let is_best = healthy.intersection(&leader.voters).all(|other| reached(*other) <= reached(leader.node_id));
        leader.has_quorum && is_best && !self.are_connected(leader.node_id, id)
    }

    async fn check_safety(&mut self) {
        self.heal_all().await;
        until("the last membership change ends", async || self.operator.is_idle()).await;
        self.check_progress(self.operator.members()).await;
        self.supervise();
        self.members.values_mut().for_each(|member| member.clients.clear());
        // The calls that were just dropped may still commit.
        sleep(Duration::from_secs(5)).await;
        let mut contents = Vec::new();
        for id in self.operator.members() {
            let (db, sql) = (self.cluster.db(id), "SELECT call FROM journal ORDER BY position");
            let journal: Vec<i64> = db.query(Consistency::Linearizable, sql, (), |row| row.get(0)).await.unwrap();
            contents.push((journal, number(&db, "SELECT value FROM register").await));
            let snapshot = state_file::snapshot_index(&self.cluster.dir(id).join("state")).unwrap();
            self.count("snapshots installed", u64::from(snapshot > 0));
        }
        for (journal, register) in &contents {
            self.history.check(journal, *register).unwrap_or_else(|violation| panic!("{violation}"));
        }
        assert!(contents.windows(2).all(|pair| pair[0] == pair[1]), "the replicas differ");
        self.cluster.assert_verified().await;
        self.check_steps(&contents[0].0).await;

        let (calls, mut digest) = (self.history.calls(), DefaultHasher::new());
        for call in &calls {
            let event = match call.effect {
                Effect::Committed => "committed writes",
                Effect::Unknown => "unknown outcomes",
                Effect::None if call.seen.is_some() => "reads and rollbacks",
                Effect::None => "rejected calls",
            };
            self.count(event, 1);
            self.count("parked calls", call.was_parked.into());
            self.count("replayed statements", call.steps.len() as u64);
        }
        self.count("terms", self.cluster.db(self.cluster.leader().await).status().term);
        (calls, contents).hash(&mut digest);
        self.count("digest", digest.finish());
    }

    async fn check_steps(&self, journal: &[i64]) {
        let replayed = replay::check(&self.schema, &self.history.calls(), journal);
        let (tables, db) =
            (replayed.unwrap_or_else(|violation| panic!("{violation}")), self.cluster.db(self.cluster.leader().await));
        for (sql, expected) in replay::table_queries().zip(tables) {
            let stored =
                db.query(Consistency::Linearizable, &sql, (), values).await.map(|rows| Observed::of_rows(&rows));
            assert_eq!(stored.or_else(Observed::of_error).unwrap(), expected, "{sql} differs from the replay");
        }
    }
}

/// Repeats each call until it succeeds, with `BEGIN IMMEDIATE` once an error has suggested that.
/// Returns the longest time that one kind took with its retries, or `None` if one exceeded [`PROGRESS_BOUND`].
async fn call_each_kind(client: Client) -> Option<Duration> {
    let mut longest = Duration::ZERO;
    for kind in KINDS {
        let (started, mut client) = (Instant::now(), client.clone());
        while let Err(error) = timeout_at(started + PROGRESS_BOUND, client.call(kind)).await.ok()? {
            tracing::info!(member = client.member, ?kind, %error, "a call fails on a healthy member");
            client.may_defer &= !error.to_string().contains("start it with BEGIN IMMEDIATE");
            sleep(Duration::from_millis(random_range(20..200))).await;
            if started.elapsed() > PROGRESS_BOUND {
                return None;
            }
        }
        longest = longest.max(started.elapsed());
    }
    Some(longest)
}
