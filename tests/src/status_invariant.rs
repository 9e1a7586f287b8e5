//! An invariant of all fault tests: when writes through a running member have failed for ten seconds, no member says
//! that the cluster is healthy.
//!
//! Every [`TestCluster`](crate::TestCluster) has a watchdog. It stays idle until the test injects a fault, so that
//! other tests see no extra requests. A violation fails the test when it drops the first daemon.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, Once, Weak};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use microcluster_client::{Address, Client, Error, Name, SqlRequest};

use crate::microctl_command;

/// How long writes may fail before every member has to report it.
const GRACE: Duration = Duration::from_secs(10);
const INTERVAL: Duration = Duration::from_secs(1);
/// Longer than the test write of `microctl status` may take, so that a slow machine causes no violation.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);
const STATUS_TIMEOUT: Duration = Duration::from_secs(20);
/// Goes through the log, and changes nothing.
const WRITE: &str = "DROP TABLE IF EXISTS status_invariant";

/// Checks the invariant for one cluster, on a thread of its own, because tests may block their runtime.
#[derive(Debug)]
pub(crate) struct Watchdog {
    /// The processes that the test has started, by process id.
    processes: Mutex<BTreeMap<u32, Process>>,
    violation: Mutex<Option<String>>,
    started: Once,
}

/// A daemon process.
#[derive(Clone, Debug)]
pub(crate) struct Process {
    pub name: Name,
    pub address: Address,
    pub dir: PathBuf,
}

impl Watchdog {
    pub fn new() -> Arc<Watchdog> {
        Arc::new(Watchdog { processes: Mutex::default(), violation: Mutex::default(), started: Once::new() })
    }

    pub fn add(&self, id: u32, process: Process) {
        self.processes.lock().unwrap().insert(id, process);
    }

    pub fn remove(&self, id: u32) {
        self.processes.lock().unwrap().remove(&id);
    }

    /// Starts checking, until all daemons of the cluster are dropped.
    pub fn start(self: &Arc<Self>) {
        let watchdog = Arc::downgrade(self);
        let run = move || {
            tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(watch(watchdog));
        };
        self.started.call_once(|| drop(std::thread::spawn(run)));
    }

    pub fn take_violation(&self) -> Option<String> {
        self.violation.lock().unwrap().take()
    }
}

async fn watch(watchdog: Weak<Watchdog>) {
    let mut failing_since = BTreeMap::<u32, Instant>::new();
    loop {
        tokio::time::sleep(INTERVAL).await;
        let Some(processes) = watchdog.upgrade().map(|dog| dog.processes.lock().unwrap().clone()) else { return };
        let failures = join_all(processes.values().map(Process::write_failure)).await;
        let failing = processes.keys().zip(failures).filter(|(_, failure)| failure.is_some());
        failing_since =
            failing.map(|(id, _)| (*id, failing_since.get(id).copied().unwrap_or_else(Instant::now))).collect();
        let overdue = failing_since.iter().filter(|(_, since)| since.elapsed() >= GRACE);
        let overdue: Vec<&Process> = overdue.map(|(id, _)| &processes[id]).collect();
        if overdue.is_empty() {
            continue;
        }
        let violations = join_all(processes.values().map(|asked| asked.violation(&overdue))).await;
        if let (Some(violation), Some(watchdog)) = (violations.into_iter().flatten().next(), watchdog.upgrade()) {
            *watchdog.violation.lock().unwrap() = Some(violation);
            return;
        }
    }
}

impl Process {
    fn client(&self) -> Client {
        Client::unix(self.dir.join("control.socket")).timeout(WRITE_TIMEOUT)
    }

    /// Why a write through this daemon fails. `None` if it succeeds, or if the daemon is not running.
    async fn write_failure(&self) -> Option<Error> {
        self.client().sql(&SqlRequest::new(WRITE)).await.err().filter(|e| !matches!(e, Error::Unreachable { .. }))
    }

    /// The output of `microctl status`, if it says "healthy".
    async fn healthy_status(&self) -> Option<String> {
        let mut status = microctl_command();
        status.arg("--state-dir").arg(&self.dir).args(["status", "--check"]);
        let output = tokio::time::timeout(STATUS_TIMEOUT, status.output()).await.ok()?.ok()?;
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Describes the violation if this daemon says "healthy" although one of `overdue` is a member of its cluster.
    async fn violation(&self, overdue: &[&Process]) -> Option<String> {
        // A daemon that was removed or wiped rejects writes, and is no concern of this cluster.
        let members = self.client().cluster_members().await.ok()?;
        let is_member = |process: &&&Process| {
            let certificate = std::fs::read_to_string(process.dir.join("server.crt")).unwrap_or_default();
            members.iter().any(|member| member.address == process.address && member.certificate == certificate)
        };
        let failing = overdue.iter().find(is_member)?;
        // The test may repair or inject a fault, or remove the member, at any moment. So a write has to fail between
        // two healthy reports.
        self.healthy_status().await?;
        let failure = failing.write_failure().await?;
        let said = self.healthy_status().await?;
        let members = self.client().cluster_members().await.ok()?;
        members.iter().find(|member| member.address == failing.address)?;
        Some(format!(
            "writes through {} have failed for {GRACE:?} ({failure}), but {} says: {said}",
            failing.name, self.name
        ))
    }
}
