//! The steps of a recovery on one version of microcluster, with the commands that an operator would run.

use std::fs::{self, OpenOptions};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use cluster_tests::Daemon;
use cluster_tests::s3_server::S3Server;
use futures_util::future::join_all;
use tokio::process::Command;
use tokio::sync::OnceCell;

use super::documents;
use crate::connection::Connection;
use crate::fixed_rate::sync_disk;
use crate::process::{microctl_of, run};
use crate::wait_for;
use crate::workload::{Sender, Workload};

const BUCKET: &str = "s3://backups/recovery";
/// The number of clients that write the log for a point-in-time recovery.
const CLIENTS: u32 = 50;

pub struct Drill {
    program: PathBuf,
    documents: u32,
    /// Has a full backup, and the log of later writes.
    bucket: OnceCell<S3Server>,
}

impl Drill {
    pub fn new(program: PathBuf, documents: u32) -> Drill {
        Drill { program, documents, bucket: OnceCell::new() }
    }

    /// The number of writes that a point-in-time recovery replays.
    pub fn writes(documents: u32) -> u32 {
        documents / 4 / CLIENTS * CLIENTS
    }

    pub async fn back_up(&self, member: &Daemon, backup: &Path) {
        run(self.microctl(member).arg("backup").arg(backup).arg("--yes")).await;
    }

    pub async fn check(&self, member: &Daemon, backup: &Path) {
        run(self.microctl(member).args(["backup", "check"]).arg(backup)).await;
    }

    pub async fn compare(&self, member: &Daemon) {
        run(self.microctl(member).args(["cluster", "verify"])).await;
    }

    /// Returns the time until a fourth member serves, and removes it again.
    pub async fn join(&self, member: &Daemon) -> Duration {
        let (joiner, started) = (self.start("c4", None).await, Instant::now());
        self.add(&joiner, member).await;
        let elapsed = started.elapsed();
        member.remove(joiner.name()).await;
        elapsed
    }

    /// Corrupts a stopped member, and returns the time from its start until it serves again.
    pub async fn rebuild(&self, member: &mut Daemon) -> Duration {
        assert!(member.stop().await.success());
        let (dir, set_aside) = (member.dir().join("database/state"), member.dir().join("database.damaged"));
        let pointer = fs::read_to_string(dir.join("current")).unwrap();
        let file = OpenOptions::new().write(true).open(dir.join(pointer.split(' ').next().unwrap()));
        file.unwrap().write_all(&b"corrupt!".repeat(8192)).unwrap();
        let started = Instant::now();
        member.spawn();
        self.serves(member).await;
        let elapsed = started.elapsed();
        fs::remove_dir_all(set_aside).expect("the member has not set its corrupt files aside");
        elapsed
    }

    /// Restores a backup into the running cluster, and waits until all members serve it.
    pub async fn restore(&self, members: &[Daemon], through: usize, backup: &Path) {
        run(self.microctl(&members[through]).arg("restore").arg(backup).arg("--yes")).await;
        join_all(members.iter().map(|member| self.serves(member))).await;
    }

    /// Returns the time until a new cluster of three serves the backup. The members join one after the other.
    pub async fn new_cluster(&self, backup: &Path) -> Duration {
        let members = join_all(["n1", "n2", "n3"].map(|name| self.start(name, None))).await;
        let started = Instant::now();
        self.bootstrap(&members[0], backup, None).await;
        for joiner in &members[1..] {
            self.add(joiner, &members[0]).await;
        }
        started.elapsed()
    }

    /// Returns the time until the first member of a new cluster serves the newest state in S3.
    pub async fn recover_from_s3(&self, backup: &Path) -> Duration {
        let bucket = self.bucket.get_or_init(|| self.fill_bucket(backup)).await;
        let (member, started) = (self.start("p1", None).await, Instant::now());
        self.bootstrap(&member, Path::new(BUCKET), Some(bucket)).await;
        let elapsed = started.elapsed();
        assert_eq!(member.sql("SELECT count(*) FROM items").await[0][0], Drill::writes(self.documents));
        elapsed
    }

    async fn fill_bucket(&self, backup: &Path) -> S3Server {
        let bucket = S3Server::start().await;
        let member = self.start("s1", Some(&bucket)).await;
        self.bootstrap(&member, backup, None).await;
        let flush = async || run(self.microctl(&member).args(["backup", "flush"])).await;
        flush().await;
        let full_backups = bucket.keys(".tar.gz");
        let client = async |number: usize| {
            let mut sender = Sender::Member(Connection::control_socket(&member));
            for _ in 0..Drill::writes(self.documents) / CLIENTS {
                sender.send(Workload::Insert, number).await.unwrap();
            }
        };
        join_all((0..CLIENTS as usize).map(client)).await;
        flush().await;
        assert!(!full_backups.is_empty() && bucket.keys(".tar.gz") == full_backups, "not all writes are in the log");
        drop(member);
        sync_disk();
        bucket
    }

    /// Starts a daemon without a cluster. It backs up to the bucket, if there is one.
    async fn start(&self, name: &str, bucket: Option<&S3Server>) -> Daemon {
        let mut daemon = Daemon::new(name);
        daemon.run_program(&self.program);
        if let Some(bucket) = bucket {
            bucket.environment().into_iter().for_each(|(name, value)| daemon.environment(name, value));
            daemon.arguments(["--backup-to", BUCKET, "--backup-key", "none"]);
        }
        daemon.start_again().await;
        daemon
    }

    async fn bootstrap(&self, member: &Daemon, source: &Path, bucket: Option<&S3Server>) {
        let mut command = self.init(member);
        command.args(["--bootstrap", "--restore"]).arg(source).envs(bucket.into_iter().flat_map(S3Server::environment));
        run(&mut command).await;
        self.serves(member).await;
    }

    async fn add(&self, joiner: &Daemon, member: &Daemon) {
        let token = member.token(joiner.name()).await;
        run(self.init(joiner).args(["--token", token.expose()])).await;
        self.serves(joiner).await;
    }

    async fn serves(&self, member: &Daemon) {
        let query = documents::last(self.documents);
        let rows = wait_for(&format!("a read on {}", member.name()), async || member.try_sql(&query).await.ok()).await;
        assert_eq!(rows.len(), 1, "{} lacks the last document", member.name());
    }

    fn init(&self, member: &Daemon) -> Command {
        let mut command = self.microctl(member);
        command.args(["init", member.name().as_str(), &member.address().to_string()]);
        command
    }

    fn microctl(&self, member: &Daemon) -> Command {
        microctl_of(&self.program, member)
    }
}
