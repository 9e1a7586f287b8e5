//! A connection of SQLite, as the reference.

#[allow(clippy::duplicate_mod)]
#[path = "rusqlite_client.rs"]
mod client;

use microcluster::db::rusqlite::{Connection, Statement};

pub fn open() -> Connection {
    let connection = Connection::open_in_memory().unwrap();
    connection.execute_batch("PRAGMA foreign_keys = ON").unwrap();
    connection
}
