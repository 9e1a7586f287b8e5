//! Crashes, power losses, failing disks and lost machines.

use std::fs;
use std::time::Duration;

use cluster_tests::machine::{self, Setting};
use rand::RngExt;
use rand::seq::IndexedRandom;

use super::plan::Fault;
use super::site::{Member, Site};

/// The daemon takes its free disk space from this file.
const FREE_BYTES: &str = "database/free-bytes";
/// Enough for log entries, but not for the writes of clients or for a rebuild.
const FREE_MIB_FOR_LOG: u64 = 40;

impl Site {
    pub async fn inject(&mut self, fault: Fault) {
        let at = self.any();
        self.inject_at(at, fault);
        if self.members[at].disk_fault.is_some() && self.has_quorum() {
            self.check_gate_after_disk_fault(at).await;
        }
    }

    /// A small database is rebuilt within moments of its divergence. A nearly full disk makes that state last, as a
    /// large database would.
    pub async fn delay_rebuild(&mut self, at: usize) {
        self.note("delayed rebuild", self.name(at));
        self.fill_disk(at, FREE_MIB_FOR_LOG);
        if self.has_quorum() {
            self.check_gate_after_disk_fault(at).await;
        }
    }

    /// Runs a command, which a short outage sometimes interrupts. Also returns whether one has.
    pub async fn disturbed<T>(&mut self, command: impl Future<Output = T>) -> (T, bool) {
        if self.random.random_bool(0.7) {
            return (command.await, false);
        }
        let delay = Duration::from_millis(self.random.random_range(0..400));
        let outage = async {
            tokio::time::sleep(delay).await;
            self.short_outage();
        };
        (tokio::join!(command, outage).0, true)
    }

    /// A crash or a power loss, after which the service manager starts the daemons again.
    pub fn short_outage(&mut self) {
        let (at, fault) =
            (self.any(), *[Fault::Crash, Fault::PowerLoss, Fault::Blackout].choose(&mut self.random).unwrap());
        let were_running: Vec<bool> = self.members.iter().map(|member| member.daemon.is_running()).collect();
        self.inject_at(at, fault);
        self.members.iter_mut().zip(were_running).filter(|(_, ran)| *ran).for_each(|(member, _)| member.start());
    }

    pub fn lose(&mut self, count: usize) {
        for _ in 0..count {
            let at = self.any();
            self.lose_machine(at);
        }
    }

    pub fn lose_machine(&mut self, at: usize) -> Member {
        self.note("lost machine", self.name(at));
        self.lost_members += 1;
        self.scrap(at)
    }

    pub fn inject_at_any(&mut self, fault: Fault) {
        let at = self.any();
        self.inject_at(at, fault);
    }

    /// Repairs the disks. No daemon is started.
    pub fn end_faults(&mut self) {
        self.members.iter_mut().for_each(Member::repair_disk);
    }

    fn inject_at(&mut self, at: usize, fault: Fault) {
        let (name, member) = (self.name(at), &mut self.members[at]);
        match fault {
            Fault::Crash => {
                member.kill();
                self.note("crash", name);
            }
            Fault::PowerLoss => self.cut_power(at..at + 1),
            Fault::Blackout => self.cut_power(0..self.members.len()),
            Fault::FullDisk => {
                // Too little for the writes of clients, for log entries, or for anything.
                let free_mib = *[FREE_MIB_FOR_LOG, 8, 0].choose(&mut self.random).unwrap();
                self.fill_disk(at, free_mib);
            }
            Fault::ReadOnlyDisk => {
                let plan = machine::Plan {
                    fault: machine::Fault::READ_ONLY,
                    skip: 0,
                    is_lasting: true,
                    includes_database: true,
                };
                member.machine.inject(plan);
                member.disk_fault = Some(fault);
                self.note("read-only disk", name);
            }
        }
    }

    fn fill_disk(&mut self, at: usize, free_mib: u64) {
        let member = &mut self.members[at];
        // A rebuild may have moved the directory away.
        drop(fs::write(member.daemon.dir().join(FREE_BYTES), (free_mib << 20).to_string()));
        member.machine.set(Setting::DiskFull, (free_mib == 0).into());
        member.disk_fault = Some(Fault::FullDisk);
        self.note("full disk", (self.name(at), free_mib));
    }

    fn cut_power(&mut self, machines: std::ops::Range<usize>) {
        self.members[machines.clone()].iter_mut().for_each(Member::kill);
        for at in machines {
            let member = &mut self.members[at];
            let has_lost = member.machine.lose_unsynced_writes(&member.daemon);
            member.applied_key = 0;
            self.note(if has_lost { "power loss" } else { "power loss without unsynced writes" }, self.name(at));
            // Its present release has to apply the older writes again.
            self.excuse_unapplied_writes(at);
        }
    }
}

impl Member {
    fn repair_disk(&mut self) {
        self.machine.repair();
        self.machine.set(Setting::DiskFull, 0);
        drop(fs::remove_file(self.daemon.dir().join(FREE_BYTES)));
        self.disk_fault = None;
    }
}
