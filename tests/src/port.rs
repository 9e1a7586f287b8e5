//! Ports for daemons that cannot listen on a loopback IP of their own.

use std::io::ErrorKind;
use std::net::Ipv4Addr;
use std::ops::Range;

use tokio::net::TcpSocket;

/// Below Linux's ephemeral range, so that no connection and no result of `address_free` has one of these ports.
const PORTS: Range<u16> = 20_000..32_768;

/// Reserves a port on all IPv4 addresses until this process ends. Use it for `0.0.0.0`, `127.0.0.1` and `localhost`:
/// the port of [`address_free`](crate::address_free) is free only on that address's IP.
#[must_use]
pub fn reserved_port() -> u16 {
    for port in PORTS {
        let socket = TcpSocket::new_v4().expect("a socket");
        // Without SO_REUSEADDR, this fails if any other socket has the port, including another reservation.
        match socket.bind((Ipv4Addr::UNSPECIFIED, port).into()) {
            Err(error) if error.kind() == ErrorKind::AddrInUse => continue,
            bound => bound.expect("reserving a port"),
        }
        // With it, a daemon can listen on the port, because this socket does not.
        socket.set_reuseaddr(true).expect("sharing the port");
        std::mem::forget(socket);
        return port;
    }
    panic!("all ports in {PORTS:?} are in use");
}
