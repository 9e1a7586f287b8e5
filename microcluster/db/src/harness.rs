//! Clusters in one process, connected by pipes that can be cut.
#![allow(clippy::unwrap_used, clippy::expect_used)]

pub mod disk_faults;
pub mod simulated_network;

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, ReadHalf, WriteHalf};
use tokio::time::Instant;

use self::simulated_network::Links;
use crate::support::internal_handle::{AsInternal, Internal};
use crate::{
    Budgets, Consistency, Database, Level, NodeId, OpenError, Options, Peer, PeerConnector, PeerStream, Timings,
    Verdict, WriteTimeouts,
};

pub const DEADLINE: Duration = Duration::from_mins(1);
/// The byte of a transfer that is changed: inside a snapshot's second chunk.
const FLAW_AT: usize = 300_000;

#[derive(Default)]
struct Net {
    up: Mutex<BTreeMap<String, Database>>,
    isolated: Mutex<BTreeSet<String>>,
    pipes: Mutex<Vec<(String, String, tokio_util::sync::CancellationToken)>>,
    /// How many bytes a second a new pipe carries each way; `None` without a limit.
    rate: Mutex<Option<u32>>,
    /// Whether a byte of the next large transfer over a new pipe is changed.
    flaw: Arc<AtomicBool>,
    /// The simulated network that all pipes go through, if any.
    links: Option<Arc<Links>>,
}

struct Connector {
    from: String,
    net: Arc<Net>,
}

impl PeerConnector for Connector {
    fn connect(&self, address: String) -> Pin<Box<dyn Future<Output = io::Result<PeerStream>> + Send>> {
        let (net, from) = (Arc::clone(&self.net), self.from.clone());
        Box::pin(async move {
            let ends = (id(&from), id(&address));
            if let Some(links) = &net.links {
                links.handshake(ends.0, ends.1).await;
            }
            let target = net.up.lock().get(&address).cloned();
            let target = target.ok_or_else(|| io::Error::from(io::ErrorKind::ConnectionRefused))?;
            let (ours, mut theirs) = tokio::io::duplex(1 << 20);
            let rate = *net.rate.lock();
            if rate.is_some() || net.flaw.load(Ordering::SeqCst) {
                theirs = poor(theirs, rate, &net.flaw);
            }
            if let Some(links) = &net.links {
                theirs = links.carry(ends.0, ends.1, theirs);
            }
            let cut = tokio_util::sync::CancellationToken::new();
            {
                let isolated = net.isolated.lock();
                if [&from, &address].iter().any(|end| isolated.contains(*end)) {
                    return Err(io::Error::from(io::ErrorKind::HostUnreachable));
                }
                // Under the lock, so that no pipe is made while a member is being isolated.
                net.pipes.lock().push((from, address, cut.clone()));
            }
            tokio::spawn(async move {
                tokio::select! {
                    // Bytes sent after the cut do not arrive.
                    biased;
                    () = cut.cancelled() => {}
                    () = target.internal().serve_peer(Box::new(theirs)) => {}
                }
            });
            Ok(Box::new(ours) as PeerStream)
        })
    }
}

/// The end of a pipe with a limited rate, which may change a byte.
fn poor(stream: DuplexStream, rate: Option<u32>, flaw: &Arc<AtomicBool>) -> DuplexStream {
    let (near, far) = tokio::io::duplex(1 << 16);
    let ((from, to), (back_from, back_to)) = (tokio::io::split(stream), tokio::io::split(near));
    tokio::spawn(carry(from, back_to, rate, Arc::clone(flaw)));
    tokio::spawn(carry(back_from, to, rate, Arc::clone(flaw)));
    far
}

async fn carry(
    mut from: ReadHalf<DuplexStream>,
    mut to: WriteHalf<DuplexStream>,
    rate: Option<u32>,
    flaw: Arc<AtomicBool>,
) {
    let (mut bytes, mut carried) = (vec![0; 16 << 10], 0);
    while let Ok(length @ 1..) = from.read(&mut bytes).await {
        if let Some(bytes_per_second) = rate {
            tokio::time::sleep(Duration::from_secs(length as u64) / bytes_per_second).await;
        }
        if (carried..carried + length).contains(&FLAW_AT) && flaw.swap(false, Ordering::SeqCst) {
            bytes[FLAW_AT - carried] ^= 1;
        }
        carried += length;
        if to.write_all(&bytes[..length]).await.is_err() {
            return;
        }
    }
    let _ = to.shutdown().await;
}

pub struct Cluster {
    net: Arc<Net>,
    dirs: BTreeMap<NodeId, TempDir>,
    level: u64,
    budgets: fn() -> Budgets,
}

/// The members that run.
#[derive(Clone)]
pub struct Running(Arc<Net>);

impl Running {
    pub fn get(&self, id: NodeId) -> Option<Database> {
        self.0.up.lock().get(&address(id)).cloned()
    }

    /// The member that leads in the latest term.
    pub fn leader(&self) -> Option<Database> {
        self.0.up.lock().values().filter(|db| db.status().is_leader()).max_by_key(|db| db.status().term).cloned()
    }
}

/// A temporary directory in `/dev/shm`, where syncs are fast. Falls back to the default location if `TMPDIR` is set or
/// `/dev/shm` is small, as in a container.
pub fn scratch_dir() -> TempDir {
    const MEMORY: &str = "/dev/shm";
    let has_room = rustix::fs::statvfs(MEMORY).is_ok_and(|space| space.f_bavail * space.f_frsize >= 2 << 30);
    let in_memory = (has_room && std::env::var_os("TMPDIR").is_none()).then(|| tempfile::tempdir_in(MEMORY).ok());
    in_memory.flatten().unwrap_or_else(|| tempfile::tempdir().unwrap())
}

/// Whether a file of the state is a temporary copy.
pub fn is_copy(name: &str) -> bool {
    name.starts_with("snapshot-") && !name.starts_with("snapshot-sums-") && !name.starts_with("snapshot-damage-")
}

pub fn address(id: NodeId) -> String {
    format!("127.0.0.1:{id}")
}

fn id(address: &str) -> NodeId {
    address.rsplit(':').next().and_then(|port| port.parse().ok()).unwrap_or_default()
}

pub fn peer(id: NodeId) -> Peer {
    Peer { name: format!("c{id}"), address: address(id) }
}

pub async fn until<F: Future<Output = bool>>(what: &str, condition: impl Fn() -> F) {
    let deadline = Instant::now() + DEADLINE;
    while !condition().await {
        assert!(Instant::now() < deadline, "not in time: {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// The integer that a query returns, read linearizably.
pub async fn number(db: &Database, sql: &str) -> i64 {
    db.query_row(Consistency::Linearizable, sql, (), |row| row.get(0)).await.unwrap().unwrap()
}

/// Runs a script, and returns its error message if it fails.
pub async fn script(db: &Database, sql: &str) -> Result<(), String> {
    db.sql(sql, vec![], Consistency::Linearizable).await.map(drop).map_err(|error| error.to_string())
}

impl Cluster {
    /// A cluster with this schema on all members.
    pub async fn with_schema(size: u64, schema: &str) -> Cluster {
        let cluster = Cluster::new(size).await;
        script(&cluster.db(1), schema).await.unwrap();
        cluster.wait_same().await;
        cluster
    }

    pub async fn new(size: u64) -> Cluster {
        Cluster::at_level(size, Level::EXACT_GUARDS).await
    }

    /// A cluster whose own tables have this version.
    pub async fn at_level(size: u64, level: u64) -> Cluster {
        Cluster::form(size, level, Net::default(), Budgets::default).await
    }

    /// A cluster whose members each have these budgets.
    pub async fn with_budgets(size: u64, budgets: fn() -> Budgets) -> Cluster {
        Cluster::form(size, Level::EXACT_GUARDS, Net::default(), budgets).await
    }

    /// A cluster on a simulated network.
    pub async fn on(size: u64, links: &Arc<Links>) -> Cluster {
        Cluster::form(
            size,
            Level::EXACT_GUARDS,
            Net { links: Some(Arc::clone(links)), ..Net::default() },
            Budgets::default,
        )
        .await
    }

    /// A simulated network for the members that [`Cluster::add_dir`] adds.
    pub fn without_members(links: &Arc<Links>) -> Cluster {
        let net = Arc::new(Net { links: Some(Arc::clone(links)), ..Net::default() });
        Cluster { net, dirs: BTreeMap::new(), level: Level::EXACT_GUARDS, budgets: Budgets::default }
    }

    /// Sets the budgets of the members that start from now on.
    pub fn set_budgets(&mut self, budgets: fn() -> Budgets) {
        self.budgets = budgets;
    }

    pub fn add_dir(&mut self, id: NodeId) -> &std::path::Path {
        self.dirs.entry(id).or_insert_with(scratch_dir).path()
    }

    pub fn running(&self) -> Running {
        Running(Arc::clone(&self.net))
    }

    async fn form(size: u64, level: u64, net: Net, budgets: fn() -> Budgets) -> Cluster {
        let mut cluster = Cluster { net: Arc::new(net), dirs: BTreeMap::new(), level, budgets };
        for id in 1..=size {
            cluster.add_dir(id);
            cluster.start(id).await;
        }
        cluster.db(1).internal().initialise(peer(1)).await.unwrap();
        for id in 2..=size {
            cluster.db(1).internal().add_learner(id, peer(id)).await.unwrap();
        }
        cluster.db(1).internal().set_voters((1..=size).collect()).await.unwrap();
        // A majority may have committed that without the first joiner, whose replication pauses after its snapshot.
        let last = cluster.db(1).inner.log.ends().1;
        until("all members have the log", || async { cluster.all().iter().all(|db| db.inner.log.ends().1 >= last) })
            .await;
        cluster
    }

    pub fn db(&self, id: NodeId) -> Database {
        self.net.up.lock()[&address(id)].clone()
    }

    pub async fn start(&mut self, id: NodeId) {
        self.try_start(id).await.unwrap();
    }

    pub async fn try_start(&mut self, id: NodeId) -> Result<(), OpenError> {
        // As many updates as a present cluster has, because they decide what statements do.
        let mut internal_schema = vec![""; self.level as usize];
        internal_schema[0] = "CREATE TABLE core_cluster_example(a)";
        if let Some(update) = internal_schema.get_mut(Level::SECURE_RANDOM as usize - 1) {
            *update = crate::state::KEY_PROBE_TABLE;
        }
        let options = Options {
            supervisor: Default::default(),
            credential_tables: Vec::new(),
            journals: Default::default(),
            compares_clocks: false,
            runtime: tokio::runtime::Handle::current(),
            is_member: self.dirs[&id].path().join("log").exists(),
            dir: self.dirs[&id].path().to_owned(),
            node_id: id,
            connector: Arc::new(Connector { from: address(id), net: Arc::clone(&self.net) }),
            internal_schema,
            budgets: (self.budgets)(),
            timings: Timings {
                request: Duration::from_secs(6),
                // On a busy machine, a test may pause for longer than the default.
                writes: WriteTimeouts::default().idle(DEADLINE),
                ..Timings::default()
            },
        };
        let opening = Internal::<Database>::open(options);
        #[cfg(test)]
        let opening = crate::tests::virtual_time::on_machine(id, opening);
        let db = opening.await?;
        self.net.up.lock().insert(address(id), db);
        Ok(())
    }

    pub async fn kill(&mut self, id: NodeId) {
        let db = self.net.up.lock().remove(&address(id)).unwrap();
        self.cut(id);
        db.internal().shutdown().await;
    }

    /// The folder of a member.
    pub fn dir(&self, id: NodeId) -> &std::path::Path {
        self.dirs[&id].path()
    }

    /// Copies the files in a folder of a member that is down, such as `log` or `state`.
    pub fn save(&self, id: NodeId, folder: &str) {
        let saved = self.dir(id).join(format!("{folder}.saved"));
        std::fs::create_dir(&saved).unwrap();
        for file in std::fs::read_dir(self.dir(id).join(folder)).unwrap().map(Result::unwrap) {
            std::fs::copy(file.path(), saved.join(file.file_name())).unwrap();
        }
    }

    /// Replaces that folder with the copy of [`Self::save`].
    pub fn roll_back(&self, id: NodeId, folder: &str) {
        std::fs::remove_dir_all(self.dir(id).join(folder)).unwrap();
        std::fs::rename(self.dir(id).join(format!("{folder}.saved")), self.dir(id).join(folder)).unwrap();
    }

    pub async fn restart(&mut self, id: NodeId) {
        self.kill(id).await;
        self.start(id).await;
    }

    /// The files of a member's state whose names satisfy `is_one`.
    pub fn state_files(&self, id: NodeId, is_one: impl Fn(&str) -> bool) -> Vec<std::path::PathBuf> {
        let files = std::fs::read_dir(self.dirs[&id].path().join("state")).unwrap().map(|file| file.unwrap().path());
        files.filter(|file| is_one(file.file_name().unwrap().to_str().unwrap())).collect()
    }

    /// The size of a member's state file with this suffix.
    pub fn state_bytes(&self, id: NodeId, suffix: &str) -> u64 {
        let found = self.state_files(id, |name| name.ends_with(suffix));
        found.iter().map(|file| file.metadata().unwrap().len()).sum()
    }

    /// Changes bytes in the state file of a member that is down.
    pub fn corrupt_state(&self, id: NodeId, find: &[u8], replacement: &[u8]) {
        let path = crate::state::state_file::current(&self.dirs[&id].path().join("state")).unwrap();
        // The write-ahead log has its own checksums, so the bytes must be in the main file.
        let connection = rusqlite::Connection::open(&path).unwrap();
        connection.query_row("PRAGMA wal_checkpoint(TRUNCATE)", [], |_| Ok(())).unwrap();
        drop(connection);
        let mut bytes = std::fs::read(&path).unwrap();
        // All copies, because a page may hold old ones.
        let places: Vec<usize> = (0..bytes.len()).filter(|at| bytes[*at..].starts_with(find)).collect();
        assert!(!places.is_empty());
        for at in places {
            bytes[at..at + find.len()].copy_from_slice(replacement);
        }
        std::fs::write(&path, bytes).unwrap();
    }

    /// Makes a member that is down accept its state file as it is.
    pub fn forget_checksums(&self, id: NodeId) {
        crate::offline_recovery::salvage::accept(self.dir(id)).unwrap();
    }

    /// Waits until no member has a deleted state file open.
    pub async fn assert_replaced_files_are_closed(&self) {
        let dirs: Vec<_> = self.dirs.values().map(|dir| dir.path().canonicalize().unwrap().join("state")).collect();
        let is_held = |file: std::path::PathBuf| {
            dirs.iter().any(|dir| file.starts_with(dir)) && file.to_string_lossy().ends_with(" (deleted)")
        };
        let open = || std::fs::read_dir("/proc/self/fd").unwrap().filter_map(|link| link.ok()?.path().read_link().ok());
        until("no replaced file is open", || async { !open().any(is_held) }).await;
    }

    pub fn isolate(&self, id: NodeId) {
        self.net.isolated.lock().insert(address(id));
        self.cut(id);
    }

    pub fn heal(&self) {
        self.net.isolated.lock().clear();
    }

    /// Limits the bandwidth of each connection, in each direction.
    pub fn throttle(&self, bytes_per_second: u32) {
        *self.net.rate.lock() = Some(bytes_per_second);
        self.cut_pipes();
    }

    /// Removes the limit of [`Self::throttle`].
    pub fn widen(&self) {
        *self.net.rate.lock() = None;
        self.cut_pipes();
    }

    /// Changes one byte of the next large transfer over a new connection.
    pub fn flaw_next_transfer(&self) {
        self.net.flaw.store(true, Ordering::SeqCst);
    }

    /// Whether that change is still to come.
    pub fn is_flaw_to_come(&self) -> bool {
        self.net.flaw.load(Ordering::SeqCst)
    }

    /// Breaks all connections; new ones can be made immediately.
    pub fn cut_pipes(&self) {
        for (_, _, cut) in self.net.pipes.lock().drain(..) {
            cut.cancel();
        }
    }

    fn cut(&self, id: NodeId) {
        self.net.pipes.lock().retain(|(from, to, cut)| {
            let ours = *from == address(id) || *to == address(id);
            if ours {
                cut.cancel();
            }
            !ours
        });
    }

    fn all(&self) -> Vec<Database> {
        self.net.up.lock().values().cloned().collect()
    }

    /// The leader that all members name.
    pub async fn leader(&self) -> NodeId {
        let agreed = || {
            let leaders: BTreeSet<_> = self.all().iter().map(|db| db.status().leader).collect();
            let leader = leaders.first().copied().flatten();
            leader.filter(|id| leaders.len() == 1 && self.db(*id).status().is_leader())
        };
        let leader = Mutex::new(None);
        let agrees = || std::future::ready(agreed().map(|id| leader.lock().replace(id)).is_some());
        until("the members agree on a leader", agrees).await;
        leader.into_inner().unwrap()
    }

    pub async fn wait_applied(&self, id: NodeId, index: u64) {
        let db = self.db(id);
        until("the entries are applied", || async { *db.applied_index_watch().borrow() >= index }).await;
    }

    pub async fn dump(&self, id: NodeId) -> String {
        self.db(id).dump_contents(Default::default()).await.unwrap()
    }

    /// Asserts that `cluster verify` finds all members equal.
    pub async fn assert_verified(&self) {
        let verification = self.db(self.leader().await).verify().await.unwrap();
        assert!(verification.members.iter().all(|(_, _, verdict)| *verdict == Verdict::Same), "{verification:?}");
        self.assert_none_has_diverged();
    }

    fn assert_none_has_diverged(&self) {
        self.all().iter().for_each(|db| assert_eq!(db.internal().divergence().current(), None));
    }

    /// Waits until all running members have the same contents.
    pub async fn wait_same(&self) {
        until("all members hold the same", || async {
            let mut dumps = BTreeSet::new();
            for db in self.all() {
                match db.dump_contents(Default::default()).await {
                    Ok(dump) => dumps.insert(dump),
                    Err(_) => return false,
                };
            }
            dumps.len() == 1
        })
        .await;
        self.assert_none_has_diverged();
    }

    /// Has a member shorten its log now, as `log_compaction` does, and returns the last dropped index.
    #[cfg(test)]
    pub async fn shorten_log_now(&self, id: NodeId) -> u64 {
        let db = self.db(id);
        let applied = *db.applied_index_watch().borrow();
        crate::raft::purge(db.inner.consensus.openraft(), &db.inner.log, applied).await.unwrap();
        until("the log is dropped", || async { db.purged_index() >= applied }).await;
        applied
    }

    /// Waits until the leader has dropped the start of its log.
    #[cfg(test)]
    pub async fn shorten_log(&self, id: NodeId) {
        let db = self.db(id);
        until("the log is shortened", || async { db.purged_index() > 1 }).await;
        let rows = db.query_row(Consistency::Local, "SELECT 1", (), |row| row.get::<_, i64>(0)).await;
        assert_eq!(rows.unwrap(), Some(1));
    }
}
