//! A server address with a host name or an IP address.

use std::fmt;
use std::str::FromStr;

use crate::names::serde_as_text;
use crate::{Address, AddressError, Name};

/// A host with a port, such as `cluster.example.org:9443` or `10.0.0.1:9443`.
///
/// ```
/// use microcluster_client::HostAddress;
///
/// assert!("cluster.example.org:9443".parse::<HostAddress>().is_ok());
/// assert!("cluster.example.org".parse::<HostAddress>().is_err());
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct HostAddress(Box<str>);

/// An error from parsing a [`HostAddress`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not the address of a server; give HOST:PORT, such as cluster.example.org:9443 or 10.0.0.1:9443")]
pub struct HostAddressError {
    text: String,
}

impl HostAddress {
    /// Parses the address at which the other members reach a member: a DNS name with a port, or an IP address that
    /// passes [`Address::cluster`].
    ///
    /// # Errors
    /// Explains what is wrong with the input.
    pub fn cluster(text: &str) -> Result<HostAddress, AddressError> {
        // A resolver would take `10.1` or `010.0.0.1` for an IP address.
        let is_name = |host: &HostAddress| !host.host().bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
        match text.parse::<Address>() {
            Ok(address) => address.cluster().map(HostAddress::from),
            Err(AddressError::Ip { address }) => {
                text.parse().ok().filter(is_name).ok_or(AddressError::Host { address })
            }
            Err(error) => Err(error),
        }
    }

    /// The IP address and port, or `None` if the host is a DNS name.
    #[must_use]
    pub fn address(&self) -> Option<Address> {
        self.0.parse().ok()
    }

    /// The part before the port.
    #[must_use]
    pub fn host(&self) -> &str {
        self.0.rsplit_once(':').map_or(&self.0, |(host, _)| host)
    }

    /// The address as a string that the system resolver accepts.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl From<Address> for HostAddress {
    fn from(address: Address) -> Self {
        HostAddress(address.to_string().into())
    }
}

impl FromStr for HostAddress {
    type Err = HostAddressError;

    fn from_str(text: &str) -> Result<Self, HostAddressError> {
        let is_port = |port: &str| port.parse::<u16>().is_ok_and(|port| port != 0);
        let is_named = |(host, port): (&str, &str)| host.parse::<Name>().is_ok() && is_port(port);
        let is_address = text.parse::<Address>().is_ok_and(|address| address.port() != 0);
        if is_address || text.rsplit_once(':').is_some_and(is_named) {
            return Ok(HostAddress(text.into()));
        }
        Err(HostAddressError { text: text.chars().take(64).collect() })
    }
}

serde_as_text!(HostAddress);

impl fmt::Display for HostAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn a_cluster_address_is_a_name_or_a_usable_ip_address() {
        let is_ip = |text| HostAddress::cluster(text).map(|host| host.address().is_some());
        assert_eq!(is_ip("db-0.db:9000"), Ok(false));
        assert_eq!(is_ip("[fd00::1]:9000"), Ok(true));
        assert_matches!(is_ip("db-0.db"), Err(AddressError::PortMissing { .. }));
        assert_matches!(is_ip("0.0.0.0:9000"), Err(AddressError::Unspecified { .. }));
        for wrong in ["300.0.0.1:9000", "10.1:9000", "db:0", "d b:9000", ":9000"] {
            assert_matches!(is_ip(wrong), Err(AddressError::Host { .. }), "{wrong}");
        }
    }

    #[test]
    fn a_host_needs_a_port() {
        for valid in ["a:1", "cluster.example.org:9443", "10.0.0.1:9443", "[fd00::1]:9443"] {
            assert_eq!(valid.parse::<HostAddress>().map(|host| host.to_string()).as_deref(), Ok(valid));
        }
        for wrong in ["", "a", ":1", "a:", "a:0", "10.0.0.1:0", "a:70000", "a b:1", "fd00::1", "http://a:1", "a:b:1"] {
            assert!(wrong.parse::<HostAddress>().is_err(), "{wrong}");
        }
    }
}
