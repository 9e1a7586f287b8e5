//! Simulates distance between daemons on one machine. It needs no privileges: a daemon's cluster address belongs to a
//! relay, which delays all bytes on their way to and from the address that the daemon listens on.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use crate::{Daemon, address_free};

/// How many reads may be on their way in one direction.
const PACKETS_MAX: usize = 4_096;

/// The relay in front of one daemon. It accepts connections until it is dropped.
#[derive(Debug)]
pub struct Distance {
    address: SocketAddr,
    is_closed: Arc<AtomicBool>,
}

impl Distance {
    /// A new daemon, to which every TCP connection has this round-trip time. Its control socket has no delay.
    #[must_use]
    pub fn daemon(name: &str, round_trip: Duration) -> (Daemon, Distance) {
        let (listener, target) = (TcpListener::bind("127.0.0.1:0").expect("a port"), address_free());
        let distance = Distance { address: listener.local_addr().expect("its address"), is_closed: Arc::default() };
        let mut daemon = Daemon::at(name, distance.address.into());
        daemon.environment("MICROCLUSTERD_LISTEN", &target.to_string());
        let is_closed = Arc::clone(&distance.is_closed);
        thread::spawn(move || {
            for client in listener.incoming().flatten().take_while(|_| !is_closed.load(Ordering::Acquire)) {
                thread::spawn(move || relay(client, target.socket_addr(), round_trip));
            }
        });
        (daemon, distance)
    }
}

impl Drop for Distance {
    fn drop(&mut self) {
        self.is_closed.store(true, Ordering::Release);
        // Wakes the thread that accepts.
        let _ = TcpStream::connect(self.address);
    }
}

fn relay(client: TcpStream, target: SocketAddr, round_trip: Duration) -> std::io::Result<()> {
    // The TCP handshake. While the daemon is down, the client then finds its connection closed.
    thread::sleep(round_trip);
    let server = TcpStream::connect(target)?;
    for (from, to) in [(client.try_clone()?, server.try_clone()?), (server, client)] {
        to.set_nodelay(true)?;
        let (sender, packets) = mpsc::sync_channel(PACKETS_MAX);
        thread::spawn(move || receive(from, &sender, round_trip / 2));
        thread::spawn(move || deliver(to, &packets));
    }
    Ok(())
}

/// Reads packets, and notes when each is due. An empty one closes the connection.
fn receive(mut from: TcpStream, packets: &mpsc::SyncSender<(Instant, Vec<u8>)>, delay: Duration) {
    let mut bytes = vec![0; 64 << 10];
    loop {
        let length = from.read(&mut bytes).unwrap_or(0);
        if packets.send((Instant::now() + delay, bytes[..length].to_vec())).is_err() || length == 0 {
            return;
        }
    }
}

fn deliver(mut to: TcpStream, packets: &mpsc::Receiver<(Instant, Vec<u8>)>) {
    for (due, packet) in packets {
        thread::sleep(due.saturating_duration_since(Instant::now()));
        if packet.is_empty() || to.write_all(&packet).is_err() {
            break;
        }
    }
    let _ = to.shutdown(Shutdown::Both);
}
