//! Reads the PROXY protocol header, with which a TCP load balancer passes on the address of its client.
//!
//! Both versions of HAProxy's specification are accepted. A TLS connection starts with neither signature, so the header
//! is optional, and a member can share a machine with a proxy.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use ipnet::IpNet;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::net::TcpStream;

const SIGNATURE_V2: &[u8; 12] = b"\r\n\r\n\0\r\nQUIT\n";
/// The longest header of version 1.
const LINE_BYTES_MAX: usize = 107;
/// The shortest time between two warnings, because any client can cause one.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The proxies whose headers are trusted.
#[derive(Debug, Default)]
pub(crate) struct Proxies {
    networks: Vec<IpNet>,
    warned_at: Mutex<Option<Instant>>,
}

impl Proxies {
    /// Parses IP addresses and CIDR ranges. The error names the invalid one.
    pub fn parse(given: &[String]) -> Result<Proxies, String> {
        let parse = |text: &String| {
            let network = text.parse::<IpNet>().ok().or_else(|| text.parse::<IpAddr>().ok().map(IpNet::from));
            network
                .ok_or_else(|| format!("the proxy {text:?} is neither an IP address nor a range such as 10.0.0.0/24"))
        };
        Ok(Proxies { networks: given.iter().map(parse).collect::<Result<_, _>>()?, warned_at: Mutex::default() })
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
        let mut warned_at = self.warned_at.lock();
        if warned_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
            *warned_at = Some(Instant::now());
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
        let (command, family) = (stream.read_u8().await?, stream.read_u8().await?);
        let mut body = vec![0; usize::from(stream.read_u16().await?)];
        stream.read_exact(&mut body).await?;
        return match (command, family) {
            (0x21, 0x11) => source::<4>(&body).map(Some).ok_or_else(invalid),
            (0x21, 0x21) => source::<16>(&body).map(Some).ok_or_else(invalid),
            (0x20 | 0x21, _) => Ok(None),
            _ => Err(invalid()),
        };
    }
    while !header.ends_with(b"\r\n") && header.len() < LINE_BYTES_MAX {
        header.push(stream.read_u8().await?);
    }
    let line = str::from_utf8(&header).ok().and_then(|line| line.strip_suffix("\r\n")).ok_or_else(invalid)?;
    match line.split(' ').collect::<Vec<_>>()[..] {
        ["PROXY", "UNKNOWN", ..] => Ok(None),
        ["PROXY", "TCP4" | "TCP6", ip, _, port, _] => {
            ip.parse().ok().zip(port.parse().ok()).map(|(ip, port)| Some(SocketAddr::new(ip, port))).ok_or_else(invalid)
        }
        _ => Err(invalid()),
    }
}

/// The source in a body of version 2, which starts with both IP addresses and then both ports.
fn source<const IP_BYTES: usize>(body: &[u8]) -> Option<SocketAddr>
where
    IpAddr: From<[u8; IP_BYTES]>,
{
    let ports: &[u8; 4] = body.get(2 * IP_BYTES..)?.first_chunk()?;
    Some(SocketAddr::new(IpAddr::from(*body.first_chunk::<IP_BYTES>()?), u16::from_be_bytes([ports[0], ports[1]])))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn version_2(command: u8, family: u8, body: &[u8]) -> Vec<u8> {
        [&SIGNATURE_V2[..], &[command, family, 0, u8::try_from(body.len()).unwrap()], body].concat()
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
        assert!(Proxies::parse(&["lb.example".to_owned()]).unwrap_err().contains("lb.example"));
    }
}
