//! Reads the PROXY protocol header, with which a TCP load balancer passes on the address of its client.
//!
//! Both versions of HAProxy's specification are accepted. A TLS connection starts with neither signature, so the header
//! is optional, and a member can share a machine with a proxy.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;

use ipnet::IpNet;
use ppp::{v1, v2};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::net::TcpStream;

use crate::api::warning_limit::WarningLimit;

const SIGNATURE_V2: &[u8] = v2::PROTOCOL_PREFIX;
/// The byte after that signature in a connection of the proxy itself.
const LOCAL_V2: u8 = 0x20;
/// The longest header of version 1.
const LINE_BYTES_MAX: usize = 107;

/// The proxies whose headers are trusted.
#[derive(Debug, Default)]
pub(crate) struct Proxies {
    networks: Vec<IpNet>,
    warnings: WarningLimit,
}

impl Proxies {
    pub fn new(networks: Vec<IpNet>) -> Proxies {
        Proxies { networks, warnings: WarningLimit::default() }
    }

    /// Consumes the header if the connection has one, and returns the address of the client. Bound it with a timeout.
    pub(super) async fn client_of(&self, tcp: &mut TcpStream, peer: SocketAddr) -> io::Result<SocketAddr> {
        // Three bytes, to tell the header from a request over plain HTTP.
        let mut start = [0; 3];
        let length = tcp.peek(&mut start).await?;
        if length == 0 || !(b"PRO".starts_with(&start[..length]) || SIGNATURE_V2.starts_with(&start[..length])) {
            return Ok(peer);
        }
        if !self.trusts(peer) {
            self.warn(peer, "add the proxy to --proxy-protocol-from, or disable the PROXY protocol there");
            return Err(io::Error::new(ErrorKind::PermissionDenied, "a PROXY header from an untrusted address"));
        }
        let client = read_header(tcp).await.inspect_err(|error| self.warn(peer, &error.to_string()))?;
        Ok(client.unwrap_or(peer))
    }

    pub(super) fn trusts(&self, peer: SocketAddr) -> bool {
        self.networks.iter().any(|network| network.contains(&peer.ip().to_canonical()))
    }

    fn warn(&self, peer: SocketAddr, reason: &str) {
        if self.warnings.allows() {
            tracing::warn!(proxy = %peer.ip(), reason, "rejected a connection with a PROXY protocol header");
        }
    }
}

/// Reads exactly the header. `None` if it names no client, as in a proxy's own health checks.
async fn read_header(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Option<SocketAddr>> {
    let invalid = || io::Error::new(ErrorKind::InvalidData, "the header is malformed");
    // The shortest header of version 1 has 15 bytes.
    let mut header = vec![0; SIGNATURE_V2.len()];
    stream.read_exact(&mut header).await?;
    if header == SIGNATURE_V2 {
        let fields @ [command, _, high, low] = stream.read_u32().await?.to_be_bytes();
        let mut body = vec![0; usize::from(u16::from_be_bytes([high, low]))];
        stream.read_exact(&mut body).await?;
        // The specification says to ignore the addresses of such a header, but the parser checks them.
        if command == LOCAL_V2 {
            return Ok(None);
        }
        header.extend(fields.into_iter().chain(body));
        let parsed = v2::Header::try_from(header.as_slice()).map_err(|_| invalid())?;
        return Ok(match (parsed.protocol, parsed.addresses) {
            (v2::Protocol::Stream, v2::Addresses::IPv4(tcp)) => Some((tcp.source_address, tcp.source_port).into()),
            (v2::Protocol::Stream, v2::Addresses::IPv6(tcp)) => Some((tcp.source_address, tcp.source_port).into()),
            _ => None,
        });
    }
    while !header.ends_with(b"\r\n") && header.len() < LINE_BYTES_MAX {
        header.push(stream.read_u8().await?);
    }
    Ok(match v1::Header::try_from(header.as_slice()).map_err(|_| invalid())?.addresses {
        v1::Addresses::Tcp4(tcp) => Some((tcp.source_address, tcp.source_port).into()),
        v1::Addresses::Tcp6(tcp) => Some((tcp.source_address, tcp.source_port).into()),
        v1::Addresses::Unknown => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn version_2(command: u8, family: u8, body: &[u8]) -> Vec<u8> {
        [SIGNATURE_V2, &[command, family, 0, u8::try_from(body.len()).unwrap()], body].concat()
    }

    #[tokio::test]
    async fn a_header_is_read_to_its_last_byte() {
        let ipv6 = [&[0xfd; 16][..], &[0; 16], &[0, 80, 0, 1]].concat();
        for (header, expected) in [
            (b"PROXY TCP4 10.0.0.7 10.0.0.1 5000 9000\r\n".to_vec(), Some("10.0.0.7:5000")),
            (b"PROXY TCP6 fd00::7 fd00::1 5000 9000\r\n".to_vec(), Some("[fd00::7]:5000")),
            (b"PROXY UNKNOWN\r\n".to_vec(), None),
            (version_2(0x21, 0x11, &[10, 0, 0, 7, 10, 0, 0, 1, 1, 0, 0, 1, 4, 0, 0]), Some("10.0.0.7:256")),
            (version_2(0x21, 0x21, &ipv6), Some("[fdfd:fdfd:fdfd:fdfd:fdfd:fdfd:fdfd:fdfd]:80")),
            (version_2(0x20, 0, &[]), None),
            (version_2(0x20, 0x11, &[]), None),
            (version_2(0x21, 0x12, &[0; 12]), None),
        ] {
            let bytes = [&header[..], b"rest"].concat();
            let mut stream = &bytes[..];
            let client = read_header(&mut stream).await.unwrap().map(|client| client.to_string());
            assert_eq!((client.as_deref(), stream), (expected, &b"rest"[..]));
        }
    }

    #[tokio::test]
    async fn a_malformed_header_is_an_error() {
        for header in [
            b"PROXY TCP4 10.0.0.7 10.0.0.1 70000 9000\r\n".to_vec(),
            b"PROXY TCP4 10.0.0.7\r\n".to_vec(),
            b"PROXY TCP4".to_vec(),
            [&b"PROXY UNKNOWN "[..], &[b'x'; 200], b"\r\n"].concat(),
            version_2(0x21, 0x11, &[10, 0, 0, 7]),
            version_2(0x31, 0x11, &[0; 12]),
        ] {
            assert!(read_header(&mut &header[..]).await.is_err(), "{header:?}");
        }
    }
}
