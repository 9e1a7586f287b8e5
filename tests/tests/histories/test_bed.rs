//! The test bed: three voters, or as many as `HISTORY_VOTERS` says, each on a host and a machine of its own.

use std::net::TcpListener;
use std::os::fd::OwnedFd;
use std::process::Child;
use std::sync::Arc;
use std::time::Duration;

use cluster_tests::machine::Machine;
use cluster_tests::{Daemon, Fixtures, Network, Seed, TestCluster, address_free};
use microcluster_client::{Address, Client};
use rand::rngs::StdRng;

use crate::histories::clients::{Run, Span};
use crate::histories::setting;

pub const MEMBERS: usize = 3;
/// The port of the API server on a host of the network.
const API_PORT: u16 = 6443;

pub struct Bed {
    pub cluster: TestCluster,
    /// `None` where the system allows no network namespaces.
    pub network: Option<Network>,
    pub machines: Vec<Machine>,
    pub run: Arc<Run>,
    pub random: StdRng,
    /// The times in which no member could reach another.
    pub outages: Vec<Span>,
    /// All clocks had the true speed until then.
    pub first_drift_at: u64,
    relays: Vec<Child>,
}

/// How hard the clients of a workload work.
#[derive(Clone, Copy)]
pub struct Load {
    pub clients: usize,
    /// The longest pause between two requests of a client.
    pub pause_max: Duration,
}

impl Load {
    /// A light load, or all that the members take if `HISTORY_RESPONSES` asks for a long run.
    pub fn chosen() -> Load {
        match setting("HISTORY_RESPONSES") {
            None => Load { clients: 9, pause_max: Duration::from_millis(60) },
            Some(_) => Load { clients: 30, pause_max: Duration::ZERO },
        }
    }
}

impl Bed {
    /// Starts the cluster. `prepare` chooses the program and the arguments of each daemon, and gets a free address on
    /// its host.
    pub async fn start(mut prepare: impl FnMut(&mut Daemon, Address)) -> Bed {
        let voters = setting("HISTORY_VOTERS").map_or(MEMBERS, |count| count as usize);
        let network = Network::new(voters).await;
        let (mut daemons, mut machines) = (Vec::new(), Vec::new());
        for host in 0..voters {
            let name = format!("c{}", host + 1);
            let (mut daemon, address) = match &network {
                Some(network) => {
                    let address = std::net::SocketAddr::new(network.address(host).ip(), API_PORT);
                    (Daemon::on(&name, network, host), address.into())
                }
                None => (Daemon::new(&name), address_free()),
            };
            daemon.environment("MICROCLUSTERD_VOTERS", &voters.to_string());
            prepare(&mut daemon, address);
            machines.push(Machine::under(&mut daemon));
            daemons.push(daemon);
        }
        let (cluster, random) = (TestCluster::of(daemons).await, Seed::new().random);
        Bed {
            cluster,
            network,
            machines,
            run: Run::begin(),
            random,
            outages: Vec::new(),
            first_drift_at: u64::MAX,
            relays: Vec::new(),
        }
    }

    /// Clients for the control sockets, which no fault of the network touches.
    pub fn members(&self) -> Vec<Client> {
        self.cluster.members.iter().map(Daemon::client).collect()
    }

    /// A client for an address on the host of a member. No fault of the network touches this way either.
    pub fn client_at(&mut self, host: usize, address: Address) -> Client {
        let (address, member) = (self.relay_to(host, address), &self.cluster.members[host]);
        Client::tls(address, Some(&member.identity()), &member.trust()).unwrap()
    }

    /// The address at which the test reaches an address on the host of a member.
    pub fn relay_to(&mut self, host: usize, mut address: Address) -> Address {
        if let Some(network) = &self.network {
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            let mut relay = network.command(host, env!("CARGO_BIN_EXE_relay"));
            relay.arg(address.to_string());
            address = listener.local_addr().unwrap().into();
            self.relays.push(relay.stdin(OwnedFd::from(listener)).spawn().expect("the relay"));
        }
        address
    }
}

impl Drop for Bed {
    fn drop(&mut self) {
        for relay in &mut self.relays {
            // Fails only when the process has ended by itself.
            let _ = relay.kill().and_then(|()| relay.wait());
        }
    }
}

/// Checks that all members have the same content, and that no member had to be rebuilt, because a rebuild would hide
/// what that member has lost.
pub async fn assert_whole(cluster: &TestCluster) {
    cluster.all_same(cluster.members.len()).await;
    cluster.members.iter().for_each(assert_undamaged);
}

pub fn assert_undamaged(daemon: &Daemon) {
    let log = daemon.log();
    let is_alarm = |line: &&str| line.contains("panicked") || line.contains("ERROR") && line.contains("rebuil");
    assert_eq!(log.lines().find(is_alarm), None, "in the log of {}", daemon.name());
}
