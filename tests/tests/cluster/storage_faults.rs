//! Searches the file operations of a real daemon, for the work that the database's own search does not include:
//! backups, log shipping, restores, certificate renewals, startup and shutdown. Each case injects one fault at the n-th
//! operation. `STORAGE_FAULTS=all` tries every opportunity with every fault.

use std::fs;
use std::time::Duration;

use cluster_tests::machine::{Fault, Machine, Plan};
use cluster_tests::s3_server::S3Server;
use cluster_tests::{Daemon, Finished, Ledger, Seed, TestCluster, eventually, finished, microctl_command, until};
use rand::RngExt;
use tempfile::TempDir;

const BUCKET: &str = "s3://backups/production";
/// How many cases of each activity run by default.
const SAMPLE: usize = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Activity {
    Backup,
    ScheduledBackup,
    LogShipping,
    Restore,
    MemberRenewal,
    ClusterRenewal,
    Start,
    Shutdown,
}

macro_rules! searches {
    ($($name:ident: $activity:ident),*) => {$(
        #[tokio::test]
        async fn $name() {
            Box::pin(search(Activity::$activity)).await;
        }
    )*};
}

searches!(
    in_a_backup: Backup,
    in_a_scheduled_backup: ScheduledBackup,
    in_log_shipping: LogShipping,
    in_a_restore: Restore,
    in_a_renewal_of_the_member_certificate: MemberRenewal,
    in_a_renewal_of_the_cluster_certificate: ClusterRenewal,
    in_a_start: Start,
    in_a_shutdown: Shutdown
);

async fn search(activity: Activity) {
    let (mut seed, mut site, mut cases) = (Seed::new(), Site::new(activity).await, 0);
    let includes_database = matches!(activity, Activity::Start | Activity::Shutdown);
    let plan = |fault, skip, is_lasting| Plan { fault, skip, is_lasting, includes_database };
    if std::env::var("STORAGE_FAULTS").is_ok_and(|all| all == "all") {
        for fault in Fault::ALL {
            let mut skip = 0;
            while site.run_case(plan(fault, skip, seed.random.random())).await {
                (skip, cases) = (skip + 1, cases + 1);
            }
        }
    } else {
        // Together, the activities cover all faults.
        for fault in Fault::ALL.into_iter().cycle().skip(SAMPLE * activity as usize).take(SAMPLE) {
            let (mut skip, is_lasting) = (seed.random.random_range(0..6), seed.random.random());
            while !site.run_case(plan(fault, skip, is_lasting)).await && skip > 0 {
                skip = 0;
            }
            cases += usize::from(site.disk.is_hit());
        }
    }
    println!("{activity:?}: {cases} cases, {} exits", site.exits);
    assert!(cases > 0, "no fault was injected");
}

/// A cluster whose first member has a faulty disk.
struct Site {
    activity: Activity,
    cluster: TestCluster,
    disk: Machine,
    s3: S3Server,
    files: TempDir,
    ledger: Ledger,
    exits: usize,
}

impl Site {
    async fn new(activity: Activity) -> Site {
        let (mut daemon, s3) = (Daemon::new("c1"), S3Server::start().await);
        let disk = Machine::under(&mut daemon);
        s3.environment().into_iter().for_each(|(name, value)| daemon.environment(name, value));
        match activity {
            Activity::ScheduledBackup => daemon.arguments(["--backup-every", "1s", "--backup-keep", "2"]),
            Activity::LogShipping => {
                daemon.arguments(["--backup-to", BUCKET, "--backup-every", "1s", "--backup-log-every", "100ms"]);
                daemon.add_arguments(["--backup-key", "none"]);
            }
            _ => {}
        }
        if matches!(activity, Activity::Backup | Activity::LogShipping) {
            // No disk has space for such a write-ahead log, so each backup starts with a temporary file.
            daemon.add_arguments(["--wal-limit", "100TiB"]);
        }
        // It shows whether the first member is still trusted.
        let peer = (activity == Activity::MemberRenewal).then(|| Daemon::new("c2"));
        let cluster = TestCluster::of([daemon].into_iter().chain(peer).collect()).await;
        cluster.members[0].sql(Ledger::SCHEMA).await;
        Site { activity, cluster, disk, s3, files: tempfile::tempdir().unwrap(), ledger: Ledger::default(), exits: 0 }
    }

    /// Returns whether the activity has reached the fault.
    async fn run_case(&mut self, plan: Plan) -> bool {
        println!("{plan:?}");
        self.write().await;
        let logged = self.cluster.members[0].log().len();
        let report = self.run_activity(plan).await;
        if let Some(report) = report.filter(|_| plan.is_lasting && self.disk.is_hit()) {
            self.check_cause_is_named(plan.fault, report).await;
        }
        self.disk.repair();
        let daemon = &mut self.cluster.members[0];
        if self.disk.has_failed_final_sync() && daemon.is_running() {
            // SQLite ignores a failed sync of the directory, and then the daemon's own follows.
            until(tokio::time::sleep(Duration::from_secs(5)), async || daemon.take_exit().is_some()).await;
            // On a busy machine, the exit can take longer.
            if daemon.is_running() && daemon.log()[logged..].contains("a sync has failed") {
                eventually("the daemon exits", async || daemon.take_exit().ok_or("it runs")).await;
            }
        }
        daemon.take_exit();
        if !daemon.is_running() {
            let is_expected = matches!(self.activity, Activity::Start | Activity::Shutdown);
            assert!(is_expected || self.disk.has_failed_final_sync(), "the daemon has exited");
            self.exits += usize::from(!is_expected);
            daemon.start_again().await;
        }
        if !self.disk.is_hit() {
            return false;
        }
        self.until_healthy().await;
        self.check_backups().await;
        // A restart finds whatever was installed.
        if self.activity != Activity::Start && self.activity != Activity::Shutdown {
            self.cluster.members[0].kill();
            self.cluster.members[0].start_again().await;
        }
        self.ledger.check(&self.cluster.members[0]).await;
        true
    }

    /// Returns what the operator was told, if the activity has failed.
    async fn run_activity(&mut self, plan: Plan) -> Option<String> {
        let backup = self.path("backup.tar.gz");
        let command: &[&str] = match self.activity {
            Activity::Backup => &["backup", &backup],
            Activity::Restore => {
                self.microctl(&["backup", &backup]).await.done();
                &["restore", &backup, "--yes"]
            }
            Activity::MemberRenewal => &["certificates", "renew", "server"],
            Activity::ClusterRenewal => &["certificates", "renew", "cluster"],
            Activity::ScheduledBackup | Activity::LogShipping => {
                self.disk.inject(plan);
                // A search ends when the wait expires. Only the first opportunity has to come, however late.
                let wait = Duration::from_millis(if plan.skip == 0 { 20_000 } else { 1_500 });
                until(tokio::time::sleep(wait), async || self.disk.is_hit()).await;
                return None;
            }
            Activity::Start => {
                let daemon = &mut self.cluster.members[0];
                daemon.kill();
                self.disk.inject(plan);
                let logged = daemon.log().len();
                daemon.spawn();
                eventually("the daemon starts, exits or meets the fault", async || {
                    let is_ready = daemon.client().ready().await.is_ok();
                    let is_waiting = self.disk.is_hit() && daemon.log()[logged..].contains("started as a member");
                    (is_ready || is_waiting || daemon.take_exit().is_some()).then_some(()).ok_or("it is starting")
                })
                .await;
                return (!daemon.is_running()).then(|| daemon.log().split_off(logged));
            }
            Activity::Shutdown => {
                self.disk.inject(plan);
                self.cluster.members[0].signal(rustix::process::Signal::TERM);
                eventually("the daemon exits", async || self.cluster.members[0].take_exit().ok_or("it runs")).await;
                return None;
            }
        };
        if self.activity == Activity::Backup {
            drop(fs::remove_file(&backup));
        }
        let logged = self.cluster.members[0].log().len();
        self.disk.inject(plan);
        // A committed restore waits for the end of the fault.
        let (mut finished, mut waited) = (std::pin::pin!(self.microctl(command)), false);
        let finished = loop {
            tokio::select! {
                finished = &mut finished => break finished,
                () = tokio::time::sleep(Duration::from_secs(1)), if !waited => {
                    let status = self.microctl(&["status"]).await.stdout;
                    waited = status.contains("cannot apply a committed write");
                    if waited {
                        // After a single fault, the next status may be healthy again.
                        self.check_cause_is_named(plan.fault, status).await;
                        self.disk.repair();
                    }
                }
            }
        };
        if finished.stderr.contains("the backup is incomplete") {
            // The response had begun, so only the log can name the cause.
            let log = async || {
                let log = self.cluster.members[0].log().split_off(logged);
                if log.contains("backup transfer was interrupted") { Ok(log) } else { Err(log) }
            };
            return Some(eventually("the failure is logged", log).await);
        }
        (finished.code != Some(0)).then_some(finished.stderr)
    }

    async fn check_cause_is_named(&self, fault: Fault, report: String) {
        let daemon = &self.cluster.members[0];
        eventually("the cause is named", async || {
            let mut report = report.clone();
            if !fault.is_named_in(&report) {
                let status = self.microctl(&["status"]).await;
                // Without a daemon, the cause is at the end of its log.
                report += &if status.code == Some(0) { status.stdout } else { daemon.log() };
            }
            if fault.is_named_in(&report) { Ok(()) } else { Err(report) }
        })
        .await;
    }

    async fn until_healthy(&mut self) {
        eventually("the cluster is healthy", async || {
            if self.activity == Activity::LogShipping {
                self.microctl(&["backup", "flush"]).await;
            }
            let status = self.microctl(&["status"]).await;
            // That one is shown for ten seconds after the last error.
            let is_problem = |line: &str| line.starts_with("- ") && !line.contains("cannot access its database files");
            let is_healthy = status.stdout.starts_with("The cluster") && !status.stdout.lines().any(is_problem);
            if is_healthy { Ok(()) } else { Err(format!("{status:?}")) }
        })
        .await;
        self.write().await;
    }

    /// Every backup that has got its name must be whole.
    async fn check_backups(&self) {
        let file = self.path("backup.tar.gz");
        match self.activity {
            Activity::Backup if fs::exists(&file).unwrap() => {}
            Activity::LogShipping => {
                self.microctl(&["backup", "flush"]).await.done();
                self.microctl(&["backup", "fetch", BUCKET, &file, "--yes"]).await.done();
            }
            Activity::ScheduledBackup => {
                let files = fs::read_dir(self.cluster.members[0].dir().join("backups")).unwrap();
                for path in
                    files.map(|file| file.unwrap().path()).filter(|path| path.extension() == Some("gz".as_ref()))
                {
                    // Retention may have deleted it by now.
                    if fs::copy(path, &file).is_ok() {
                        self.microctl(&["backup", "check", &file]).await.done();
                    }
                }
                return;
            }
            _ => return,
        }
        self.microctl(&["backup", "check", &file]).await.done();
    }

    async fn write(&mut self) {
        let id = self.ledger.acknowledged.len() as u64;
        self.cluster.members[0].sql(&Ledger::insertion(id)).await;
        self.ledger.acknowledged.insert(id);
    }

    fn path(&self, name: &str) -> String {
        self.files.path().join(name).to_str().unwrap().to_owned()
    }

    async fn microctl(&self, arguments: &[&str]) -> Finished {
        let (mut command, dir) = (microctl_command(), self.cluster.members[0].dir());
        finished(command.envs(self.s3.environment()).arg("--state-dir").arg(dir).args(arguments)).await
    }
}
