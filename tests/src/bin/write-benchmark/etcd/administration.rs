//! etcd's counterparts of a backup, a comparison, a join and a restore. Its tools must be next to its binary.

use std::path::Path;
use std::time::{Duration, Instant};

use tokio::process::Command;

use super::{Etcd, KEY_FILES};
use crate::process::{Process, run};
use crate::wait_for;

const JOINER: usize = 3;

impl Etcd {
    pub async fn save(&self, snapshot: &Path) {
        run(self.etcdctl(1).args(["snapshot", "save"]).arg(snapshot)).await;
    }

    /// Hashes the keys of each member, one after the other.
    pub async fn compare(&self) {
        run(self.etcdctl(3).args(["endpoint", "hashkv"])).await;
    }

    /// Returns the time until a fourth member serves, and removes it again.
    pub async fn join(&self) -> Duration {
        let add = ["member", "add", &format!("e{JOINER}"), &format!("--peer-urls=https://{}", self.peers[JOINER])];
        // etcd rejects a change of members until all of them have been connected for five seconds.
        let (started, output) = wait_for("a new member of etcd", async || {
            let (started, output) = (Instant::now(), self.etcdctl(1).args(add).output().await.unwrap());
            if String::from_utf8_lossy(&output.stderr).contains("unhealthy cluster") {
                return None;
            }
            assert!(output.status.success(), "etcdctl member add: {output:?}");
            Some((started, String::from_utf8(output.stdout).unwrap()))
        })
        .await;
        let mut command = self.command(JOINER, JOINER + 1);
        command.arg("--initial-cluster-state=existing");
        let process = Process::spawn(command);
        wait_for("etcd's joiner", async || self.connect(JOINER).await.ok()?.revision(0, false).await.ok()).await;
        let elapsed = started.elapsed();
        // The output starts with "Member ID added".
        run(self.etcdctl(1).args(["member", "remove", output.split_whitespace().nth(1).unwrap()])).await;
        drop(process);
        std::fs::remove_dir_all(self.data_dir(JOINER)).unwrap();
        elapsed
    }

    /// Starts a new cluster from a snapshot. Its members restore the file one after the other.
    pub async fn restore(&self, snapshot: &Path) -> Etcd {
        let new = Etcd::new(&self.binary);
        // etcd 3.5 has moved this command to a tool of its own.
        let tool = Some(self.binary.with_file_name("etcdutl")).filter(|tool| tool.exists());
        let tool = tool.unwrap_or_else(|| self.binary.with_file_name("etcdctl"));
        for member in 0..3 {
            run(Command::new(&tool).args(["snapshot", "restore"]).arg(snapshot).args(new.identity(member, 3))).await;
        }
        new.launch().await
    }

    /// `etcdctl`, pointed at the first `count` members.
    fn etcdctl(&self, count: usize) -> Command {
        let endpoints: Vec<String> = self.addresses[..count].iter().map(|at| format!("https://{at}")).collect();
        let mut command = Command::new(self.binary.with_file_name("etcdctl"));
        command.arg(format!("--endpoints={}", endpoints.join(","))).arg("--command-timeout=30m");
        for (flag, file) in ["--cert", "--key", "--cacert"].into_iter().zip(KEY_FILES) {
            command.arg(flag).arg(self.data.path().join(file));
        }
        command
    }
}
