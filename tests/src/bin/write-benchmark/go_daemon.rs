//! Three members of the example daemon of Canonical's Go microcluster, on loopback and with their default settings.

use std::path::{Path, PathBuf};
use std::process::Command;

use cluster_tests::{address_free, eventually};
use microcluster_client::{Address, Identity, ServerTrust, client_config};
use serde_json::json;
use tempfile::TempDir;

use crate::connection::{Connection, Result};
use crate::process::{Process, cpu_seconds};
use crate::workload::{SCHEMA, first_result};

pub struct GoCluster {
    pub processes: Vec<Process>,
    addresses: [Address; 3],
    data: TempDir,
}

impl GoCluster {
    /// `binaries` is a directory with the example's `microd` and `microctl`.
    pub async fn start(binaries: &Path) -> GoCluster {
        let addresses = std::array::from_fn(|_| address_free());
        let mut cluster = GoCluster { processes: Vec::new(), addresses, data: TempDir::new().unwrap() };
        let directories = [0, 1, 2].map(|member| cluster.directory(member));
        let command = |binary: &str, member: usize| {
            let mut command = Command::new(binaries.join(binary));
            command.arg("--state-dir").arg(&directories[member]);
            command
        };
        let microctl = async |member: usize, arguments: &[&str]| {
            let mut command = tokio::process::Command::from(command("microctl", member));
            let output = command.args(arguments).kill_on_drop(true).output().await.expect("the Go example's microctl");
            assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
            String::from_utf8(output.stdout).unwrap()
        };
        directories.iter().for_each(|directory| std::fs::create_dir(directory).unwrap());
        cluster.processes = (0..3).map(|member| Process::spawn(command("microd", member))).collect();
        for (member, address) in addresses.iter().enumerate() {
            let (name, address) = (format!("g{member}"), address.to_string());
            microctl(member, &["waitready", "--timeout", "60"]).await;
            let origin = match member {
                0 => "--bootstrap".to_owned(),
                _ => format!("--token={}", microctl(0, &["tokens", "add", &name]).await.trim()),
            };
            microctl(member, &["init", &name, &address, &origin]).await;
        }
        eventually("the Go cluster has three voters", async || cluster.check_voters().await).await;
        cluster.connect(0).sql(json!({"query": SCHEMA}).to_string()).await.unwrap();
        cluster
    }

    /// The daemon has no users, so the client presents the member's own certificate.
    pub fn connect(&self, member: usize) -> Connection {
        let read = |file| std::fs::read_to_string(self.directory(member).join(file)).unwrap();
        let identity = Identity::new(read("server.crt"), read("server.key"));
        let trust = ServerTrust::pinned_pem(&read("cluster.crt")).unwrap();
        Connection::tls(self.addresses[member], client_config(Some(&identity), &trust).unwrap())
    }

    /// The API does not name the leader. But only the leader runs SQL, so a long query shows in its CPU time.
    pub async fn leader(&self) -> usize {
        let query = "SELECT sum(a.id * b.id + c.id * d.id) FROM microctl_bench a, microctl_bench b, microctl_bench c, \
                     microctl_bench d WHERE d.id < 12";
        let used = |member: usize| cpu_seconds(self.processes[member].id());
        let before = [0, 1, 2].map(used);
        self.connect(0).sql(json!({"query": query}).to_string()).await.unwrap();
        let spent = [0, 1, 2].map(|member| used(member) - before[member]);
        (0..3).max_by(|left, right| spent[*left].total_cmp(&spent[*right])).unwrap()
    }

    /// Reads the table, because listing the members would open connections between them and raise their idle memory.
    async fn check_voters(&self) -> Result<()> {
        tokio::time::sleep(std::time::Duration::from_millis(500)).await;
        let query = r#"{"query":"SELECT count(*) FROM core_cluster_members WHERE role = 'voter'"}"#;
        let voters = first_result(&self.connect(0).sql(query).await?)?["rows"][0][0].take();
        if voters == 3 { Ok(()) } else { Err(format!("{voters} voters").into()) }
    }

    fn directory(&self, member: usize) -> PathBuf {
        self.data.path().join(member.to_string())
    }
}
