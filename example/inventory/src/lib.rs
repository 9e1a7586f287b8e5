//! The application behind `inventoryd`: tracks which machines in a rack are up, and who has reserved them.

mod consoles;
mod drain;
mod machines;
mod page;
mod reservations;

use std::time::Duration;

use microcluster::{Access, Action, Builder, Endpoint, IntoOperation, Resources, Server, feed, metrics, operation};

pub use drain::Drain;
pub use machines::{Beat, Machine, NewMachine, Status};
pub use reservations::Reservation;

/// The schema migrations, oldest first. New releases append to the list.
pub const SCHEMA: [&str; 4] = [
    "CREATE TABLE machines (
         name TEXT PRIMARY KEY,
         labels TEXT NOT NULL,
         status TEXT NOT NULL DEFAULT 'down'
     ) STRICT;
     CREATE TABLE reservations (
         machine TEXT PRIMARY KEY REFERENCES machines ON DELETE CASCADE,
         holder TEXT NOT NULL,
         until TEXT NOT NULL
     ) STRICT",
    // Version 2 knows where a machine is.
    "ALTER TABLE machines ADD COLUMN rack TEXT NOT NULL DEFAULT ''",
    // Version 4 knows which member serves a machine's console.
    microcluster::MACHINES_TABLE,
    consoles::TABLE,
];

/// Adds the application to a daemon builder.
pub fn product(builder: Builder) -> Builder {
    builder
        .version(env!("CARGO_PKG_VERSION"))
        .serves_sqlite_since_version(3, 54, 1)
        .schema(SCHEMA)
        .feed("inventory", ["machines", "reservations"])
        .on_absent("machines", machines::machine_absent)
        .measure(machines::measure)
        .job("expire", Duration::from_secs(1), reservations::expire)
        .server("inventory", Server::core_api().serve_unix().resources(api()).resources(page::files()))
}

fn api() -> Resources {
    Resources::at("1.0")
        .endpoint(Endpoint::new("machines").get(user("List the machines", machines::machines_list)))
        .endpoint(
            Endpoint::new("machines/{name}")
                .get(user("Show a machine", machines::machine_show))
                .put(group("operators", "Add or change a machine", machines::machine_put))
                .delete(group("operators", "Remove a machine", machines::machine_remove)),
        )
        .endpoint(Endpoint::new("machines/{name}/beat").post(group(
            "agents",
            "Report that a machine is up",
            machines::machine_beat,
        )))
        .endpoint(Endpoint::new("machines/{name}/console").put(group(
            "operators",
            "Assign a machine's console to a member",
            consoles::console_put,
        )))
        .endpoint(
            Endpoint::new("machines/{name}/reservation")
                .put(user("Reserve a machine", reservations::reservation_put))
                .delete(user("Release a reservation", reservations::reservation_end)),
        )
        .endpoint(
            Endpoint::new("labels/{label}/{value}")
                .get(user("List the machines with a label", machines::machines_labelled)),
        )
        .endpoint(
            Endpoint::new("members/{name}/drain")
                .post(group("operators", "Move a member's consoles", drain::member_drain).exclusive("drain")),
        )
        .endpoint(Endpoint::new("watch").get(feed("inventory").access(Access::User)))
        .endpoint(Endpoint::new("metrics").get(metrics().access(Access::User)))
}

/// An action that any authenticated user may call.
fn user<M>(summary: &str, handler: impl IntoOperation<M>) -> Action {
    operation(summary, handler).access(Access::User)
}

/// An action restricted to the users in `group`.
fn group<M>(group: &str, summary: &str, handler: impl IntoOperation<M>) -> Action {
    operation(summary, handler).access(Access::group(group))
}
