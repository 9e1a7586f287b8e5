//! What happens to the members while clients work.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_tests::machine::Setting;
use cluster_tests::{DEADLINE, Daemon, eventually};
use microcluster_client::{SqlRequest, StatementKind};
use rand::RngExt;
use rand::seq::{IndexedRandom, SliceRandom};

use crate::histories::clients::Span;
use crate::histories::setting;
use crate::histories::test_bed::Bed;

/// The speed of the fastest clock, in percent. The slowest one has half of the true speed.
pub const CLOCK_SPEED_MAX: i64 = 200;
/// By how many seconds a clock jumps, in either direction.
const JUMPS_S: [i64; 4] = [5, 600, 86_400, 400 * 86_400];
/// How many responses the clients get between two faults, at least.
const RESPONSES_BETWEEN: u64 = 10;
/// How many times to look for a transaction that holds the write lock. Some workloads have none.
const HOLDER_POLLS: usize = 100;
/// It leaves no rows, so that the comparison of the replicas stays cheap.
const LARGE_WRITE: &str = "CREATE TABLE IF NOT EXISTS ballast (id INTEGER PRIMARY KEY, note TEXT);
    WITH RECURSIVE n(i) AS (VALUES (1) UNION ALL SELECT i + 1 FROM n LIMIT 200000)
    INSERT INTO ballast SELECT i, i FROM n;
    UPDATE ballast SET note = printf('%09d', id); DELETE FROM ballast";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fault {
    Kill,
    KillAll,
    Restart,
    Suspend,
    CutOff,
    /// See [`Bed::interrupt_all`].
    Outage,
    /// The others cannot connect to the member, but its own connections work.
    Firewall,
    /// All packets to the member are lost, or all packets from it.
    OneWay,
    /// The member reaches only one other, and some random links fail in one direction.
    PartialPartition,
    /// The clock stays wrong during the next faults, until another clock jumps.
    ClockJump,
    /// The clock keeps its speed during the next faults.
    ClockDrift,
    DiskFull,
    /// The followers repeat the write while the clients continue, and forward their reads meanwhile.
    LargeWrite,
}

#[derive(Clone, Copy)]
enum Victim {
    Leader,
    /// The member whose transaction holds the write lock, or any member if none does.
    LockHolder,
    Any,
}

/// One round of faults.
const ROUND: [(Fault, Victim); 16] = [
    (Fault::Kill, Victim::Leader),
    (Fault::Kill, Victim::LockHolder),
    (Fault::Kill, Victim::Any),
    (Fault::KillAll, Victim::Any),
    (Fault::Restart, Victim::Any),
    (Fault::Suspend, Victim::Leader),
    (Fault::Suspend, Victim::LockHolder),
    (Fault::Suspend, Victim::Any),
    (Fault::CutOff, Victim::Leader),
    (Fault::CutOff, Victim::LockHolder),
    (Fault::CutOff, Victim::Any),
    (Fault::ClockJump, Victim::Any),
    (Fault::ClockDrift, Victim::Any),
    (Fault::DiskFull, Victim::Any),
    (Fault::LargeWrite, Victim::Leader),
    (Fault::LargeWrite, Victim::Any),
];

/// Further faults of each round in a long run, and with five voters.
const LONG_ROUND: [(Fault, Victim); 7] = [
    (Fault::Outage, Victim::Any),
    (Fault::Firewall, Victim::Leader),
    (Fault::Firewall, Victim::LockHolder),
    (Fault::OneWay, Victim::Leader),
    (Fault::OneWay, Victim::LockHolder),
    (Fault::PartialPartition, Victim::Leader),
    (Fault::PartialPartition, Victim::Any),
];

impl Fault {
    fn needs_network(self) -> bool {
        matches!(self, Fault::CutOff | Fault::Firewall | Fault::OneWay | Fault::PartialPartition)
    }
}

impl Bed {
    /// Brings a round of faults in a random order, and more rounds until the clients have `HISTORY_RESPONSES`
    /// responses, or until `HISTORY_FAULTS` faults are over. Then ends the run. All members run at the end.
    pub async fn disturb(&mut self) {
        let responses_min = setting("HISTORY_RESPONSES").unwrap_or_default();
        let faults_min = setting("HISTORY_FAULTS").unwrap_or_default();
        let mut counts = BTreeMap::<Fault, u64>::new();
        let (mut round, mut holders) = (ROUND.to_vec(), 0);
        let members = self.cluster.members.len();
        if responses_min > 0 || faults_min > 0 || setting("HISTORY_VOTERS").is_some() {
            round.extend(LONG_ROUND);
        }
        round.retain(|(fault, _)| !fault.needs_network() || self.network.is_some());
        while counts.is_empty() || self.run.answers() < responses_min || counts.values().sum::<u64>() < faults_min {
            round.shuffle(&mut self.random);
            for (fault, victim) in &round {
                self.pause(0.1, 0.8).await;
                let victim = match victim {
                    Victim::Leader => self.cluster.leader().await,
                    Victim::LockHolder => match self.lock_holder().await {
                        Some(holder) => {
                            holders += 1;
                            holder
                        }
                        None => self.random.random_range(0..members),
                    },
                    Victim::Any => self.random.random_range(0..members),
                };
                self.bring(*fault, victim).await;
                self.cluster.start_all().await;
                self.run.advance(RESPONSES_BETWEEN).await;
                *counts.entry(*fault).or_default() += 1;
            }
        }
        self.run.end();
        println!("{} faults, {holders} aimed at a lock holder: {counts:?}", counts.values().sum::<u64>());
    }

    /// Disconnects or suspends all members, for longer than the period of an agent's heartbeats.
    pub async fn interrupt_all(&mut self) {
        let is_partition = self.random.random();
        for (host, member) in self.cluster.members.iter().enumerate() {
            match self.network.as_ref().filter(|_| is_partition) {
                Some(network) => network.cut_off(host),
                None => member.suspend().await,
            }
        }
        let begun = self.run.now();
        self.pause(4.5, 6.0).await;
        self.outages.push(Span { begun, ended: self.run.now() });
        for (host, member) in self.cluster.members.iter().enumerate() {
            match self.network.as_ref().filter(|_| is_partition) {
                Some(network) => network.heal(host),
                None => member.resume(),
            }
        }
    }

    async fn lock_holder(&self) -> Option<usize> {
        let client = self.cluster.any().client();
        for _ in 0..HOLDER_POLLS {
            let running = client.running_statements().await.unwrap_or_default();
            if let Some(holder) = running.iter().find(|statement| statement.kind == StatementKind::Transaction) {
                return self.cluster.members.iter().position(|member| member.name().as_str() == holder.member);
            }
        }
        None
    }

    async fn bring(&mut self, fault: Fault, victim: usize) {
        match fault {
            Fault::Kill => {
                self.cluster.members[victim].kill();
                self.pause(0.0, 1.5).await;
            }
            Fault::KillAll => self.cluster.members.iter_mut().for_each(Daemon::kill),
            Fault::Restart => assert!(self.cluster.members[victim].stop().await.success()),
            Fault::Suspend => {
                self.cluster.members[victim].suspend().await;
                self.pause(0.2, 2.5).await;
                self.cluster.members[victim].resume();
            }
            Fault::CutOff => {
                self.network.as_ref().unwrap().cut_off(victim);
                self.pause(0.3, 3.0).await;
                self.network.as_ref().unwrap().heal(victim);
            }
            Fault::Firewall | Fault::OneWay | Fault::PartialPartition => {
                self.block_links(fault, victim);
                // Long enough for the leader to step down or to transfer leadership, in most cases.
                self.pause(1.0, 6.0).await;
                self.network.as_ref().unwrap().unblock_all();
            }
            Fault::ClockJump => {
                let seconds = JUMPS_S.choose(&mut self.random).unwrap() * [1, -1].choose(&mut self.random).unwrap();
                for (member, machine) in self.machines.iter().enumerate() {
                    machine.set(Setting::ClockAhead, if member == victim { seconds } else { 0 });
                }
            }
            Fault::Outage => self.interrupt_all().await,
            Fault::ClockDrift => {
                self.first_drift_at = self.first_drift_at.min(self.run.now());
                self.machines[victim].set(Setting::ClockSpeed, self.random.random_range(50..=CLOCK_SPEED_MAX));
                self.cluster.members[victim].kill();
            }
            Fault::DiskFull => {
                self.machines[victim].set(Setting::DiskFull, 1);
                self.pause(0.2, 1.5).await;
                self.machines[victim].set(Setting::DiskFull, 0);
                writes_or_ends(&mut self.cluster.members[victim]).await;
            }
            Fault::LargeWrite => {
                let client = self.cluster.members[victim].client().write_timeout(DEADLINE);
                let write = SqlRequest::new(LARGE_WRITE);
                eventually("the large write is committed", async || client.sql(&write).await).await;
            }
        }
    }

    fn block_links(&mut self, fault: Fault, victim: usize) {
        let network = self.network.as_ref().unwrap();
        let mut others: Vec<usize> = (0..network.hosts()).filter(|host| *host != victim).collect();
        others.shuffle(&mut self.random);
        match fault {
            Fault::Firewall => others.iter().for_each(|other| network.block_connections(*other, victim)),
            Fault::OneWay if self.random.random() => {
                others.iter().for_each(|other| network.block_packets(*other, victim))
            }
            Fault::OneWay => others.iter().for_each(|other| network.block_packets(victim, *other)),
            _ => {
                others[1..].iter().for_each(|other| network.block_packets(victim, *other));
                for pair in others.windows(2).filter(|_| self.random.random_bool(0.3)) {
                    network.block_connections(pair[0], pair[1]);
                }
            }
        }
    }

    async fn pause(&mut self, seconds_min: f64, seconds_max: f64) {
        tokio::time::sleep(Duration::from_secs_f64(self.random.random_range(seconds_min..seconds_max))).await;
    }
}

/// A member whose disk has failed may end. It must not stay and be of no use.
async fn writes_or_ends(daemon: &mut Daemon) {
    eventually("the member writes again, or ends", async || {
        if let Some(status) = daemon.take_exit() {
            assert_eq!(status.code(), Some(1), "{} ends in order", daemon.name());
            return Ok(());
        }
        daemon.try_sql("CREATE TABLE IF NOT EXISTS probes (a); INSERT INTO probes VALUES (1)").await?;
        // A read of its own replica, as new as that write.
        daemon.try_sql("SELECT count(*) FROM probes").await.map(drop)
    })
    .await;
}
