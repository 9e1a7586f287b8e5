//! The rusqlite adapter as a client.

#[allow(clippy::duplicate_mod)]
#[path = "rusqlite_client.rs"]
mod client;

use microcluster::State;
use microcluster_rusqlite::{Connection, Statement, cluster};

pub fn open(name: &str, daemon: &State) -> Connection {
    cluster::attach(name, daemon);
    Connection::open(name).unwrap()
}
