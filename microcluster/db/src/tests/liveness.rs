//! The liveness property: if a majority of the voters can connect to each other, a majority accepts writes within a few
//! election timeouts, whatever the other links do. On every graph, no acknowledged write is lost, no read is stale, and
//! all members accept writes again once the network is repaired.
//!
//! A fault blocks either new connections or all packets from one member to another. The full run covers all 128 fault
//! graphs of three voters, and 300 random graphs of five voters with packet loss. Each runs at round trips of 1, 120
//! and 300 ms, both idle and busy. CI runs six cases.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use tokio::time::{Instant, sleep, timeout};

use super::seeds::seeds;
use super::virtual_time;
use crate::harness::simulated_network::{Blocked, Links};
use crate::harness::{Cluster, DEADLINE, number};
use crate::{Consistency, Database, NodeId};

const ROUND_TRIPS_MS: [u64; 3] = [1, 120, 300];
/// The share of packets that a lossy link loses.
const LOSS: f64 = 0.02;
/// The pause between two writes of a member in a busy cluster.
const WRITE_PAUSE: Duration = Duration::from_millis(200);
/// The bound that the full run asserts, in election timeouts.
const ELECTION_TIMEOUTS_MAX: u32 = 12;

/// What all cases of one cluster share.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Setting {
    voters: u64,
    round_trip_ms: u64,
    is_busy: bool,
}

/// A connectivity graph. Member 1 stands for the leader at the time of the fault.
#[derive(Debug, Clone)]
struct Graph {
    /// For three voters, the number of the graph; for five, its seed.
    number: u64,
    blocked: Blocked,
    lossy: BTreeSet<(NodeId, NodeId)>,
}

impl Graph {
    /// Each of the six directed links is blocked or not, in one of the two ways: 128 graphs.
    fn of_three(number: u64) -> Graph {
        let links = links(3).enumerate().filter(|(bit, _)| (number >> bit) & 1 == 1).map(|(_, link)| link).collect();
        let blocked = if number < 64 { Blocked::Connections(links) } else { Blocked::Packets(links) };
        Graph { number, blocked, lossy: BTreeSet::new() }
    }

    /// Three random voters are connected. Of the other links, a random share is blocked. Any link may be lossy.
    fn of_five(seed: u64) -> Graph {
        let mut random = StdRng::seed_from_u64(seed);
        let mut members: Vec<NodeId> = (1..=5).collect();
        members.shuffle(&mut random);
        let (majority, share) = (&members[..3], random.random_range(0.3..0.9));
        let others = links(5).filter(|(from, to)| !majority.contains(from) || !majority.contains(to));
        let blocked = others.filter(|_| random.random_bool(share)).collect();
        let blocked = if random.random_bool(0.6) { Blocked::Connections(blocked) } else { Blocked::Packets(blocked) };
        Graph { number: seed, blocked, lossy: links(5).filter(|_| random.random_bool(0.2)).collect() }
    }

    /// Whether a majority of the voters can all connect to each other.
    fn has_connected_majority(&self, voters: u64) -> bool {
        (0_u64..1 << voters).filter(|set| u64::from(set.count_ones()) * 2 > voters).any(|set| {
            let contains = |id: NodeId| (set >> (id - 1)) & 1 == 1;
            links(voters).all(|(from, to)| !contains(from) || !contains(to) || self.blocked.connects(from, to))
        })
    }

    /// Renumbers the members, so that member 1 becomes `leader`.
    fn rotated(&self, leader: NodeId, voters: u64) -> Graph {
        let id = |id: NodeId| (id + leader - 2) % voters + 1;
        let rotate = |links: &BTreeSet<(NodeId, NodeId)>| links.iter().map(|(from, to)| (id(*from), id(*to))).collect();
        let blocked = match &self.blocked {
            Blocked::Connections(links) => Blocked::Connections(rotate(links)),
            Blocked::Packets(links) => Blocked::Packets(rotate(links)),
        };
        Graph { number: self.number, blocked, lossy: rotate(&self.lossy) }
    }
}

fn links(voters: u64) -> impl Iterator<Item = (NodeId, NodeId)> {
    (1..=voters).flat_map(move |from| (1..=voters).filter(move |to| *to != from).map(move |to| (from, to)))
}

impl Setting {
    /// The longest time from a leader's last message to an election: its lease and the random delay.
    fn election_timeout(self) -> Duration {
        let timeouts = crate::raft::Timeouts::new(crate::Timings::default());
        timeouts.adapt(Duration::from_millis(self.round_trip_ms), Duration::ZERO);
        timeouts.leader_lease() + timeouts.election_delay().end
    }
}

/// A cluster that goes through one graph after the other.
struct Run {
    setting: Setting,
    cluster: Cluster,
    links: Arc<Links>,
    next_value: AtomicI64,
    acknowledged: Mutex<Vec<i64>>,
}

impl Run {
    /// The members join and elect at their full distance.
    async fn start(setting: Setting) -> Run {
        let links = Links::new(setting.round_trip_ms);
        links.shape(setting.voters, |_, _| (Duration::from_millis(setting.round_trip_ms), 0.0));
        let cluster = Cluster::on(setting.voters, &links).await;
        cluster.db(1).execute("CREATE TABLE t(value INTEGER PRIMARY KEY)", ()).await.unwrap();
        Run { setting, cluster, links, next_value: AtomicI64::new(0), acknowledged: Mutex::default() }
    }

    /// Applies the graph, and repairs it again. Returns how long it took until a majority had accepted writes, if the
    /// graph has a connected majority.
    async fn check(&self, graph: &Graph) -> Result<Option<Duration>, String> {
        let Setting { voters, round_trip_ms, is_busy } = self.setting;
        let failed = |what: &str| format!("{what}: {:?}, {graph:?}, {}", self.setting, self.states());
        timeout(DEADLINE, self.writes_through(voters)).await.map_err(|_| failed("no recovery before"))?;
        let applied = graph.rotated(self.cluster.leader().await, voters);
        let loss = |from, to| if applied.lossy.contains(&(from, to)) { LOSS } else { 0.0 };
        self.links.shape(voters, |from, to| (Duration::from_millis(round_trip_ms), loss(from, to)));
        let checked = async {
            self.links.block(applied.blocked.clone());
            let started = Instant::now();
            if !graph.has_connected_majority(voters) {
                sleep(self.setting.election_timeout() * 3).await;
                return Ok(None);
            }
            if !is_busy {
                // Longer than a leader reports a quorum without responses.
                sleep(self.setting.election_timeout() * 2).await;
            }
            let served_at = timeout(DEADLINE, self.serves_steadily()).await.map_err(|_| failed("no steady writes"))?;
            Ok(Some(served_at - started))
        };
        let result = tokio::select! {
            result = checked => result,
            _ = join_all((1..=voters).map(|id| self.keep_busy(id))), if is_busy => unreachable!(),
        };
        self.links.block(Blocked::NOTHING);
        result
    }

    /// Returns when a majority accepted writes under a leader that then stayed, so that flapping does not count.
    async fn serves_steadily(&self) -> Instant {
        let voters = self.setting.voters;
        let term = || (1..=voters).map(|id| self.cluster.db(id).status().term).max();
        loop {
            self.writes_through(voters / 2 + 1).await;
            let (served_at, served_in) = (Instant::now(), term());
            sleep(self.setting.election_timeout() * 2).await;
            self.writes_through(voters / 2 + 1).await;
            if term() == served_in {
                return served_at;
            }
        }
    }

    /// Returns when `count` members have each accepted a write that began after this call.
    async fn writes_through(&self, count: u64) {
        let writers = (1..=self.setting.voters).map(|id| async move {
            while self.write(&self.cluster.db(id)).await.is_none() {
                sleep(Duration::from_millis(50)).await;
            }
        });
        writers.collect::<FuturesUnordered<_>>().take(count as usize).count().await;
    }

    /// Writes, and checks that a linearizable read sees the last write that any member has acknowledged.
    async fn keep_busy(&self, id: NodeId) {
        let db = self.cluster.db(id);
        loop {
            self.write(&db).await;
            let last = self.acknowledged.lock().last().copied().unwrap();
            let sql = "SELECT count(*) FROM t WHERE value = ?1";
            let found = db.query_row(Consistency::Linearizable, sql, [last], |row| row.get::<_, i64>(0)).await;
            assert_ne!(found.ok().flatten(), Some(0), "a stale read on member {id}: {:?}", self.setting);
            sleep(WRITE_PAUSE).await;
        }
    }

    async fn write(&self, db: &Database) -> Option<()> {
        let value = self.next_value.fetch_add(1, Ordering::Relaxed);
        db.execute("INSERT INTO t VALUES (?1)", [value]).await.ok()?;
        self.acknowledged.lock().push(value);
        Some(())
    }

    fn states(&self) -> String {
        let statuses = (1..=self.setting.voters).map(|id| self.cluster.db(id).status());
        let states: Vec<_> = statuses.map(|status| (status.state, status.term, status.leader)).collect();
        format!("{states:?}")
    }

    /// Checks that all members recover, and have all acknowledged writes.
    async fn finish(mut self) {
        let recovered = timeout(DEADLINE, self.writes_through(self.setting.voters)).await;
        assert!(recovered.is_ok(), "no recovery: {:?}, {}", self.setting, self.states());
        let values: Vec<String> = self.acknowledged.lock().iter().map(i64::to_string).collect();
        let sql = format!("SELECT count(*) FROM t WHERE value IN ({})", values.join(","));
        for id in 1..=self.setting.voters {
            assert_eq!(number(&self.cluster.db(id), &sql).await, values.len() as i64, "{:?}", self.setting);
        }
        for id in 1..=self.setting.voters {
            self.cluster.kill(id).await;
        }
    }
}

type Outcome = (Setting, u64, Result<Option<Duration>, String>);

/// Runs each list of graphs on a cluster of its own, `concurrency` clusters at a time.
async fn run(jobs: Vec<(Setting, Vec<Graph>)>, concurrency: usize) -> Vec<Outcome> {
    let clusters = futures_util::stream::iter(jobs).map(|(setting, graphs)| {
        tokio::spawn(async move {
            let (run, mut outcomes) = (Run::start(setting).await, Vec::new());
            for graph in graphs {
                let result = run.check(&graph).await;
                println!("{setting:?}, graph {}: {result:?}", graph.number);
                outcomes.push((setting, graph.number, result));
            }
            run.finish().await;
            outcomes
        })
    });
    let outcomes: Vec<_> = clusters.buffer_unordered(concurrency).collect().await;
    outcomes.into_iter().flat_map(Result::unwrap).collect()
}

fn settings(voters: u64) -> impl Iterator<Item = Setting> {
    let both = move |round_trip_ms| [false, true].map(|is_busy| Setting { voters, round_trip_ms, is_busy });
    ROUND_TRIPS_MS.into_iter().flat_map(both)
}

#[test]
#[ignore = "slow"]
fn a_connected_majority_accepts_writes() {
    virtual_time::run(async || {
        let setting = |voters, round_trip_ms, is_busy| Setting { voters, round_trip_ms, is_busy };
        let graph = |blocked| vec![Graph { number: 0, blocked, lossy: BTreeSet::new() }];
        let all_but = |voters, kept: &[[NodeId; 2]]| {
            let is_kept = |from: NodeId, to: NodeId| kept.contains(&[from.min(to), from.max(to)]);
            Blocked::Packets(links(voters).filter(|(from, to)| !is_kept(*from, *to)).collect())
        };
        let mut jobs = vec![
            // An idle leader depends on a distant voter.
            (setting(3, 120, false), graph(all_but(3, &[[1, 3]]))),
            // The leader is cut off from distant voters.
            (setting(3, 300, true), graph(all_but(3, &[[2, 3]]))),
            // The leader reaches one member of the connected majority.
            (setting(5, 1, false), graph(all_but(5, &[[1, 2], [2, 3], [2, 4], [3, 4]]))),
            // A firewall in front of the leader.
            (setting(3, 1, true), graph(Blocked::Connections([(2, 1), (3, 1)].into()))),
        ];
        let seeded = [setting(5, 1, true), setting(5, 120, false)].into_iter().zip(seeds(2));
        jobs.extend(seeded.map(|(setting, seed)| (setting, vec![Graph::of_five(seed)])));
        for (_, _, result) in run(jobs, usize::MAX).await {
            assert!(result.unwrap().is_some());
        }
    });
}

/// `LIVENESS_SEEDS` sets the number of graphs of five voters, and `LIVENESS_CLUSTERS` how many clusters run at a time.
#[test]
#[ignore = "takes about 20 minutes"]
fn a_connected_majority_accepts_writes_on_all_graphs() {
    virtual_time::run(async || {
        let variable = |name, default| std::env::var(name).map_or(default, |text| text.parse::<usize>().unwrap());
        let three: Vec<Graph> = (0..128).map(Graph::of_three).collect();
        let five: Vec<Graph> = seeds(variable("LIVENESS_SEEDS", 300)).into_iter().map(Graph::of_five).collect();
        let mut jobs = Vec::new();
        for (voters, graphs) in [(3, three), (5, five)] {
            jobs.extend(graphs.chunks(10).flat_map(|chunk| settings(voters).map(|setting| (setting, chunk.to_vec()))));
        }
        let (mut times, mut failures) = (BTreeMap::<Setting, Vec<Duration>>::new(), Vec::new());
        for (setting, number, result) in run(jobs, variable("LIVENESS_CLUSTERS", 32)).await {
            match result {
                Ok(Some(time)) if time > setting.election_timeout() * ELECTION_TIMEOUTS_MAX => {
                    times.entry(setting).or_default().push(time);
                    failures.push(format!("graph {number} took {time:.1?}: {setting:?}"));
                }
                Ok(time) => times.entry(setting).or_default().extend(time),
                Err(failure) => failures.push(failure),
            }
        }
        println!("voters  round trip  load  graphs  election timeout  median     p95     max");
        for (setting, mut times) in times {
            times.sort_unstable();
            let [median, p95, max] = [50, 95, 100].map(|percent| times[(times.len() - 1) * percent / 100]);
            let Setting { voters, round_trip_ms, is_busy } = setting;
            let (load, count, timeout) =
                (if is_busy { "busy" } else { "idle" }, times.len(), setting.election_timeout());
            println!(
                "{voters:>6} {round_trip_ms:>8} ms  {load} {count:>7} {timeout:>17.1?} {median:>7.1?} {p95:>7.1?} {max:>7.1?}"
            );
        }
        assert!(failures.is_empty(), "{failures:#?}");
    });
}
