//! Relays connections from the test's host to a server on a host in the test network.
//!
//! Standard input is a listening socket on the test's host. The argument is the server's address.

use std::io;
use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::fd::AsFd;
use std::thread;

fn main() -> io::Result<()> {
    let address = std::env::args().nth(1).ok_or(io::ErrorKind::InvalidInput)?;
    let listener = TcpListener::from(io::stdin().as_fd().try_clone_to_owned()?);
    for client in listener.incoming() {
        let client = client?;
        // While the server is down, the client finds its connection closed.
        let Ok(server) = TcpStream::connect(&address) else { continue };
        for (from, to) in [(client.try_clone()?, server.try_clone()?), (server, client)] {
            thread::spawn(move || pass_on(from, to));
        }
    }
    Ok(())
}

/// Copies until one of the connections ends, and then closes the other.
fn pass_on(mut from: TcpStream, mut to: TcpStream) {
    let _ = to.set_nodelay(true).and_then(|()| io::copy(&mut from, &mut to));
    let _ = to.shutdown(Shutdown::Both);
}
