//! Serves one connection of sqlx's own driver: reads a call from each line, and prints its observation.

#[path = "../src/client.rs"]
mod client;
#[path = "../src/through_sqlx.rs"]
mod through_sqlx;

use client::Client;
use futures_executor::block_on;
use sqlx::{Connection, SqliteConnection};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut connection = block_on(SqliteConnection::connect("sqlite::memory:?cache=private"))?;
    for line in std::io::stdin().lines() {
        println!("{}", block_on(connection.call(&line?)));
    }
    Ok(())
}
