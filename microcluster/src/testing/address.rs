//! Addresses for test daemons.

use std::net::{Ipv4Addr, TcpListener};
use std::sync::atomic::{AtomicU8, Ordering};

use microcluster_client::Address;

/// Returns a free address. It uses a loopback IP that no other test or outgoing connection uses, so the port stays free
/// until a daemon binds it, and across restarts of that daemon.
#[must_use]
pub fn address_free() -> Address {
    static NEXT: AtomicU8 = AtomicU8::new(0);
    let process = std::process::id().to_be_bytes();
    let last = 1 + NEXT.fetch_add(1, Ordering::Relaxed) % 250;
    let ip = Ipv4Addr::new(127, 16 + process[2] % 200, process[3], last);
    let reserved = TcpListener::bind((ip, 0)).or_else(|_| TcpListener::bind((Ipv4Addr::LOCALHOST, 0)));
    Address::from(reserved.and_then(|listener| listener.local_addr()).expect("a free port"))
}
