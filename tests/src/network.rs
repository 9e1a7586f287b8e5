//! Simulates separate hosts on one machine with bridged network namespaces, whose links a test can disconnect.

use std::fs;
use std::process::{Child, Command, Stdio};

use microcluster_client::Address;

use crate::eventually;

/// The port of every daemon.
const PORT: u16 = 9000;
/// The bridge of the connected hosts, and the bridge of the hosts that are set apart.
const BRIDGES: [&str; 2] = ["together", "apart"];

/// A gateway that does not exist, and the routing table that sends all packets there.
const NOWHERE: (&str, &str) = ("10.66.0.254", "02:00:00:00:00:fe");
const DROPPING_TABLE: &str = "66";

/// Hosts that reach each other. Dropping this removes them.
#[derive(Debug)]
pub struct Network {
    /// Keeps the namespace with the bridges. Its user namespace owns the namespaces of all hosts.
    middle: Holder,
    hosts: Vec<Holder>,
}

/// An idle process that keeps a network namespace in existence.
#[derive(Debug)]
struct Holder(Child);

impl Network {
    /// A network with this many hosts; `None` with a printed reason where the machine does not allow it.
    pub async fn new(hosts: usize) -> Option<Network> {
        match Network::make(hosts).await {
            Ok(network) => Some(network),
            Err(reason) => {
                crate::report_skipped(&format!("no network namespaces on this machine: {reason}"));
                None
            }
        }
    }

    async fn make(count: usize) -> Result<Network, String> {
        let mut unshare = Command::new("unshare");
        unshare.args(["--user", "--map-root-user", "--net", "sleep", "infinity"]);
        let middle = Holder::start(unshare).await?;
        let mut network = Network { middle, hosts: Vec::new() };
        for bridge in BRIDGES {
            network.middle.ip(&["link", "add", bridge, "type", "bridge"])?;
            network.middle.ip(&["link", "set", bridge, "up"])?;
        }
        for index in 0..count {
            let mut unshare = network.middle.command("unshare");
            unshare.args(["--net", "sleep", "infinity"]);
            let holder = Holder::start(unshare).await?;
            let (cable, process) = (cable(index), holder.0.id().to_string());
            network.middle.ip(&["link", "add", &cable, "type", "veth", "peer", "name", "eth0", "netns", &process])?;
            network.middle.ip(&["link", "set", &cable, "master", BRIDGES[0], "up"])?;
            holder.ip(&["link", "set", "lo", "up"])?;
            holder.ip(&["link", "set", "eth0", "address", &hardware(index)])?;
            holder.ip(&["addr", "add", &format!("{}/24", ip(index)), "dev", "eth0"])?;
            holder.ip(&["link", "set", "eth0", "up"])?;
            // With a fixed hardware address for every other host, packets to a host that is cut off
            // vanish without an error.
            for other in (0..count).filter(|other| *other != index) {
                holder.ip(&[
                    "neigh",
                    "add",
                    &ip(other),
                    "lladdr",
                    &hardware(other),
                    "dev",
                    "eth0",
                    "nud",
                    "permanent",
                ])?;
            }
            holder.ip(&["neigh", "add", NOWHERE.0, "lladdr", NOWHERE.1, "dev", "eth0", "nud", "permanent"])?;
            holder.ip(&["route", "add", "default", "via", NOWHERE.0, "table", DROPPING_TABLE])?;
            network.hosts.push(holder);
        }
        Ok(network)
    }

    /// The number of hosts.
    #[must_use]
    pub fn hosts(&self) -> usize {
        self.hosts.len()
    }

    /// The address of a daemon on a host.
    #[must_use]
    pub fn address(&self, host: usize) -> Address {
        format!("{}:{PORT}", ip(host)).parse().expect("an address")
    }

    /// The words to put before a command to run it on a host.
    pub(crate) fn launcher(&self, host: usize) -> Vec<String> {
        self.hosts[host].enter()
    }

    /// The command that runs a program on a host.
    #[must_use]
    pub fn command(&self, host: usize, program: &str) -> Command {
        self.hosts[host].command(program)
    }

    /// Pulls the cable of a host: all packets to and from it are lost.
    pub fn cut_off(&self, host: usize) {
        self.middle.ip(&["link", "set", &cable(host), "nomaster"]).expect("pulling the cable");
    }

    /// Moves hosts to the second bridge: they reach each other, and no other host.
    pub fn set_apart(&self, hosts: &[usize]) {
        for host in hosts {
            self.middle.ip(&["link", "set", &cable(*host), "master", BRIDGES[1]]).expect("moving the cable");
        }
    }

    /// Drops all packets from one host to another. Those in the opposite direction still arrive.
    pub fn block_packets(&self, from: usize, to: usize) {
        self.hosts[from].ip(&["rule", "add", "to", &ip(to), "table", DROPPING_TABLE]).expect("adding the rule");
    }

    /// Drops the packets from one host to the daemon's port on another, as a firewall does. Connections in the opposite
    /// direction still work.
    pub fn block_connections(&self, from: usize, to: usize) {
        let (to, port) = (ip(to), PORT.to_string());
        let rule = ["rule", "add", "to", &to, "ipproto", "tcp", "dport", &port, "table", DROPPING_TABLE];
        self.hosts[from].ip(&rule).expect("adding the rule");
    }

    /// Undoes [`Network::block_packets`] and [`Network::block_connections`].
    pub fn unblock_all(&self) {
        for host in &self.hosts {
            host.ip(&["rule", "flush", "table", DROPPING_TABLE]).expect("removing the rules");
        }
    }

    /// Reconnects a host with the others.
    pub fn heal(&self, host: usize) {
        self.middle.ip(&["link", "set", &cable(host), "master", BRIDGES[0]]).expect("moving the cable");
    }
}

impl Holder {
    /// Starts the process and waits until it is in its namespace.
    async fn start(mut command: Command) -> Result<Holder, String> {
        let spawned = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn();
        let child = spawned.map_err(|e| format!("{}: {e}", command.get_program().to_string_lossy()))?;
        let mut holder = Holder(child);
        let id = holder.0.id();
        eventually("a network namespace", async || {
            if let Some(status) = holder.0.try_wait().expect("its status") {
                return Ok(Err(format!("unshare ends with {status}")));
            }
            // `unshare` becomes `sleep` only after it has made all namespaces.
            let name = fs::read_to_string(format!("/proc/{id}/comm")).unwrap_or_default();
            if name.trim() == "sleep" { Ok(Ok(())) } else { Err(format!("it is {name:?}")) }
        })
        .await?;
        Ok(holder)
    }

    fn enter(&self) -> Vec<String> {
        let process = self.0.id().to_string();
        ["nsenter", "--target", &process, "--user", "--net", "--preserve-credentials"].map(str::to_owned).into()
    }

    fn command(&self, program: &str) -> Command {
        let enter = self.enter();
        let mut command = Command::new(&enter[0]);
        command.args(&enter[1..]).arg(program);
        command
    }

    fn ip(&self, arguments: &[&str]) -> Result<(), String> {
        let output = self.command("ip").args(arguments).output().map_err(|e| format!("nsenter: {e}"))?;
        if output.status.success() {
            return Ok(());
        }
        Err(format!("ip {}: {}", arguments.join(" "), String::from_utf8_lossy(&output.stderr).trim()))
    }
}

impl Drop for Holder {
    fn drop(&mut self) {
        // Fails only when the process has ended by itself.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn cable(host: usize) -> String {
    format!("host{host}")
}

fn ip(host: usize) -> String {
    format!("10.66.0.{}", host + 1)
}

fn hardware(host: usize) -> String {
    format!("02:00:00:00:00:{:02x}", host + 1)
}
