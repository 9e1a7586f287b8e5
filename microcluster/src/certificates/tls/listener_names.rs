//! The names by which clients reach a listener, and which its generated certificate therefore needs.

use std::collections::BTreeSet;
use std::fs;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use microcluster_client::{Address, CertificateName, HostAddress, ServerReport};

use super::key_pair::Certificate;

/// Bounds the certificate of a machine with very many addresses, such as a node with IPVS.
const INTERFACE_ADDRESSES_MAX: usize = 32;

/// The names that the built-in CA certifies for a listener with the cluster certificate.
#[derive(Clone)]
pub(crate) struct ListenerNames {
    pub all: Vec<CertificateName>,
    /// See [`required`].
    required: Vec<CertificateName>,
    /// The names that NAT or a load balancer forwards to the listener.
    forwarded: Vec<CertificateName>,
    address: Address,
}

impl ListenerNames {
    /// `member` is the result of [`of_member`].
    pub fn of_server(address: Address, member: &[CertificateName], advertised: Option<CertificateName>) -> Self {
        let (all, required) = (of_address(address), required(address, member));
        let mut names = ListenerNames { all, required, forwarded: Vec::new(), address };
        names.add(member);
        names.add_forwarded(advertised.as_slice());
        names
    }

    /// For the cluster address, which a member may advertise while it listens on another.
    pub fn of_cluster_address(address: Address, listens_on: Address, member: &[CertificateName]) -> Self {
        match listens_on.ip().is_unspecified() {
            true => ListenerNames::of_server(listens_on, member, None),
            false => ListenerNames::of_server(address, member, Some(address.ip().into())),
        }
    }

    pub(super) fn add_forwarded(&mut self, names: &[CertificateName]) {
        self.add(names);
        self.forwarded.extend_from_slice(names);
    }

    /// Adds those results of [`of_machine`] at which the listener accepts connections.
    pub(super) fn add_of_machine(&mut self, machine: &[CertificateName]) {
        self.add(&served_by(self.address, machine));
    }

    fn add(&mut self, names: &[CertificateName]) {
        for name in names {
            if !self.all.contains(name) {
                self.all.push(name.clone());
            }
        }
    }

    /// Whether a connection is for one of these names that `certificate` lacks. Without a server name, the client has
    /// used an IP address: `local`, or one that was translated to it.
    pub(super) fn is_uncovered(&self, certificate: &Certificate, server_name: Option<&str>, local: IpAddr) -> bool {
        if let Some(name) = server_name {
            let is_listed = |name: &str| name.parse().is_ok_and(|name| self.all.contains(&name));
            let is_own =
                is_listed(name) || name.split_once('.').is_some_and(|(_, rest)| is_listed(&format!("*.{rest}")));
            return is_own && name.parse().is_ok_and(|name| !certificate.covers(&name));
        }
        let lacks = |name: &CertificateName| name.ip().is_some() && !certificate.covers(name);
        let local = CertificateName::from(local);
        self.forwarded.iter().any(lacks)
            || lacks(&local) && (self.all.contains(&local) || self.required.iter().any(lacks))
    }
}

/// The IP address of a member, and its DNS name if it has one.
pub(crate) fn of_member(address: Address, host: Option<&HostAddress>) -> Vec<CertificateName> {
    [address.ip().into()].into_iter().chain(host.and_then(|host| host.host().parse().ok())).collect()
}

/// The names that follow from a listener's address alone, so that any member can compute them.
pub(crate) fn of_address(address: Address) -> Vec<CertificateName> {
    let localhost = [IpAddr::from(Ipv4Addr::LOCALHOST), Ipv6Addr::LOCALHOST.into()];
    let ips = if address.ip().is_unspecified() { localhost.to_vec() } else { vec![address.ip()] };
    let name = "localhost".parse().ok().filter(|_| ips.iter().any(|ip| localhost.contains(ip)));
    ips.into_iter().map(CertificateName::from).chain(name).collect()
}

/// The same for an additional server, with the name that it advertises.
pub(crate) fn of_report(server: ServerReport) -> Vec<CertificateName> {
    of_address(server.address).into_iter().chain(server.advertised_name).collect()
}

/// All names of a listener on this machine. `member` is the result of [`of_member`], or empty. Blocks.
pub(crate) fn of_local_listener(address: Address, member: &[CertificateName]) -> Vec<CertificateName> {
    let mut names = [required(address, member), of_address(address)].concat();
    if address.ip().is_unspecified() {
        names.extend(served_by(address, &of_machine()));
    }
    names
}

/// The host name and the interface addresses of this machine. Blocks.
pub(crate) fn of_machine() -> Vec<CertificateName> {
    let host = rustix::system::uname().nodename().to_string_lossy().parse::<CertificateName>().ok();
    // Without these files, a certificate still has the member's address and loopback.
    let read = |file: &str| fs::read_to_string(format!("/proc/self/net/{file}")).unwrap_or_default();
    // IPv4 addresses sort first, so IPv6 addresses never displace them.
    let interfaces = interface_addresses(&read("fib_trie"), &read("if_inet6"));
    host.into_iter().chain(interfaces.into_iter().take(INTERFACE_ADDRESSES_MAX).map(CertificateName::from)).collect()
}

/// The names of a machine at which a listener on a wildcard address accepts connections.
fn served_by(address: Address, machine: &[CertificateName]) -> Vec<CertificateName> {
    let has_family = |name: &CertificateName| address.ip().is_ipv6() || name.ip().is_none_or(|ip| ip.is_ipv4());
    machine.iter().filter(|name| address.ip().is_unspecified() && has_family(name)).cloned().collect()
}

/// All names of these listeners while the daemon is not a member. Blocks.
pub(crate) fn of_pre_init_listeners(addresses: &[Address]) -> Vec<CertificateName> {
    addresses.iter().flat_map(|address| of_local_listener(*address, &[])).collect()
}

/// The names of a certificate that its renewal keeps. Releases before 0.1.14 listed the wildcard address.
pub(crate) fn kept(certificate: &Certificate) -> Vec<CertificateName> {
    certificate.all_names().into_iter().filter(|name| !name.ip().is_some_and(|ip| ip.is_unspecified())).collect()
}

/// A name of the listener that its certificate lacks. An operator's certificate needs only one of them, and none if it
/// lists no IP address: its clients then use DNS names that the daemon cannot know.
pub(crate) fn missing(
    certificate: &Certificate,
    address: Address,
    member: &[CertificateName],
) -> Option<CertificateName> {
    let (covered, missing): (Vec<_>, Vec<_>) =
        required(address, member).into_iter().partition(|name| certificate.covers(name));
    let has_addresses = certificate.all_names().iter().any(|name| name.ip().is_some());
    missing.into_iter().next().filter(|_| certificate.is_generated || has_addresses && covered.is_empty())
}

/// The names that clients of a listener are known to use.
fn required(address: Address, member: &[CertificateName]) -> Vec<CertificateName> {
    let ip = CertificateName::from(address.ip());
    if address.ip().is_unspecified() || member.contains(&ip) { member.to_vec() } else { vec![ip] }
}

/// The machine's addresses in the kernel's tables, without loopback and IPv6 link-local ones.
fn interface_addresses(fib_trie: &str, if_inet6: &str) -> BTreeSet<IpAddr> {
    let (mut addresses, mut leaf) = (BTreeSet::new(), None);
    for line in fib_trie.lines().map(str::trim) {
        if let Some(address) = line.strip_prefix("|-- ") {
            leaf = address.parse::<IpAddr>().ok();
        } else if line == "/32 host LOCAL" {
            addresses.extend(leaf);
        }
    }
    let ipv6 = if_inet6.lines().filter_map(|line| u128::from_str_radix(line.get(..32)?, 16).ok()).map(Ipv6Addr::from);
    addresses.extend(ipv6.filter(|ip| !ip.is_unicast_link_local()).map(IpAddr::from));
    addresses.retain(|ip| !ip.is_loopback());
    addresses
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::certificates::tls::KeyPair;

    #[test]
    fn only_the_addresses_of_interfaces_are_read() {
        let fib_trie = "Main:\n +-- 0.0.0.0/0 3 0 5\n  |-- 10.0.0.0\n   /24 link UNICAST\n  |-- 10.0.0.7\n   \
                        /32 host LOCAL\n  |-- 10.0.0.255\n   /32 link BROADCAST\n  |-- 127.0.0.1\n   /32 host LOCAL\n";
        let if_inet6 = "fe800000000000000000000000000001 04 40 20 80 eth0\n\
                        fd000000000000000000000000000007 04 40 00 82 eth0\n";
        let expected = ["10.0.0.7", "fd00::7"].map(|ip| ip.parse::<IpAddr>().unwrap());
        assert_eq!(interface_addresses(fib_trie, if_inet6), BTreeSet::from(expected));
    }

    #[test]
    fn the_cluster_certificate_serves_the_connections_that_it_is_valid_for() {
        let address = "10.0.0.2:1".parse().unwrap();
        let member = of_member(address, Some(&"c2.example:1".parse().unwrap()));
        for (listed, listens_on, server_name, local, expected) in [
            ("10.0.0.1", "10.0.0.2:1", None, "10.0.0.2", true),
            ("10.0.0.2", "10.0.0.2:1", None, "10.0.0.2", false),
            ("10.0.0.2", "10.0.0.2:1", Some("C2.example."), "10.0.0.2", true),
            ("c2.example", "10.0.0.2:1", Some("c2.example"), "10.0.0.2", false),
            ("10.0.0.1", "10.0.0.2:1", Some("other.example"), "10.0.0.2", false),
            ("127.0.0.1", "0.0.0.0:1", None, "127.0.0.1", false),
            ("10.0.0.2", "0.0.0.0:1", None, "127.0.0.1", true),
            // Behind NAT.
            ("10.0.0.1", "0.0.0.0:1", None, "172.17.0.2", true),
            ("10.0.0.2", "0.0.0.0:1", None, "172.17.0.2", false),
            ("10.0.0.2", "172.17.0.2:1", None, "172.17.0.2", false),
            ("172.17.0.2", "172.17.0.2:1", None, "172.17.0.2", true),
        ] {
            let certificate = KeyPair::generate_for("cluster", &[listed.parse().unwrap()]).unwrap().certificate;
            let names = ListenerNames::of_cluster_address(address, listens_on.parse().unwrap(), &member);
            let is_uncovered = names.is_uncovered(&certificate, server_name, local.parse().unwrap());
            assert_eq!(is_uncovered, expected, "{listed} on {listens_on}, for {server_name:?} at {local}");
        }
    }

    #[test]
    fn a_certificate_needs_the_names_that_clients_are_known_to_use() {
        let member = of_member("10.0.0.1:1".parse().unwrap(), Some(&"c1.db.example:1".parse().unwrap()));
        for (names, is_generated, address, expected) in [
            ("0.0.0.0", true, "0.0.0.0:2", Some("10.0.0.1")),
            ("10.0.0.1", true, "10.0.0.1:2", Some("c1.db.example")),
            ("10.0.0.1 *.db.example", true, "[::]:2", None),
            ("10.0.0.2", true, "10.0.0.2:2", None),
            ("10.0.0.1", false, "0.0.0.0:2", None),
            ("10.0.0.1", false, "10.0.0.2:2", Some("10.0.0.2")),
            ("lb.example", false, "10.0.0.2:2", None),
        ] {
            let listed: Vec<CertificateName> = names.split(' ').map(|name| name.parse().unwrap()).collect();
            let mut certificate = KeyPair::generate_for("api", &listed).unwrap().certificate;
            certificate.is_generated = is_generated;
            let missing = missing(&certificate, address.parse().unwrap(), &member).map(|name| name.to_string());
            assert_eq!(missing.as_deref(), expected, "{names} on {address}");
            assert!(!kept(&certificate).contains(&"0.0.0.0".parse().unwrap()));
        }
    }
}
