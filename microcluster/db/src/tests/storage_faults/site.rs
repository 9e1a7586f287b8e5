//! Three members on simulated disks, their acknowledged writes, and the checks of the search.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rand::SeedableRng;
use rand::rngs::StdRng;
use rusqlite::Connection;
use tokio::time::{sleep, timeout};

use crate::harness::simulated_network::Links;
use crate::harness::{Cluster, peer, script, until};
use crate::log::{Injection, LogOptions, StorageFault};
use crate::state::open_read_only;
use crate::support::internal_handle::AsInternal;
use crate::tests::power_loss::Machine;
use crate::{Budgets, Consistency, Database, NodeId, OpenError};

pub(super) const MEMBERS: [NodeId; 3] = [1, 2, 3];
/// A row takes about a page, so that a dropped page is not rewritten by later rows.
const INSERT: &str = "INSERT INTO t VALUES (?1, printf('%.3000c', char(65 + ?1 % 26)), ?2)";
const INTACT_ROWS: &str = "SELECT id FROM t WHERE text = printf('%.3000c', char(65 + id % 26))";
const WRITE_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct Site {
    pub cluster: Cluster,
    machines: BTreeMap<NodeId, Machine>,
    acknowledged: BTreeSet<i64>,
    next_row: i64,
    /// Why members that are down have failed to start.
    start_errors: BTreeMap<NodeId, String>,
    rng: StdRng,
}

impl Site {
    pub async fn start(seed: u64) -> Site {
        let links = Links::new(seed);
        links.shape(3, |_, _| (Duration::ZERO, 0.0));
        let mut cluster = Cluster::without_members(&links);
        cluster.set_budgets(|| Budgets { wal_bytes: 512 << 10, ..Budgets::default() });
        let mut machines = BTreeMap::new();
        for id in MEMBERS {
            let machine = Machine::in_dir(cluster.add_dir(id));
            machine.log.set_log_options(LogOptions {
                segment_bytes: 2_000,
                allocate_bytes: 1_000,
                cache_bytes: 1_000,
                ..LogOptions::default()
            });
            machines.insert(id, machine);
            cluster.start(id).await;
        }
        let db = cluster.db(1);
        db.internal().initialise(peer(1)).await.unwrap();
        for id in [2, 3] {
            db.internal().add_learner(id, peer(id)).await.unwrap();
        }
        db.internal().set_voters(MEMBERS.into()).await.unwrap();
        script(&db, "CREATE TABLE t(id INTEGER PRIMARY KEY, text, padding); CREATE TABLE other(a)").await.unwrap();
        // From now on, the harness checks at each start that the log and the state are complete.
        MEMBERS.iter().for_each(|id| std::fs::create_dir(cluster.dir(*id).join("log")).unwrap());
        let (acknowledged, start_errors, rng) = (BTreeSet::new(), BTreeMap::new(), StdRng::seed_from_u64(seed));
        let mut site = Site { cluster, machines, acknowledged, next_row: 1, start_errors, rng };
        site.write(1, 2).await;
        site.settle().await;
        site
    }

    pub fn running(&self) -> Vec<(NodeId, Database)> {
        MEMBERS.into_iter().filter_map(|id| Some((id, self.cluster.running().get(id)?))).collect()
    }

    /// Writes rows through a member until one fails, and returns whether none did.
    pub async fn write(&mut self, id: NodeId, rows: usize) -> bool {
        let Some(db) = self.cluster.running().get(id) else { return false };
        for _ in 0..rows {
            let row = self.next_row;
            self.next_row += 1;
            let Ok(Ok(_)) = timeout(WRITE_TIMEOUT, db.execute(INSERT, (row, vec![0_u8; 400]))).await else {
                return false;
            };
            self.acknowledged.insert(row);
        }
        true
    }

    /// Lets the background work that a write has started finish.
    pub async fn settle(&self) {
        sleep(Duration::from_millis(300)).await;
    }

    /// Syncs a member's state and drops its whole log, if its disk allows that.
    pub async fn compact(&self, id: NodeId) -> bool {
        let Some(db) = self.cluster.running().get(id) else { return false };
        let applied = *db.applied_index_watch().borrow();
        let purge = crate::raft::purge(db.inner.consensus.openraft(), &db.inner.log, applied);
        matches!(timeout(WRITE_TIMEOUT, purge).await, Ok(Ok(())))
    }

    pub async fn compact_everywhere(&self) {
        for id in MEMBERS {
            assert!(self.compact(id).await, "member {id} cannot compact its log");
        }
        self.settle().await;
    }

    /// Stops a member. What it has written stays in the page cache.
    pub async fn stop(&mut self, id: NodeId) {
        timeout(Duration::from_mins(1), self.cluster.kill(id)).await.expect("a shutdown");
        // Blocking work ends.
        sleep(Duration::from_millis(5)).await;
        self.machines[&id].restart_process();
    }

    pub async fn crash(&mut self, id: NodeId) {
        self.machines[&id].go_dark();
        self.stop(id).await;
    }

    /// A start may fail, but must not take a fault for corruption.
    pub async fn try_start(&mut self, id: NodeId) {
        match timeout(Duration::from_mins(1), self.cluster.try_start(id)).await.expect("a start or an error") {
            Ok(()) => drop(self.start_errors.remove(&id)),
            Err(error @ OpenError::Damaged { .. }) => panic!("member {id}: {error}"),
            Err(error) => {
                self.start_errors.insert(id, crate::support::errors::chain(&error));
                sleep(Duration::from_millis(5)).await;
                self.machines[&id].restart_process();
            }
        }
    }

    pub async fn lose_power(&mut self) {
        self.machines.values().for_each(Machine::go_dark);
        for (id, _) in self.running() {
            self.stop(id).await;
        }
        self.machines.values().for_each(|machine| machine.lose_power(&mut self.rng));
    }

    pub fn inject(&self, id: NodeId, injection: Injection) {
        self.machines[&id].log.set_injection(Some(injection));
    }

    pub fn injection(&self, id: NodeId) -> Option<Injection> {
        self.machines[&id].log.injection()
    }

    pub fn dirty_bytes_max(&self) -> usize {
        self.machines.values().map(|machine| machine.state.dirty_bytes_max()).max().unwrap()
    }

    pub async fn end_faults(&mut self) {
        // Until here, a lasting fault may have failed another sync.
        self.machines.values().for_each(|machine| machine.log.disarm());
        self.reap_stopped_members().await;
    }

    /// Does what the daemon does when Raft stops, and checks that exactly the failed syncs of the database stop it.
    pub async fn reap_stopped_members(&mut self) -> usize {
        self.settle().await;
        let mut stopped = 0;
        for (id, db) in self.running() {
            assert_eq!(
                db.internal().condemnation().borrow().clone().or(db.internal().corruption().verdict()),
                None,
                "member {id}"
            );
            let failed = self.injection(id).map(|injection| injection.failed_syncs).unwrap_or_default();
            let is_database = |name: &String| name.is_empty() || name.starts_with("state-") || name.ends_with(".log");
            let may_stop = failed.iter().any(|name| is_database(name) || name.starts_with("restore-"));
            if db.status().is_shut_down() {
                assert!(may_stop, "member {id} has stopped: {}", db.internal().stop_reason());
                assert!(
                    db.internal().stop_reason().contains("cannot sync"),
                    "member {id}: {}",
                    db.internal().stop_reason()
                );
                drop(db);
                self.stop(id).await;
                stopped += 1;
            } else if failed.iter().any(is_database) {
                // The sync may have failed just now.
                assert!(
                    db.internal().disk().failed_sync().is_some(),
                    "member {id} ignores the failed sync of {failed:?}"
                );
            }
        }
        stopped
    }

    /// If a member cannot serve while the fault lasts, some member must say why. Returns whether that was necessary.
    pub async fn check_cause_is_named(&mut self, fault: StorageFault) -> bool {
        let mut is_served = true;
        for id in MEMBERS {
            is_served &= self.write(id, 1).await && self.can_read(id).await;
        }
        let cause = fault.error().to_string();
        let is_full = matches!(fault, StorageFault::NoSpace | StorageFault::ShortWrite);
        let names_cause = |report: &String| report.contains(&cause) || is_full && report.contains("disk space");
        for _ in 0..20 {
            if is_served || self.reports().iter().any(names_cause) {
                return !is_served;
            }
            sleep(Duration::from_millis(250)).await;
        }
        // The members may just have been electing a leader, or catching up.
        for id in MEMBERS {
            let is_served = self.write(id, 1).await && self.can_read(id).await;
            let reports = self.reports();
            assert!(
                is_served || reports.iter().any(names_cause),
                "member {id} fails, but {cause:?} is not in {reports:?}"
            );
        }
        false
    }

    async fn can_read(&self, id: NodeId) -> bool {
        let db = self.cluster.db(id);
        let read = db.query_row(Consistency::Linearizable, "SELECT count(*) FROM t", (), |row| row.get::<_, i64>(0));
        matches!(timeout(WRITE_TIMEOUT, read).await, Ok(Ok(_)))
    }

    /// What `microctl status` would show of the members' storage, and why the others have exited.
    fn reports(&self) -> Vec<String> {
        let mut reports: Vec<String> = self.start_errors.values().cloned().collect();
        for (_, db) in self.running() {
            reports.extend(db.internal().disk().failures());
            reports.extend(db.internal().shortage().borrow().as_ref().map(ToString::to_string));
            reports.extend(db.internal().steps().list().into_iter().filter_map(|step| step.error));
            reports.extend(db.status().is_shut_down().then(|| db.internal().stop_reason()));
        }
        reports
    }

    /// Starts the members that are down, and waits until all serve and report nothing.
    pub async fn recover(&mut self) {
        for id in MEMBERS {
            if self.cluster.running().get(id).is_none() {
                self.try_start(id).await;
                assert_eq!(self.start_errors.get(&id), None, "member {id}");
            }
        }
        let deadline = tokio::time::Instant::now() + Duration::from_mins(1);
        for id in MEMBERS {
            while !(self.write(id, 1).await && self.can_read(id).await) {
                assert!(tokio::time::Instant::now() < deadline, "member {id} does not recover: {:?}", self.reports());
                self.settle().await;
            }
        }
        // An error of the operating system is reported for a fixed time, which is not worth simulating.
        let lasting = || self.reports().into_iter().filter(|report| !report.starts_with("access its"));
        while lasting().next().is_some() {
            assert!(tokio::time::Instant::now() < deadline, "the reports stay: {:?}", self.reports());
            self.settle().await;
        }
    }

    pub async fn check_data(&self) {
        let last = self.running().iter().map(|(_, db)| db.status().last_log_index).max().unwrap();
        let mut replicas = Vec::new();
        for (id, db) in self.running() {
            until("the member catches up", || async { *db.applied_index_watch().borrow() >= last }).await;
            assert_eq!(
                db.internal().condemnation().borrow().clone().or(db.internal().corruption().reason()),
                None,
                "member {id}"
            );
            db.internal().replica_check().run().await.unwrap();
            replicas.push(self.check_file(&open_read_only(&db.inner.shared.readers.path()).unwrap()));
        }
        self.cluster.assert_replaced_files_are_closed().await;
        assert!(replicas.len() == 3 && replicas.iter().all(|rows| *rows == replicas[0]), "{replicas:?}");
    }

    /// Checks that a database is whole and has the acknowledged rows. Returns its rows.
    pub fn check_file(&self, file: &Connection) -> (BTreeSet<i64>, i64) {
        assert_eq!(file.query_row("PRAGMA integrity_check", [], |row| row.get::<_, String>(0)).unwrap(), "ok");
        let mut select = file.prepare(INTACT_ROWS).unwrap();
        let rows: BTreeSet<i64> = select.query_map([], |row| row.get(0)).unwrap().map(Result::unwrap).collect();
        assert!(rows.is_superset(&self.acknowledged), "lost: {:?}", self.acknowledged.difference(&rows));
        (rows, file.query_row("SELECT count(*) FROM other", [], |row| row.get(0)).unwrap())
    }
}
