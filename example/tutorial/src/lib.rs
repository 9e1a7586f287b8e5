//! A service in which users reserve machines.

mod machines;
mod page;
mod reservations;

use std::time::Duration;

use microcluster::{Builder, Server};

/// Adds the application to a daemon.
pub fn application(builder: Builder) -> Builder {
    let server = Server::core_api()
        .serve_unix()
        .resources(machines::resources())
        .resources(reservations::resources())
        .resources(page::resources());
    builder
        .version(env!("CARGO_PKG_VERSION"))
        .schema([include_str!("../migrations/1-machines.sql"), include_str!("../migrations/2-reservations.sql")])
        .job("expire", Duration::from_secs(1), reservations::expire)
        .feed("booking", ["machines", "reservations"])
        .server("booking", server)
}
