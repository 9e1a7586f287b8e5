//! The demo's processes, which share one directory and listen on loopback.

use std::collections::BTreeMap;
use std::env;
use std::fs::{self, File};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use microcluster::client::{Address, Client, ControlRequest, Name, TokenRequest};

use crate::process::Process;

const START_TIMEOUT: Duration = Duration::from_mins(1);

/// The members and the nodes that run.
pub(super) struct Machines {
    dir: PathBuf,
    daemon_program: PathBuf,
    node_program: PathBuf,
    /// All members that were ever started, with their addresses for clients without TLS.
    members: BTreeMap<String, Address>,
    running: BTreeMap<String, Process>,
}

impl Machines {
    pub fn new(dir: &Path) -> anyhow::Result<Machines> {
        let daemon_program = env::current_exe().context("cannot find the current executable")?;
        let node_program = daemon_program.with_file_name("minik8s-node");
        anyhow::ensure!(node_program.exists(), "{} is missing: build it too", node_program.display());
        let (dir, members, running) = (dir.to_owned(), BTreeMap::new(), BTreeMap::new());
        Ok(Machines { dir, daemon_program, node_program, members, running })
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The plain HTTP addresses of all members.
    pub fn http_addresses(&self) -> Vec<Address> {
        self.members.values().copied().collect()
    }

    /// A running member and its address.
    pub fn member(&self) -> anyhow::Result<(&str, Address)> {
        let (name, address) =
            self.members.iter().find(|(name, _)| self.running.contains_key(*name)).context("no member is running")?;
        Ok((name, *address))
    }

    /// Starts a member, joins it to the cluster, and returns its plain HTTP address.
    pub async fn start_member(&mut self, name: &str) -> anyhow::Result<Address> {
        let [cluster, http, apiserver] = free_addresses()?;
        let arguments = format!("--listen {http} --apiserver {apiserver} --node-timeout 3s --heartbeat 1s");
        let mut command = Process::command(&self.node_program, &self.daemon_program);
        command.arg("--state-dir").arg(self.dir.join(name)).args(arguments.split(' ')).stderr(self.log(name)?);
        let others: Vec<String> = self.running.keys().cloned().collect();
        self.running.insert(name.into(), Process::start(&mut command)?);

        let client = self.client(name);
        client.wait_ready(START_TIMEOUT).await.with_context(|| format!("the member {name} did not start"))?;
        let member: Name = name.parse()?;
        let begin = match others.first() {
            None => ControlRequest::bootstrap(member, cluster),
            Some(other) => {
                let request = TokenRequest { name: member.clone(), expire_after: None };
                ControlRequest::join(member, cluster, self.client(other).add_token(&request).await?)
            }
        };
        client.control(&begin).await?;
        self.members.insert(name.into(), http);
        Ok(http)
    }

    /// Starts a node.
    pub fn start_node(&mut self, name: &str) -> anyhow::Result<()> {
        let servers: Vec<String> = self.members.values().map(Address::to_string).collect();
        let mut command = Process::command(&self.node_program, &self.node_program);
        command.args([name, "--server", &servers.join(",")]).arg("--dir").arg(self.dir.join(name));
        self.running.insert(name.into(), Process::start(command.stderr(self.log(name)?))?);
        Ok(())
    }

    /// The name of the leader.
    pub async fn leader(&self) -> anyhow::Result<String> {
        let status = self.client("c1").daemon_status().await?;
        Ok(status.leader.context("the cluster has no leader")?.name.to_string())
    }

    /// Kills a member or a node, as `kill -9` does.
    pub async fn kill(&mut self, name: &str) -> anyhow::Result<()> {
        self.running.remove(name).with_context(|| format!("{name} is not running"))?.kill().await;
        Ok(())
    }

    /// Kills all running processes.
    pub async fn stop(&mut self) {
        for process in std::mem::take(&mut self.running).into_values() {
            process.kill().await;
        }
    }

    fn client(&self, name: &str) -> Client {
        Client::unix(self.dir.join(name).join("control.socket"))
    }

    fn log(&self, name: &str) -> anyhow::Result<File> {
        fs::create_dir_all(self.dir.join(name))?;
        Ok(File::create(self.dir.join(format!("{name}.log")))?)
    }
}

/// Free addresses on loopback. All are bound at the same time, so that they differ.
fn free_addresses<const COUNT: usize>() -> anyhow::Result<[Address; COUNT]> {
    let listeners = [(); COUNT].map(|()| TcpListener::bind("127.0.0.1:0"));
    let mut addresses = Vec::new();
    for listener in listeners {
        addresses.push(Address::from(listener?.local_addr()?));
    }
    addresses.try_into().ok().context("there are not enough ports")
}
