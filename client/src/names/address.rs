//! An IP address with a port.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::str::FromStr;

use crate::names::serde_as_text;

/// An IP address with a port, such as `10.0.0.1:9000` or `[fd00::1]:9000`. For a DNS name, see
/// [`HostAddress`](crate::HostAddress).
///
/// ```
/// use microcluster_client::Address;
///
/// let address: Address = "[::1]:9000".parse()?;
/// assert_eq!(address.port(), 9000);
/// assert!("10.0.0.1:0".parse::<Address>()?.cluster().is_err());
/// # Ok::<(), microcluster_client::AddressError>(())
/// ```
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Address(SocketAddr);

/// An error from parsing an [`Address`], or from validating it as a cluster address.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AddressError {
    /// The input is empty.
    #[error("the address is empty; give IP:PORT, for example 10.0.0.1:9000 or [fd00::1]:9000")]
    Empty,
    /// The port is missing.
    #[error("address {address:?} has no port; give IP:PORT, for example 10.0.0.1:9000")]
    PortMissing {
        /// The rejected input.
        address: String,
    },
    /// The port is not a number from 0 to 65535.
    #[error("address {address:?} has the port {port:?}; a port is a number up to 65535")]
    Port {
        /// The rejected input.
        address: String,
        /// The invalid port.
        port: String,
    },
    /// An IPv6 address must be in brackets.
    #[error("address {address:?} is IPv6 without brackets; write [IP]:PORT, for example [fd00::1]:9000")]
    Brackets {
        /// The rejected input.
        address: String,
    },
    /// The part before the port is not an IP address.
    #[error("address {address:?} has no valid IP address before the port; host names are not accepted, give IP:PORT")]
    Ip {
        /// The rejected input.
        address: String,
    },
    /// The input is neither an IP address nor a DNS name with a fixed port.
    #[error("address {address:?} is neither IP:PORT nor HOST:PORT, for example c1.example.org:9000")]
    Host {
        /// The rejected input.
        address: String,
    },
    /// A cluster address with port 0.
    #[error("address {address} has port 0; a cluster address needs a fixed port, for example 9000")]
    PortZero {
        /// The address.
        address: Address,
    },
    /// `0.0.0.0` or `::` as a cluster address.
    #[error("other members cannot connect to the address {address}; give an IP address of this machine")]
    Unspecified {
        /// The address.
        address: Address,
    },
}

impl Address {
    /// Validates this as a cluster address that other members can connect to: the port is not 0, and
    /// the IP address is neither `0.0.0.0` nor `::`.
    ///
    /// # Errors
    /// [`AddressError::PortZero`] and [`AddressError::Unspecified`].
    pub fn cluster(self) -> Result<Address, AddressError> {
        if self.port() == 0 {
            return Err(AddressError::PortZero { address: self });
        }
        if self.ip().is_unspecified() {
            return Err(AddressError::Unspecified { address: self });
        }
        Ok(self)
    }

    /// Whether two listeners conflict on these addresses: they have the same port, and the same IP address or one that
    /// covers the other, such as `0.0.0.0`.
    ///
    /// ```
    /// use microcluster_client::Address;
    ///
    /// let every: Address = "0.0.0.0:9000".parse()?;
    /// assert!(every.overlaps("10.0.0.1:9000".parse()?));
    /// assert!(!every.overlaps("10.0.0.1:9001".parse()?));
    /// # Ok::<(), microcluster_client::AddressError>(())
    /// ```
    #[must_use]
    pub fn overlaps(self, other: Address) -> bool {
        // `::` covers IPv4 addresses too, which is the default of the system.
        let covers = |one: IpAddr, other: IpAddr| one.is_unspecified() && (one.is_ipv6() || other.is_ipv4());
        let (one, two) = (self.ip(), other.ip());
        self.port() == other.port() && (one == two || covers(one, two) || covers(two, one))
    }

    /// The IP address.
    #[must_use]
    pub fn ip(self) -> IpAddr {
        self.0.ip()
    }

    /// The port.
    #[must_use]
    pub fn port(self) -> u16 {
        self.0.port()
    }

    /// Converts to the standard library's socket address.
    #[must_use]
    pub fn socket_addr(self) -> SocketAddr {
        self.0
    }
}

impl FromStr for Address {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<Self, AddressError> {
        text.parse().map(Address).map_err(|_| explain(text))
    }
}

serde_as_text!(Address);

impl From<SocketAddr> for Address {
    fn from(address: SocketAddr) -> Self {
        Address(address)
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl fmt::Debug for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

/// Explains why the standard library rejected `text` as an address.
fn explain(text: &str) -> AddressError {
    let address = text.to_owned();
    if text.is_empty() {
        return AddressError::Empty;
    }
    let unbracketed = text.strip_prefix('[').and_then(|t| t.strip_suffix(']')).unwrap_or(text);
    if unbracketed.parse::<IpAddr>().is_ok() && (text.starts_with('[') || !text.contains(':')) {
        return AddressError::PortMissing { address };
    }
    let Some((ip, port)) = text.rsplit_once(':') else {
        return AddressError::PortMissing { address };
    };
    if !text.starts_with('[') && ip.contains(':') {
        let bare_ipv6 = ip.parse::<Ipv6Addr>().is_ok() || text.parse::<Ipv6Addr>().is_ok();
        return if bare_ipv6 { AddressError::Brackets { address } } else { AddressError::Ip { address } };
    }
    if port.is_empty() {
        return AddressError::PortMissing { address };
    }
    if port.parse::<u16>().is_err() {
        return AddressError::Port { address, port: port.to_owned() };
    }
    AddressError::Ip { address }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn addresses_round_trip() {
        for text in ["127.0.0.1:9001", "[::1]:9000", "[fd00::12]:1", "0.0.0.0:0"] {
            assert_eq!(text.parse::<Address>().unwrap().to_string(), text);
        }
        assert_eq!(serde_json::to_string(&"[::1]:1".parse::<Address>().unwrap()).unwrap(), "\"[::1]:1\"");
    }

    #[test]
    fn rejections_name_the_mistake() {
        let rejected = |text: &str| text.parse::<Address>().unwrap_err();
        assert_eq!(rejected(""), AddressError::Empty);
        for text in ["10.0.0.1", "nope", "10.0.0.1:", "[::1]"] {
            assert_matches!(rejected(text), AddressError::PortMissing { .. }, "{text}");
        }
        for text in ["10.0.0.1:99999", "10.0.0.1:http", "10.0.0.1:-1", "[::1]:x"] {
            assert_matches!(rejected(text), AddressError::Port { .. }, "{text}");
        }
        for text in ["::1:9000", "fd00::1"] {
            assert_matches!(rejected(text), AddressError::Brackets { .. }, "{text}");
        }
        for text in ["localhost:9000", "300.0.0.1:9000", ":9000", "[nope]:1", "a:b:c"] {
            assert_matches!(rejected(text), AddressError::Ip { .. }, "{text}");
        }
    }

    #[test]
    fn a_cluster_address_can_be_connected_to() {
        let cluster = |text: &str| text.parse::<Address>().unwrap().cluster();
        assert!(cluster("127.0.0.1:9000").is_ok());
        assert_matches!(cluster("127.0.0.1:0"), Err(AddressError::PortZero { .. }));
        assert_matches!(cluster("0.0.0.0:9000"), Err(AddressError::Unspecified { .. }));
        assert_matches!(cluster("[::]:9000"), Err(AddressError::Unspecified { .. }));
    }
}
