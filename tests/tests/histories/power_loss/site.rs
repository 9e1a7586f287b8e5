//! Three members and a spare machine, on disks of their own and one power supply.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use cluster_tests::{DEADLINE, Daemon, TestCluster, eventually};
use rand::RngExt;
use rand::rngs::StdRng;

use super::disk::Disk;
use super::supply::{Plan, Step, Supply};
use crate::histories::clients::Run;
use crate::histories::test_bed::MEMBERS;

/// The number of the spare machine's disk.
pub const SPARE: usize = MEMBERS;

/// How many cuts there were in each kind of work: in its middle, and right after its end.
pub type Cuts = BTreeMap<&'static str, [u64; 2]>;

pub struct Site {
    // The daemons end before their disks.
    pub cluster: TestCluster,
    pub spare: Daemon,
    pub disks: Vec<Disk>,
    pub supply: Arc<Supply>,
    pub run: Arc<Run>,
    pub random: StdRng,
    pub cuts: Cuts,
}

impl Site {
    /// Starts the cluster. `prepare` chooses the program of each member.
    pub async fn start(random: StdRng, prepare: impl Fn(&mut Daemon)) -> Site {
        let supply = Arc::new(Supply::default());
        let disks: Vec<_> = (0..=SPARE).map(|number| Disk::mount(number, &supply)).collect();
        let daemon = |number: usize| {
            let mut daemon = Daemon::new(&format!("c{}", number + 1));
            daemon.keep_state_in(disks[number].path());
            daemon
        };
        let mut members: Vec<_> = (0..MEMBERS).map(daemon).collect();
        members.iter_mut().for_each(prepare);
        let (cluster, spare) = (TestCluster::of(members).await, daemon(SPARE));
        cluster.members.iter().for_each(|member| supply.plug_in(member.process_id()));
        Site { cluster, spare, disks, supply, run: Run::begin(), random, cuts: Cuts::new() }
    }

    pub fn any_member(&mut self) -> usize {
        self.random.random_range(0..MEMBERS)
    }

    /// Has the power fail at a random one of the next steps of a disk.
    pub fn plan(&mut self, disk: usize, counted: Step, steps: Range<u32>) {
        self.supply.plan(Plan { disk, counted, steps_left: self.random.random_range(steps) });
    }

    /// Runs `work` until the power fails as planned, or else cuts the power right after it. Returns the result of the
    /// work, if it has one. No daemon runs then, and the disks have forgotten.
    pub async fn cut_during<T>(&mut self, name: &'static str, work: impl Future<Output = T>) -> Option<T> {
        let result = tokio::select! {
            biased;
            result = work => Some(result),
            () = self.supply.failure() => None,
            () = tokio::time::sleep(DEADLINE) => panic!("the power does not fail in the work {name:?}"),
        };
        self.cuts.entry(name).or_default()[usize::from(!self.supply.is_off())] += 1;
        self.supply.cut();
        for daemon in self.cluster.members.iter_mut().chain([&mut self.spare]).filter(|daemon| daemon.is_running()) {
            let status = eventually("the daemon ends", async || daemon.take_exit().ok_or("it runs")).await;
            assert_eq!(status.code(), None, "{} has ended before the power cut", daemon.name());
        }
        for disk in &self.disks {
            disk.lose_power(&mut self.random);
        }
        self.supply.switch_on();
        result
    }

    pub fn daemon(&mut self, machine: usize) -> &mut Daemon {
        self.cluster.members.get_mut(machine).unwrap_or(&mut self.spare)
    }

    /// Starts the process of a machine, unless it runs.
    pub fn spawn(&mut self, machine: usize) {
        if !self.daemon(machine).is_running() {
            self.daemon(machine).spawn();
            let process_id = self.daemon(machine).process_id();
            self.supply.plug_in(process_id);
        }
    }

    /// The daemon of a machine, which the test can now end and wait for.
    pub fn unplugged(&mut self, machine: usize) -> &mut Daemon {
        let process_id = self.daemon(machine).process_id();
        self.supply.unplug(process_id);
        self.daemon(machine)
    }

    pub fn spawn_members(&mut self) {
        (0..MEMBERS).for_each(|member| self.spawn(member));
    }

    /// Starts the members, and waits until each of them reads with a quorum.
    pub async fn recover(&mut self) {
        self.spawn_members();
        for member in &self.cluster.members {
            let what = format!("{} serves again", member.name());
            eventually(&what, async || member.try_sql("SELECT count(*) FROM sqlite_schema").await).await;
        }
    }
}
