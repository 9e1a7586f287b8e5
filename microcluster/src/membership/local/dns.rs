//! Resolves the DNS name of a member, and chooses the member's cluster address among the results.

use std::io;
use std::net::UdpSocket;
use std::time::Duration;

use microcluster_client::{Address, HostAddress};

/// How long the system resolver may take. glibc waits 5 s for each dead name server, of up to three.
const TIMEOUT: Duration = Duration::from_secs(15);

/// A member's cluster address, and the DNS name that it was resolved from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Advertised {
    pub address: Address,
    pub host: Option<HostAddress>,
}

impl Advertised {
    /// Validates an operator's input, and resolves it if it is a name. The arguments are those of [`own_address`].
    pub async fn of(given: &HostAddress, listen: Option<Address>, current: Option<Address>) -> Result<Self, String> {
        let given = HostAddress::cluster(given.as_str()).map_err(|e| e.to_string())?;
        Ok(match given.address() {
            Some(address) => Advertised { address, host: None },
            None => Advertised { address: own_address(&given, listen, current).await?, host: Some(given) },
        })
    }
}

/// Asks the system resolver. Nothing is cached here.
pub(crate) async fn resolve(host: &HostAddress) -> Result<Vec<Address>, String> {
    let late = |_| Err(io::Error::new(io::ErrorKind::TimedOut, "the resolver does not respond"));
    let resolved = tokio::time::timeout(TIMEOUT, tokio::net::lookup_host(host.as_str())).await.unwrap_or_else(late);
    let resolved = resolved.map_err(|reason| format!("cannot resolve {host}: {reason}; check its DNS record"))?;
    Ok(resolved.filter_map(|address| Address::from(address).cluster().ok()).collect())
}

/// Resolves this member's DNS name to its cluster address. `listen` is the daemon's separate listen address, and
/// `current` the address that the member has so far.
pub(crate) async fn own_address(
    host: &HostAddress,
    listen: Option<Address>,
    current: Option<Address>,
) -> Result<Address, String> {
    let addresses = resolve(host).await?;
    choose(&addresses, listen, current, is_local).ok_or_else(|| elsewhere(host, &addresses))
}

/// Whether a member should leave its address for the one that its name resolves to. It never moves to a worse one,
/// because that comes from a stale DNS cache or from a loopback entry in `/etc/hosts`.
pub(crate) fn should_move(current: Address, resolved: Address) -> bool {
    resolved != current && drawbacks(resolved, is_local) <= drawbacks(current, is_local)
}

/// Whether this machine has the IP address. Sends nothing.
pub(crate) fn is_local(address: Address) -> bool {
    UdpSocket::bind((address.ip(), 0)).is_ok()
}

fn choose(
    addresses: &[Address],
    listen: Option<Address>,
    current: Option<Address>,
    is_local: fn(Address) -> bool,
) -> Option<Address> {
    let is_usable = |address: &Address| match listen {
        Some(listen) => listen.ip().is_ipv6() || address.ip().is_ipv4(),
        None => is_local(*address),
    };
    // The address itself is the last criterion, because resolvers rotate their results.
    let rank = |address: &Address| (drawbacks(*address, is_local), Some(*address) != current, *address);
    addresses.iter().copied().filter(is_usable).min_by_key(rank)
}

/// Lower is better.
fn drawbacks(address: Address, is_local: fn(Address) -> bool) -> (bool, bool) {
    (address.ip().is_loopback(), !is_local(address))
}

/// The error for a name whose addresses this daemon cannot use.
pub(crate) fn elsewhere(host: &HostAddress, addresses: &[Address]) -> String {
    let addresses: Vec<_> = addresses.iter().map(|address| address.ip().to_string()).collect();
    format!(
        "{host} resolves to {}, where this daemon cannot listen; correct its DNS record, or set --listen if the \
         machine is behind NAT",
        addresses.join(", ")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The machine has all addresses except those in 203.0.113.0/24.
    fn chosen(addresses: &[&str], listen: Option<&str>, current: Option<&str>) -> Option<String> {
        let parse = |ip: &str| format!("{ip}:9000").parse::<Address>().unwrap();
        let addresses: Vec<Address> = addresses.iter().copied().map(parse).collect();
        let is_local = |address: Address| !address.to_string().starts_with("203.");
        choose(&addresses, listen.map(parse), current.map(parse), is_local).map(|address| address.ip().to_string())
    }

    #[test]
    fn a_member_prefers_a_routable_local_address_and_then_its_current_one() {
        let all = ["127.0.1.1", "203.0.113.1", "[fd00::1]", "10.0.0.2", "10.0.0.1"];
        assert_eq!(chosen(&all, None, None).unwrap(), "10.0.0.1");
        assert_eq!(chosen(&all, None, Some("10.0.0.2")).unwrap(), "10.0.0.2");
        assert_eq!(chosen(&all, Some("0.0.0.0"), Some("203.0.113.1")).unwrap(), "10.0.0.1");
    }

    #[test]
    fn an_address_of_another_machine_needs_a_listen_address() {
        assert_eq!(chosen(&["203.0.113.1"], None, None), None);
        assert_eq!(chosen(&["203.0.113.1"], Some("0.0.0.0"), None).unwrap(), "203.0.113.1");
        assert_eq!(chosen(&["[fd00::1]"], Some("0.0.0.0"), None), None, "it listens on IPv4 only");
    }

    #[test]
    fn a_member_does_not_follow_its_name_to_loopback() {
        let [routable, loopback] = ["203.0.113.1:9000", "127.0.1.1:9000"].map(|text| text.parse().unwrap());
        assert!(!should_move(routable, loopback) && !should_move(routable, routable));
        assert!(should_move(loopback, routable));
    }
}
