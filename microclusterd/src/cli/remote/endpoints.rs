//! Where a remote cluster is reached. The list follows the members as they move, join and leave.

use std::net::ToSocketAddrs;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use anyhow::ensure;
use microcluster_client::{Address, HostAddress, Invitation};
use serde::{Deserialize, Serialize};

/// How long a command waits for the resolver. It continues with the addresses that it has by then.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(3);
/// The same while it has no address. glibc waits 5 s for each dead name server, of up to three.
const FIRST_ADDRESS_TIMEOUT: Duration = Duration::from_secs(15);
/// Most names of members that are resolved for one command.
const HOSTS_MAX: usize = 16;

/// The addresses of a remote cluster, in the order in which a client tries them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Endpoints {
    /// Addresses that a person has chosen, such as that of a load balancer. They are kept when members change.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    load_balancers: Vec<HostAddress>,
    /// The members' IP addresses at the time of the last command.
    addresses: Vec<Address>,
    /// The members' DNS names, for the case that all of them have moved since.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    hosts: Vec<HostAddress>,
}

impl Endpoints {
    pub fn of(invitation: &Invitation) -> Endpoints {
        let Invitation { load_balancers, addresses, hosts, .. } = invitation.clone();
        Endpoints { load_balancers, addresses, hosts }
    }

    /// A cluster that is known by one address, which may be that of a member or of a load balancer.
    pub fn at(address: HostAddress) -> Endpoints {
        Endpoints { load_balancers: vec![address], ..Endpoints::default() }
    }

    /// Replaces the members with those that the cluster has named, if any.
    pub fn follow(&mut self, members: &[HostAddress]) {
        if members.is_empty() {
            return;
        }
        self.load_balancers.retain(|given| !members.contains(given));
        self.addresses = members.iter().filter_map(HostAddress::address).collect();
        self.hosts = members.iter().filter(|member| member.address().is_none()).cloned().collect();
    }

    /// The members' IP addresses.
    pub fn members(&self) -> &[Address] {
        &self.addresses
    }

    pub fn all(&self) -> Vec<HostAddress> {
        let addresses = self.addresses.iter().copied().map(HostAddress::from);
        let hosts = self.hosts.iter().take(HOSTS_MAX).cloned();
        self.load_balancers.iter().cloned().chain(addresses).chain(hosts).collect()
    }

    /// The IP addresses to try. Blocks while the names are resolved, because the callers are not asynchronous.
    pub fn resolve(&self) -> anyhow::Result<Vec<Address>> {
        let (all, started_at) = (self.all(), Instant::now());
        let lookups: Vec<_> = all.iter().cloned().map(start_lookup).collect();
        let resolved = collect(&lookups, started_at);
        let names = all.iter().map(HostAddress::as_str).collect::<Vec<_>>().join(", ");
        ensure!(!resolved.is_empty(), "cannot resolve {names}; check the name and this machine's DNS settings");
        Ok(resolved)
    }
}

fn collect(lookups: &[mpsc::Receiver<Vec<Address>>], started_at: Instant) -> Vec<Address> {
    let mut resolved = Vec::new();
    for timeout in [RESOLVE_TIMEOUT, FIRST_ADDRESS_TIMEOUT] {
        for lookup in lookups {
            for address in lookup.recv_timeout(timeout.saturating_sub(started_at.elapsed())).unwrap_or_default() {
                if !resolved.contains(&address) {
                    resolved.push(address);
                }
            }
        }
        if !resolved.is_empty() {
            break;
        }
    }
    resolved
}

fn start_lookup(host: HostAddress) -> mpsc::Receiver<Vec<Address>> {
    let (sender, receiver) = mpsc::channel();
    match host.address() {
        Some(address) => drop(sender.send(vec![address])),
        // Not joined, because the system resolver cannot be cancelled.
        None => drop(std::thread::spawn(move || {
            sender.send(host.as_str().to_socket_addrs().into_iter().flatten().map(Address::from).collect()).ok();
        })),
    }
    receiver
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hosts(text: &str) -> Vec<HostAddress> {
        text.split(' ').map(|host| host.parse().unwrap()).collect()
    }

    #[test]
    fn a_load_balancer_stays_while_the_members_change() {
        for (given, kept) in [("lb.example:1", "lb.example:1 "), ("10.0.0.1:1", "")] {
            let mut endpoints = Endpoints::at(given.parse().unwrap());
            endpoints.follow(&hosts("10.0.0.1:1 c1.example:1"));
            endpoints.follow(&hosts("10.0.0.2:1 c1.example:1"));
            endpoints.follow(&[]);
            assert_eq!(endpoints.all(), hosts(&format!("{kept}10.0.0.2:1 c1.example:1")));
        }
    }

    #[test]
    fn the_only_name_may_take_as_long_as_a_dead_name_server() {
        let ((sender, lookup), address) = (mpsc::channel(), "10.0.0.1:1".parse().unwrap());
        std::thread::spawn(move || {
            std::thread::sleep(Duration::from_millis(50));
            sender.send(vec![address])
        });
        assert_eq!(collect(&[lookup], Instant::now() - Duration::from_secs(5)), [address]);
    }
}
