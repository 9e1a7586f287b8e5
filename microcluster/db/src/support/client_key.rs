//! The identity of a client, for limits and fair shares.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::IpAddr;

/// Identifies the client that a limit applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
pub struct ClientKey(u64);

impl ClientKey {
    /// The application itself, outside of requests.
    pub(crate) const APPLICATION: ClientKey = ClientKey(0);

    pub fn of(identity: impl Hash) -> ClientKey {
        let mut hasher = DefaultHasher::new();
        identity.hash(&mut hasher);
        ClientKey(hasher.finish())
    }

    /// One IPv6 client usually has a whole /64 network.
    pub fn of_address(address: IpAddr) -> ClientKey {
        match address.to_canonical() {
            IpAddr::V4(address) => ClientKey::of(("IPv4", address)),
            IpAddr::V6(address) => ClientKey::of(("IPv6", address.to_bits() >> 64)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ipv6_network_is_one_client() {
        let key = |address: &str| ClientKey::of_address(address.parse().unwrap());
        assert_eq!(key("2001:db8::1"), key("2001:db8::2"));
        assert_ne!(key("2001:db8::1"), key("2001:db8:0:1::1"));
        assert_eq!(key("::ffff:192.0.2.1"), key("192.0.2.1"));
        assert_ne!(key("::ffff:192.0.2.1"), key("::ffff:192.0.2.2"));
    }
}
