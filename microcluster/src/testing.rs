//! In-process clusters for an application's tests. They use free loopback ports, temporary directories and mutual TLS.
//!
//! Enable the `test-util` feature for your tests, using the path to your checkout of this project:
//!
//! ```text
//! cargo add --dev --path ../microcluster/microcluster --features test-util
//! ```
//!
//! A test, such as a `#[tokio::test]`, can then start a [`Cluster`] of the application's daemons, stop, kill or pause
//! its members, and partition the network. Errors panic, which fails the test.
//!
//! ```no_run
//! use microcluster::testing::Cluster;
//!
//! # async fn example() {
//! let mut cluster = Cluster::start(3, |builder| builder.schema(["CREATE TABLE t (a)"])).await;
//! cluster.member(0).state().database().unwrap().execute("INSERT INTO t VALUES (1)", ()).await.unwrap();
//! cluster.member_mut(0).kill();
//! cluster.member(1).state().database().unwrap().execute("INSERT INTO t VALUES (2)", ()).await.unwrap();
//! # }
//! ```
#![allow(clippy::expect_used, clippy::missing_panics_doc)]

mod servers;

use std::fmt;
use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use microcluster_client::{Address, Client, Fingerprint, Name};
use tempfile::TempDir;
use tokio::runtime::Runtime;

use crate::api::Route;
use crate::api::listener::partition::{self, Way};
use crate::app::App;
use crate::builder::{Builder, Daemon};
use crate::daemon::{Handle, StartError};
use crate::modules::jobs::Jobs;
use crate::modules::route_table;
use crate::state::{Lifecycle, State};
use crate::support::logging::tell_without_log;
use crate::support::runtimes::Runtimes;

/// How long [`eventually`] waits. Generous, because a busy machine is slow.
const DEADLINE: Duration = Duration::from_mins(1);
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_millis(200);
/// The heartbeat interval of a test cluster.
const HEARTBEAT: Duration = Duration::from_millis(500);
/// How long the tasks of a killed member may take to end.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);

type Describe = Arc<dyn Fn(usize, Builder) -> Builder + Send + Sync>;

/// A test cluster of daemons named `n1`, `n2` and so on.
pub struct Cluster {
    members: Vec<Member>,
    describe: Describe,
    /// The connections that [`Cluster::partition`] holds up.
    divided: Vec<Way>,
}

/// One daemon. It has its own runtime, so that it can be killed.
pub struct Member {
    index: usize,
    name: Name,
    address: Address,
    dir: TempDir,
    describe: Describe,
    running: Option<(Runtime, Handle)>,
    /// Set while the member is paused. Dropping it resumes the member.
    paused: Option<[mpsc::Sender<()>; 3]>,
}

impl Cluster {
    /// Starts a cluster of `size` members. `describe` configures each member's builder.
    pub async fn start(size: usize, describe: impl Fn(Builder) -> Builder + Send + Sync + 'static) -> Cluster {
        Cluster::start_each(size, move |_, builder| describe(builder)).await
    }

    /// Like [`Cluster::start`], but `describe` also receives the member's zero-based index. It runs at every start of
    /// that member.
    pub async fn start_each(
        size: usize,
        describe: impl Fn(usize, Builder) -> Builder + Send + Sync + 'static,
    ) -> Cluster {
        let mut cluster = Cluster { members: Vec::new(), describe: Arc::new(describe), divided: Vec::new() };
        for _ in 0..size {
            cluster.add().await;
        }
        cluster
    }

    /// Returns the member at a zero-based index.
    #[must_use]
    pub fn member(&self, index: usize) -> &Member {
        &self.members[index]
    }

    /// Returns the member at a zero-based index, to stop, kill or start it.
    pub fn member_mut(&mut self, index: usize) -> &mut Member {
        &mut self.members[index]
    }

    /// All members, running or not.
    pub fn members(&self) -> impl Iterator<Item = &Member> {
        self.members.iter()
    }

    /// Adds a member, which joins through a running member. The first member bootstraps the cluster.
    pub async fn add(&mut self) -> &mut Member {
        let member = self.begin_member().await;
        match self.members.iter().find(|other| other.running.is_some()) {
            None => {
                let app = member.app();
                let begun = app.bootstrap(member.name.clone(), member.address, Default::default());
                begun.await.expect("a bootstrap");
            }
            Some(other) => {
                let token = other.app().new_join_token(member.name.clone(), None).await.expect("a token");
                let app = member.app();
                let joined = app.join(member.name.clone(), member.address, token, Default::default());
                joined.await.expect("a join");
            }
        }
        self.members.push(member);
        self.members.last_mut().expect("it was added")
    }

    /// Appends a running daemon that is not a member yet.
    pub async fn add_uninitialised(&mut self) -> &mut Member {
        let member = self.begin_member().await;
        self.members.push(member);
        self.members.last_mut().expect("it was added")
    }

    async fn begin_member(&self) -> Member {
        let mut member = Member::new(self.members.len(), self.describe.clone());
        member.start().await;
        member
    }

    /// Partitions the network between the members at these zero-based indices and all others. They lose contact without
    /// an error, as if a switch dropped their packets. Control sockets still work. Any earlier partition is healed
    /// first.
    pub fn partition(&mut self, side: &[usize]) {
        self.heal();
        let (one, other): (Vec<_>, Vec<_>) = self.members.iter().enumerate().partition(|(at, _)| side.contains(at));
        for (_, one) in &one {
            for (_, other) in &other {
                self.divided.extend([one.way_to(other), other.way_to(one)]);
            }
        }
        partition::divide(self.divided.iter().copied());
    }

    /// Drops the packets between two members only, until [`Cluster::heal`] or the next partition.
    pub fn cut_link(&mut self, one: usize, other: usize) {
        let (one, other) = (&self.members[one], &self.members[other]);
        self.divided.extend([one.way_to(other), other.way_to(one)]);
        partition::divide(self.divided.iter().copied());
    }

    /// Heals the partition. Data sent during the partition is delivered, unless its sender has given up.
    pub fn heal(&mut self) {
        partition::heal(self.divided.drain(..));
    }

    /// Waits until a running member is the leader and has a quorum, and returns its index.
    pub async fn leader(&self) -> usize {
        eventually("a leader is elected", async || {
            let leads = |member: &Member| {
                // A paused member shows its old status.
                let running = member.running.as_ref().filter(|_| member.paused.is_none())?;
                let status = running.1.state().database().ok()?.status();
                (status.is_leader() && status.has_quorum).then_some(())
            };
            self.members.iter().position(|member| leads(member).is_some()).ok_or("no leader")
        })
        .await
    }
}

impl Member {
    /// A daemon that was not started yet.
    fn new(index: usize, describe: Describe) -> Member {
        let dir = tempfile::Builder::new().prefix("microcluster-test-").tempdir().expect("a directory");
        Member {
            index,
            name: format!("n{}", index + 1).parse().expect("a name"),
            address: address_free(),
            dir,
            describe,
            running: None,
            paused: None,
        }
    }

    /// The member's name.
    #[must_use]
    pub fn name(&self) -> &Name {
        &self.name
    }

    /// The member's cluster address.
    #[must_use]
    pub fn address(&self) -> Address {
        self.address
    }

    /// The member's state directory.
    #[must_use]
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// The [`State`] that the member's handlers and hooks receive.
    #[must_use]
    pub fn state(&self) -> &State {
        self.running.as_ref().expect("the member must be running").1.state()
    }

    /// Returns an [`App`] that controls the daemon.
    #[must_use]
    pub fn app(&self) -> App {
        App::new(self.dir())
    }

    /// Returns a client for the member's control socket.
    #[must_use]
    pub fn client(&self) -> Client {
        self.app().local_client()
    }

    /// Starts or restarts the daemon.
    pub async fn start(&mut self) {
        assert!(self.running.is_none(), "{} is already running", self.name);
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.expect("a runtime");
        let handle = eventually("the daemon starts", async || {
            let builder = (self.describe)(self.index, Daemon::builder(self.dir()).heartbeat_interval(HEARTBEAT));
            match runtime.spawn(builder.start()).await.expect("the start does not panic") {
                // A daemon that was killed a moment ago may still hold the directory.
                Err(held @ StartError::Held { .. }) => Err(held),
                Err(e) => panic!("{} failed to start: {}", self.name, crate::error::Chain(&e)),
                Ok(handle) => Ok(handle),
            }
        })
        .await;
        self.running = Some((runtime, handle));
    }

    /// Shuts the daemon down gracefully, as a signal does, and waits until it has stopped.
    pub async fn stop(&mut self) {
        self.paused = None;
        let (runtime, handle) = self.running.take().expect("the member must be running");
        handle.shutdown().await;
        handle.wait().await.expect("the daemon stops without an error");
        runtime.shutdown_background();
    }

    /// Pauses the daemon. To the other members it looks like a machine whose packets are dropped.
    pub fn pause(&mut self) {
        let (_, handle) = self.running.as_ref().expect("the member must be running");
        let Runtimes { app, raft, control, .. } = handle.state().runtimes();
        self.paused = Some([app, raft, control].map(|runtime| {
            let ((hold, held), (blocks, is_blocked)) = (mpsc::channel::<()>(), mpsc::channel::<()>());
            // Blocks the only worker of the runtime.
            runtime.spawn(async move {
                drop(blocks);
                let _ = held.recv();
            });
            // Returns once the worker is blocked.
            let _ = is_blocked.recv();
            hold
        }));
    }

    /// Resumes a paused daemon.
    pub fn resume(&mut self) {
        self.paused.take().expect("the member must be paused");
    }

    /// A failing job fails no test, and a test usually has no log.
    fn tell_failing_jobs(&self) {
        let Some(state) = self.running.as_ref().map(|(_, handle)| handle.state()) else { return };
        let jobs = state.built_in::<Jobs>().progress.running().jobs.into_iter();
        let jobs = jobs.filter_map(|(name, job)| Some((format!("job {name}"), job.error?)));
        let tasks = state.supervisor().report().into_iter().filter(|(_, task)| task.is_failing);
        for (name, error) in jobs.chain(tasks.map(|(name, task)| (name, task.last_error))) {
            tell_without_log(&format!("{name:?} is failing on {} at the end of the test: {error}", self.name));
        }
    }

    fn way_to(&self, other: &Member) -> Way {
        let certificate = std::fs::read_to_string(self.dir().join("server.crt")).expect("the daemon was started");
        // The member may have changed its address.
        let address = other.running.as_ref().and_then(|(_, handle)| handle.state().address()).unwrap_or(other.address);
        (Fingerprint::of_pem(&certificate).expect("a certificate"), address.socket_addr())
    }

    /// Kills the daemon: its tasks are aborted without cleanup, as in a crash.
    pub fn kill(&mut self) {
        self.paused = None;
        let (runtime, handle) = self.running.take().expect("the member must be running");
        end(runtime, handle);
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.heal();
        self.members.iter().for_each(Member::tell_failing_jobs);
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.paused = None;
        if let Some((runtime, handle)) = self.running.take() {
            end(runtime, handle);
        }
    }
}

impl fmt::Debug for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(&self.members).finish()
    }
}

impl fmt::Debug for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Member")
            .field("name", &self.name)
            .field("runs", &self.running.is_some())
            .finish_non_exhaustive()
    }
}

/// Waits until `condition` returns `Ok`, and returns its value.
///
/// # Panics
/// Panics after a minute, with `what` and the last error.
pub async fn eventually<T, E: fmt::Display, F: AsyncFnMut() -> Result<T, E>>(what: &str, mut condition: F) -> T {
    let started = Instant::now();
    loop {
        let polled = Instant::now();
        match condition().await {
            Ok(held) => return held,
            Err(reason) if started.elapsed() >= DEADLINE => {
                panic!("{what}: timed out after {} s; last error: {reason}", DEADLINE.as_secs())
            }
            Err(_) => {}
        }
        // A long wait polls an expensive condition less often, to leave the CPU to the members.
        tokio::time::sleep((polled.elapsed() * 15).min(started.elapsed() / 3).clamp(PAUSE_MIN, PAUSE_MAX)).await;
    }
}

/// Returns the method and path of every Core API route, including the internal ones.
#[must_use]
pub fn core_routes() -> Vec<(String, String)> {
    let method = |route: &Route| route.method.as_ref().map_or_else(String::new, ToString::to_string);
    route_table().iter().map(|route| (method(route), route.path.to_string())).collect()
}

/// Drops the tasks of a runtime. Uses a thread, because a runtime must not wait for another one.
fn end(runtime: Runtime, handle: Handle) {
    let ended = std::thread::spawn(move || runtime.shutdown_timeout(KILL_TIMEOUT)).join();
    ended.expect("the runtime ends");
    // The member and its state refer to each other, and so would keep the directory locked. This ends that, as the end
    // of a process would.
    handle.state().advance(Lifecycle::Stopped).expect("a daemon can stop in every state");
}

/// Returns a free address. It uses a loopback IP that no other test or outgoing connection uses, so the port stays free
/// until a daemon binds it, and across restarts of that daemon.
#[must_use]
pub fn address_free() -> Address {
    static NEXT: AtomicU8 = AtomicU8::new(0);
    let process = std::process::id().to_be_bytes();
    let last = 1 + NEXT.fetch_add(1, Ordering::Relaxed) % 250;
    let ip = Ipv4Addr::new(127, 16 + process[2] % 200, process[3], last);
    let reserved = TcpListener::bind((ip, 0)).or_else(|_| TcpListener::bind((Ipv4Addr::LOCALHOST, 0)));
    Address::from(reserved.and_then(|listener| listener.local_addr()).expect("a free port"))
}
