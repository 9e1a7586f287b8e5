//! Resolves the addresses of a remote cluster, with a deadline.

use std::net::ToSocketAddrs;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use anyhow::ensure;
use microcluster_client::{Address, HostAddress};

/// How long a command waits for the resolver. It continues with the addresses that it has by then.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(3);
/// The same while it has no address. glibc waits 5 s for each dead name server, of up to three.
const FIRST_ADDRESS_TIMEOUT: Duration = Duration::from_secs(15);

/// The IP addresses to try. Blocks while the names are resolved, because the callers are not asynchronous.
pub(super) fn resolve(hosts: &[HostAddress]) -> anyhow::Result<Vec<Address>> {
    let started_at = Instant::now();
    let lookups: Vec<_> = hosts.iter().cloned().map(start_lookup).collect();
    let resolved = collect(&lookups, started_at);
    let names = hosts.iter().map(HostAddress::as_str).collect::<Vec<_>>().join(", ");
    ensure!(!resolved.is_empty(), "cannot resolve {names}; check the name and this machine's DNS settings");
    Ok(resolved)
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
