//! IP addresses and networks.

use std::fmt;
use std::net::IpAddr;

/// Reads an address. IPv4 addresses in the form of IPv6 are rejected: they have two families at once.
pub(crate) fn parse_ip(text: &str) -> Option<IpAddr> {
    let ip = text.parse().ok()?;
    if let IpAddr::V6(v6) = ip { v6.to_ipv4_mapped().is_none().then_some(ip) } else { Some(ip) }
}

/// An address and the number of its bits that all addresses of the network share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Cidr {
    pub(crate) ip: IpAddr,
    pub(crate) prefix: u8,
}

impl Cidr {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (ip, length) = text.split_once('/')?;
        let ip = parse_ip(ip)?;
        let canonical = length == "0" || !length.starts_with(['0', '+']);
        let prefix = length.parse().ok().filter(|prefix| canonical && *prefix <= width(ip))?;
        Some(Self { ip, prefix })
    }

    pub(crate) fn contains(self, ip: IpAddr) -> bool {
        ip.is_ipv4() == self.ip.is_ipv4() && bits(ip) & self.mask() == bits(self.ip) & self.mask()
    }

    pub(crate) fn contains_network(self, other: Self) -> bool {
        self.prefix <= other.prefix && self.contains(other.ip)
    }

    /// The network with its lowest address.
    pub(crate) fn masked(self) -> Self {
        let masked = bits(self.ip) & self.mask();
        let ip = match self.ip {
            IpAddr::V4(_) => IpAddr::V4((masked as u32).into()),
            IpAddr::V6(_) => IpAddr::V6(masked.into()),
        };
        Self { ip, ..self }
    }

    fn mask(self) -> u128 {
        u128::MAX.checked_shl(u32::from(width(self.ip) - self.prefix)).unwrap_or(0)
    }
}

fn width(ip: IpAddr) -> u8 {
    if ip.is_ipv4() { 32 } else { 128 }
}

fn bits(ip: IpAddr) -> u128 {
    match ip {
        IpAddr::V4(ip) => u32::from(ip).into(),
        IpAddr::V6(ip) => ip.into(),
    }
}

pub(crate) fn is_link_local_multicast(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.octets()[..3] == [224, 0, 0],
        IpAddr::V6(ip) => ip.segments()[0] & 0xff0f == 0xff02,
    }
}

pub(crate) fn is_link_local_unicast(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    }
}

pub(crate) fn is_global_unicast(ip: IpAddr) -> bool {
    let broadcast = matches!(ip, IpAddr::V4(ip) if ip.is_broadcast());
    !(broadcast || ip.is_unspecified() || ip.is_loopback() || ip.is_multicast() || is_link_local_unicast(ip))
}

impl fmt::Display for Cidr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.ip, self.prefix)
    }
}
