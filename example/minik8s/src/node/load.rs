//! CPU and memory usage of the machine and of its processes.

use sysinfo::{Pid, ProcessRefreshKind, ProcessesToUpdate, System};

/// The last measurement.
#[derive(Debug)]
pub(super) struct Load(System);

impl Load {
    pub fn new() -> Result<Load, sysinfo::Error> {
        System::new().map(Load)
    }

    pub fn refresh(&mut self) {
        self.0.refresh_cpu_usage();
        self.0.refresh_memory();
        let kind = ProcessRefreshKind::nothing().with_cpu().with_memory();
        self.0.refresh_processes_specifics(ProcessesToUpdate::All, true, kind);
    }

    /// CPU utilization, from 0 to 1.
    pub fn cpu(&self) -> f64 {
        f64::from(self.0.global_cpu_usage()) / 100.0
    }

    /// Memory utilization, from 0 to 1.
    pub fn memory(&self) -> f64 {
        self.0.used_memory() as f64 / self.0.total_memory().max(1) as f64
    }

    /// The fractions of CPU and memory used by these processes and their descendants.
    pub fn of(&self, roots: &[u32]) -> (f64, f64) {
        let processes = self.0.processes();
        let belongs = |mut id: Pid| loop {
            if roots.contains(&id.as_u32()) {
                return true;
            }
            match processes.get(&id).and_then(sysinfo::Process::parent) {
                Some(parent) => id = parent,
                None => return false,
            }
        };
        // Threads share the memory of their process.
        let children = processes.iter().filter(|(id, process)| process.thread_kind().is_none() && belongs(**id));
        let (cpu, memory) = children.fold((0.0, 0), |(cpu, memory), (_, process)| {
            (cpu + f64::from(process.cpu_usage()), memory + process.memory())
        });
        let processors = self.0.cpus().len().max(1) as f64;
        (cpu / 100.0 / processors, memory as f64 / self.0.total_memory().max(1) as f64)
    }
}
