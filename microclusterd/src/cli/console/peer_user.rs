//! Finds the local user that owns a loopback connection, from Linux's `/proc/net/tcp`.

use std::fs;
use std::net::{IpAddr, SocketAddr};

const TABLES: [&str; 2] = ["/proc/net/tcp", "/proc/net/tcp6"];

/// Whether the system tells whose a connection is.
pub(super) fn can_tell() -> bool {
    fs::exists(TABLES[0]).unwrap_or_default()
}

pub(super) fn this_user() -> u32 {
    rustix::process::geteuid().as_raw()
}

/// The user of the process at `client` that is connected to `server`; `None` if there is no such connection.
pub(super) fn user_of(client: SocketAddr, server: SocketAddr) -> Option<u32> {
    let (client, server) = (hexadecimal(client), hexadecimal(server));
    TABLES.iter().filter_map(|table| fs::read_to_string(table).ok()).find_map(|table| find(&table, &client, &server))
}

/// The fields of a line are: number, local address, remote address, state, queues, timer, retransmits, user, ….
fn find(table: &str, local: &str, remote: &str) -> Option<u32> {
    table.lines().find_map(|line| {
        let mut fields = line.split_whitespace().skip(1);
        let is_it = fields.next() == Some(local) && fields.next() == Some(remote);
        if is_it { fields.nth(4)?.parse().ok() } else { None }
    })
}

/// An address as these tables have it: words of 32 bits in the order of the machine, and the port.
fn hexadecimal(address: SocketAddr) -> String {
    let words = match address.ip() {
        IpAddr::V4(ip) => ip.octets().to_vec(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    };
    let word = |bytes: &[u8]| format!("{:08X}", bytes.try_into().map_or(0, u32::from_ne_bytes));
    format!("{}:{:04X}", words.chunks(4).map(word).collect::<String>(), address.port())
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn a_connection_of_this_process_is_found() {
        for address in ["127.0.0.1:0", "[::1]:0"] {
            // A machine may have no IPv6.
            let Ok(listener) = TcpListener::bind(address) else { continue };
            let server = listener.local_addr().unwrap();
            let client = TcpStream::connect(server).unwrap();
            assert_eq!(user_of(client.local_addr().unwrap(), server), can_tell().then(this_user), "{address}");
            assert_eq!(user_of(server, server), None);
        }
    }
}
